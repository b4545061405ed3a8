"""Markdown and JUnit XML, in which CI systems show a result."""

import re
from collections.abc import Callable, Iterator, Sequence
from xml.etree import ElementTree

from stressor.base.common.text import escape_unprintable

_MARKUP_CHARS = re.compile(r"([\\`*\[\]<>|~&]|(?<!\w)_|_(?!\w))")
"""Characters that Markdown or inline HTML would interpret."""
_CODE_SPAN_TOKEN = re.compile(r"""([^\s\\`|<>()\[\]"]*[^\s\\`|<>()\[\]".,;])""")
"""Text that is safe in a code span, also in a table, without trailing punctuation."""
_AUTOLINK = re.compile(r"://|www\.|@\w|[#!]\d|\bgh-\d|\$|(?<![\w:]):[a-z0-9_+-]+:(?!\w)", re.IGNORECASE)
"""What GitHub or GitLab turn into a link, mention, reference, formula or emoji. A backslash does
not prevent that; a code span does."""
_BLOCK_MARKER = re.compile(r"^( *(?:\d+(?=[.)](?: |$))|(?=(?:#+|\+|-+)(?: |$))))")
"""Matches up to the character that would start a heading, list or rule."""
_COUNTERS = {"failure": "failures", "error": "errors"}


def escape_markdown(text: str) -> str:
    """Escape text from users, hosts and tools so that it renders as it is and links nowhere."""
    parts = _CODE_SPAN_TOKEN.split(escape_unprintable(text))
    escaped = "".join(
        f"`{part}`" if index % 2 and _AUTOLINK.search(part) else _MARKUP_CHARS.sub(r"\\\1", part)
        for index, part in enumerate(parts)
    )
    return _BLOCK_MARKER.sub(r"\1\\", escaped)


def render_markdown_table(
    head: Sequence[str], rows: Sequence[Sequence[str]], format_cell: Callable[[str], str] = escape_markdown
) -> Iterator[str]:
    yield f"| {' | '.join(head)} |"
    yield f"|{'---|' * len(head)}"
    for row in rows:
        yield f"| {' | '.join(format_cell(cell) for cell in row)} |"


def render_test_suite(title: str, name: str, cases: Sequence[ElementTree.Element], **attributes: str) -> str:
    """Render a JUnit document with one suite, which has `attributes` after its counts."""
    root = ElementTree.Element("testsuites", name=title)
    suite = ElementTree.SubElement(root, "testsuite", name=escape_unprintable(name), tests=str(len(cases)))
    suite.attrib |= {counter: count_cases(cases, kind) for kind, counter in _COUNTERS.items()} | attributes
    for case in cases:
        case.set("classname", escape_unprintable(name))
        suite.append(case)
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def count_cases(cases: Sequence[ElementTree.Element], kind: str) -> str:
    """Count the cases that have an element of this kind, as an attribute value."""
    return str(sum(case.find(kind) is not None for case in cases))
