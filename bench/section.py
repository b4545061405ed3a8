"""Generated sections of a page, between two named markers. No I/O."""


def replace_section(text: str, name: str, section: str) -> str | None:
    """`text` with `section` between the markers of `name`; None when they are not there."""
    opening, closing = f"<!-- bench: {name} -->", f"<!-- /bench: {name} -->"
    before, begin, rest = text.partition(opening)
    _, end, after = rest.partition(closing)
    return f"{before}{begin}\n\n{section}\n{end}{after}" if begin and end else None
