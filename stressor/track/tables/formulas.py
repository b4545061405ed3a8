"""Escape text in a CSV cell that a spreadsheet would evaluate, or a reader take for a comment."""

_SPECIAL = ("=", "+", "-", "@", "#", "'")
"""The apostrophe is escaped too, so that different names stay different."""


def escape_formula(text: str) -> str:
    """Put an apostrophe before text that begins with a special character."""
    return f"'{text}" if text.lstrip().startswith(_SPECIAL) else text


def unescape_formula(cell: str) -> str:
    """Reverse `escape_formula`. Any other leading apostrophe is part of the text."""
    return cell[1:] if escape_formula(cell[1:]) == cell else cell
