"""Parse tables in JSON: one object per line, an array of objects, or Orion's output."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from stressor.base.common.parse_limits import MAX_DEPTH
from stressor.base.common.parse_limits import parse_json as check_depth
from stressor.track.tables.model import (
    MAX_ROWS,
    Cell,
    Row,
    Table,
    TableError,
    TableProblem,
    check_row_count,
    normalize_name,
    quote_value,
)

MAX_ABSENT_CELLS = 20_000_000

_SPACE = re.compile(r"\s*")
_SEPARATOR = re.compile(r"[\s,]*")


def _build_object(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Raise ValueError for a key with two different numbers. Keeping only the last could hide a regression (I12)."""
    members = dict(pairs)
    if len(members) == len(pairs):
        return members
    for key, value in pairs:
        last = members[key]
        if isinstance(value, int | float) and isinstance(last, int | float) and value != last:
            raise ValueError(f"an object has two values for {quote_value(key)}. Give each its own key or row")
    return members


_DECODER = json.JSONDecoder(object_pairs_hook=_build_object)


class JsonItems(NamedTuple):
    """The top-level values of a text, or the elements of its top-level arrays, up to the first syntax error."""

    items: list[Cell]
    problems: list[TableProblem]


def read_json_items(text: str) -> JsonItems:
    """Parse a sequence of JSON values. Raises TableError at a limit."""
    problems: list[TableProblem] = []
    items = list(islice(_read_items(text, problems), MAX_ROWS + 1))
    check_row_count(len(items))
    return JsonItems(items, problems)


def build_json_table(document: JsonItems) -> Table:
    """Make a row of each object. Raises TableError."""
    items, problems = document.items, list(document.problems)
    if len(items) == 1:
        items = _unwrap_rows(items[0])
    check_row_count(len(items))
    spellings: dict[str, str] = {}
    metrics: set[str] = set()
    nested: set[str] = set()
    rows: list[Row] = []
    for line, item in items:
        if isinstance(item, dict):
            measured = _get_metrics(item)
            metrics.update(measured)
            cells = _unify_keys(item, spellings)
            if isinstance(item.get("metrics"), dict) and "value" not in item:
                cells.pop("metrics", None)
                # This is Orion's own result, not a property of the run.
                cells.pop("is_changepoint", None)
            flat = flatten_object(cells)
            nested.update(flat.keys() - cells.keys())
            rows.append(Row(line, {**flat, **measured}))
        else:
            problems.append(TableProblem(line, "expected a JSON object. Write one object per row"))
    columns = tuple(dict.fromkeys(name for row in rows for name in row.cells))
    _check_absent_cells(columns, rows)
    return Table(
        columns=columns,
        rows=tuple(rows),
        problems=tuple(problems),
        header_line=rows[0].line if rows else 1,
        metrics=frozenset(metrics),
        nested=frozenset(nested),
    )


def _check_absent_cells(columns: Sequence[str], rows: Sequence[Row]) -> None:
    """Raise TableError if most rows have keys of their own: each column is read for every row."""
    absent = len(columns) * len(rows) - sum(len(row.cells) for row in rows)
    if absent > MAX_ABSENT_CELLS:
        size = f"{len(rows):,} rows with {len(columns):,} different keys leave {absent:,} cells empty"
        raise TableError(0, f"{size}; the limit is {MAX_ABSENT_CELLS:,}. Use the keys `time`, `metric` and `value`")


def flatten_object(item: Mapping[str, object], prefix: str = "") -> dict[str, object]:
    """Turn `{"labels": {"node": "a"}}` into `{"labels.node": "a"}`."""
    flat: dict[str, object] = {}
    for key, value in item.items():
        if isinstance(value, dict):
            flat.update(flatten_object(value, f"{prefix}{key}."))
        else:
            flat[prefix + key] = value
    return flat


def _read_items(text: str, problems: list[TableProblem]) -> Iterator[Cell]:
    """Yield each top-level value, or each element of a top-level array, with its line. Stops at
    the first syntax error."""
    position = counted = 0
    line, is_in_array = 1, False
    while (position := _skip_pattern(_SEPARATOR if is_in_array else _SPACE, text, position)) < len(text):
        line += text.count("\n", counted, position)
        counted = position
        if text[position] == ("]" if is_in_array else "["):
            is_in_array = not is_in_array
            position += 1
            continue
        try:
            value, position = _DECODER.raw_decode(text, position)
            if text.count("[", counted, position) + text.count("{", counted, position) > MAX_DEPTH:
                check_depth(text[counted:position])
        except json.JSONDecodeError as error:
            message = f"not valid JSON: {error.msg} (column {error.colno}). Fix the syntax"
            problems.append(TableProblem(error.lineno, message))
            return
        except RecursionError as error:
            raise TableError(line, f"nested too deeply: the limit is {MAX_DEPTH} levels") from error
        except ValueError as error:
            raise TableError(line, str(error).partition(";")[0]) from error
        yield Cell(line, value)
    if is_in_array:
        problems.append(TableProblem(line, "the JSON array is not closed. Export the file again"))


def _skip_pattern(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    return match.end() if match else position


def _unwrap_rows(item: Cell) -> list[Cell]:
    """Return the rows of a document such as `{"results": [...]}`."""
    if not isinstance(item.value, dict) or "value" in item.value:
        return [item]
    arrays = {
        key: value
        for key, value in item.value.items()
        if isinstance(value, list) and value and isinstance(value[0], dict)
    }
    if len(arrays) > 1:
        first, second, *_ = map(quote_value, arrays)
        message = f"the JSON has {len(arrays)} tables, such as {first} and {second}"
        raise TableError(item.line, f"{message}. Extract one, for example with jq")
    return [Cell(item.line, row) for rows in arrays.values() for row in rows] or [item]


def _get_metrics(item: Mapping[str, object]) -> dict[str, object]:
    """Return the values of Orion's `"metrics": {NAME: {"value": ...}}`."""
    metrics = item.get("metrics")
    if not isinstance(metrics, dict) or "value" in item:
        return {}
    return {
        name: entry.get("value", entry) if isinstance(entry, dict) else entry for name, entry in metrics.items() if name
    }


def _unify_keys(item: Mapping[str, object], spellings: dict[str, str]) -> dict[str, object]:
    """Spell each key as the first row that had it did, unless this row has both spellings."""
    cells: dict[str, object] = {}
    for key, value in item.items():
        name = spellings.setdefault(normalize_name(key), key)
        cells[key if name in item or name in cells else name] = value.strip() if isinstance(value, str) else value
    return cells
