"""Detect the format of a table and parse it."""

import re
from collections.abc import Sequence

from stressor.track.tables.delimited import parse_delimited
from stressor.track.tables.json_rows import JsonItems, build_json_table, read_json_items
from stressor.track.tables.model import Table, normalize_text

_CODE_FENCE = re.compile(r"^```\w*[ \t]*$", re.MULTILINE)
_JSON_START = re.compile(r"\s*(\{|\[\s*([\[{\]]|$))")
_COMMENT_LINE = re.compile(r"^[ \t]*(//|#).*", re.MULTILINE)


def parse_table(text: str, required: Sequence[Sequence[str]]) -> Table:
    """Parse CSV, JSON lines or a JSON document. Raises TableError.

    `required` has the columns by which the header is recognized below any title rows, each with
    its alternative names. The caller checks that all of them are present.
    """
    document = parse_document(text)
    return parse_delimited(document, required) if isinstance(document, str) else build_json_table(document)


def parse_document(text: str) -> JsonItems | str:
    """Return the values of a JSON text, or any other text with uniform line ends. Raises TableError."""
    text = normalize_text(text).replace("\r\n", "\n").replace("\r", "\n")
    # Concatenated files have a byte order mark at the start of each part.
    text = text.removeprefix("\ufeff").replace("\n\ufeff", "\n")
    if text.lstrip().startswith("```"):
        text = _CODE_FENCE.sub("", text)
    uncommented = _COMMENT_LINE.sub("", text)
    if _JSON_START.match(uncommented):
        return read_json_items(uncommented)
    return text
