"""Parse numbers with a decimal point or a decimal comma, thousands separators, units and placeholders."""

import math
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from stressor.track.tables.model import Cell, DecimalMark, TableError, TableProblem, quote_value
from stressor.track.tables.units import Quantity, find_common_unit, list_scales, split_quantity

MISSING = frozenset({"", "null", "none", "na", "n/a", "#n/a", "#nv", "<na>", "-", "–", "—"})
"""Spellings of "not measured", in lower case."""
_NOT_MEASURED = re.compile(
    r"-{2,}|\?+|n\.a\.?|nil|undefined|unknown|<unknown>|<none>|missing|no ?(data|value|result)"
    r"|not (run|measured|available)|skip(ped)?|pending|tbd",
    re.IGNORECASE,
)
"""These also occur as the values of labels, so they are placeholders only among numbers."""
_FAILED = re.compile(
    r"time(d)?[ _-]?out|err(or)?|fail(ed|ure)?|crash(ed)?|oom(killed)?|killed|abort(ed)?|cancell?ed|dnf"
    r"|#(div/0|value|num|ref)!|[>≥]=? ?\d.*",
    re.IGNORECASE,
)
"""The true value may be worse than any that was measured, so these are read as infinite."""
_APPROXIMATE = re.compile(r"^[<≤~≈]=? ?(?=\d)")


def _compile_pattern(mark: str, separators: str) -> re.Pattern[str]:
    grouped = rf"(?!0)\d{{1,3}}(?P<group>[{separators} '_])\d{{3}}(?:(?P=group)\d{{3}})*"
    digits = rf"(?:{grouped}|\d+)(?:[{mark}]\d*)?|[{mark}]\d+"
    return re.compile(rf"[+-]?(?:{digits})(?:[eE][+-]?\d+)?")


_PATTERNS = {DecimalMark.POINT: _compile_pattern(".", ","), DecimalMark.COMMA: _compile_pattern(",", ".")}
_NOT_FINITE = re.compile(r"[+-]?(nan|inf|infinity)", re.IGNORECASE)
_PLAIN = re.compile(r"-?[0-9]+(\.(?![0-9]{3}$)[0-9]+)?")
"""The usual case, with a fast path: an integer, or a point that cannot separate thousands."""
_TYPOGRAPHIC = str.maketrans("\u00a0\u202f\u2009’−．，", "   '-.,")


@dataclass(slots=True)
class ParsedNumbers:
    """The converted series, one value per cell. None: not measured, or listed in `problems`.
    NaN and infinity are left to the caller. `units` has the unit that a series was converted to, if it has one."""

    values: dict[str, list[float | None]] = field(default_factory=dict)
    problems: list[TableProblem] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    units: dict[str, str] = field(default_factory=dict)


class _Column(NamedTuple):
    """The cells of a series without units, and each cell's factor. `scales` is empty if no cell has a unit."""

    cells: Sequence[Cell]
    scales: Sequence[float] = ()


def is_missing(value: object) -> bool:
    """Return whether a cell says that nothing was measured."""
    return value is None or (isinstance(value, str) and value.strip().lower() in MISSING)


def is_placeholder(value: object) -> bool:
    """Return whether a cell has a word in place of a number, such as `skipped` or `timeout`."""
    return isinstance(value, str) and bool(_NOT_MEASURED.fullmatch(value) or _FAILED.fullmatch(value))


def is_failure(value: object) -> bool:
    """Return whether a cell says that measuring failed, such as `timeout`."""
    return isinstance(value, str) and bool(_FAILED.fullmatch(value))


def read_quantity(value: object) -> Quantity | None:
    """Return the number and unit of a cell, or None if it has no number. `<1 ms` is read as 1 ms."""
    if isinstance(value, bool) or not isinstance(value, int | float | str):
        return None
    if list_readings(value):
        return Quantity(value, "")
    text = _APPROXIMATE.sub("", str(value).strip())
    quantity = Quantity(text, "") if list_readings(text) else split_quantity(text)
    return quantity if quantity and list_readings(quantity.number) else None


def estimate_number(value: object) -> float | None:
    """Return a cell's number without its unit, and with either decimal mark. It serves to guess a column's role."""
    quantity = read_quantity(value)
    return next(iter(list_readings(quantity.number).values())) if quantity else None


def list_readings(value: object) -> dict[DecimalMark, float]:
    """Return what the cell means with each decimal mark that it can have."""
    if isinstance(value, bool) or not isinstance(value, int | float | str):
        return {}
    if isinstance(value, str) and (plain := _PLAIN.fullmatch(value)):
        number = float(value)
        return {DecimalMark.POINT: number} if plain[1] else dict.fromkeys(_PATTERNS, number)
    text = str(value).strip().translate(_TYPOGRAPHIC).replace("∞", "inf")
    if not isinstance(value, str) or _NOT_FINITE.fullmatch(text):
        return dict.fromkeys(DecimalMark, float(text))
    return {
        mark: float((text.replace(match["group"], "") if match["group"] else text).replace(",", "."))
        for mark, pattern in _PATTERNS.items()
        if (match := pattern.fullmatch(text))
    }


def parse_numbers(
    series: Mapping[str, Sequence[Cell]], delimiter: str, mark: DecimalMark | None = None
) -> ParsedNumbers:
    """Convert every series of a table. Without `mark`, a cell such as `1,234` follows the other
    cells of its series, then those of the table. Raises TableError if they do not decide it."""
    result = ParsedNumbers()
    table_marks: set[DecimalMark] = set()
    undecided: list[str] = []
    columns = {name: _remove_units(name, cells, result) for name, cells in series.items()}
    # Readings take much memory, so they are held for one series at a time.
    for name, column in columns.items():
        readings = [list_readings(cell.value) for cell in column.cells]
        marks = {next(iter(reading)) for reading in readings if len(reading) == 1}
        table_marks |= marks
        if mark or marks:
            chosen = mark or _choose_mark(column, readings, marks, delimiter, result.warnings)
            result.values[name] = _convert_cells(column, readings, chosen, mark, result.problems)
        else:
            undecided.append(name)
    for name in undecided:
        column = columns[name]
        readings = [list_readings(cell.value) for cell in column.cells]
        chosen = _choose_mark(column, readings, table_marks, delimiter, result.warnings)
        result.values[name] = _convert_cells(column, readings, chosen, mark, result.problems)
    return result


def _remove_units(name: str, cells: Sequence[Cell], result: ParsedNumbers) -> _Column:
    """Replace placeholders, and separate the units from the numbers."""
    if all(is_missing(cell.value) or _PLAIN.fullmatch(str(cell.value)) for cell in cells):
        return _Column(cells)
    bare_cells: list[Cell] = []
    units: list[str | None] = []
    for cell in cells:
        quantity = read_quantity(cell.value)
        bare_cells.append(Cell(cell.line, quantity.number if quantity else _replace_placeholder(cell.value)))
        # Zero and infinity are the same in every unit.
        needs_unit = 0 < abs(estimate_number(cell.value) or 0) < math.inf
        units.append(quantity.unit if quantity and needs_unit else None)
    counts = Counter(unit for unit in units if unit is not None)
    if not any(counts):
        return _Column(bare_cells)
    common = find_common_unit(counts)
    if common is None:
        result.problems += _explain_mixed_units(cells, units, counts)
        return _Column(bare_cells)
    if common:
        result.units[name] = common
    return _Column(bare_cells, [1.0 if unit is None else list_scales(unit)[common] for unit in units])


def _replace_placeholder(value: object) -> object:
    if not is_placeholder(value):
        return value
    return math.inf if is_failure(value) else None


def _explain_mixed_units(
    cells: Sequence[Cell], units: Sequence[str | None], counts: Counter[str]
) -> list[TableProblem]:
    """Report the first cell whose unit does not fit the more frequent ones."""
    accepted: list[str] = []
    for unit, _ in counts.most_common():
        if find_common_unit([*accepted, unit]) is None:
            cell, usual = cells[units.index(unit)], cells[units.index(accepted[0])]
            message = (
                f"value {quote_value(cell.value)} cannot be compared with {quote_value(usual.value)} on line "
                f"{usual.line}. Write the same unit for all values of a metric"
            )
            return [TableProblem(cell.line, message)]
        accepted.append(unit)
    return []


def _convert_cells(
    column: _Column,
    readings: Sequence[Mapping[DecimalMark, float]],
    chosen: DecimalMark,
    forced: DecimalMark | None,
    problems: list[TableProblem],
) -> list[float | None]:
    values = []
    for index, (cell, reading) in enumerate(zip(column.cells, readings, strict=True)):
        value = reading.get(chosen)
        if value is None and forced is None:
            value = next(iter(reading.values()), None)
        if value is None and not is_missing(cell.value):
            problems.append(TableProblem(cell.line, _explain_invalid(cell, forced)))
        if value is not None and column.scales:
            # Without rounding, `1100 ms` and `1.1 s` would differ in the last bit.
            value = float(f"{value * column.scales[index]:.15g}")
        values.append(value)
    return values


def _choose_mark(
    column: _Column,
    readings: Sequence[Mapping[DecimalMark, float]],
    evidence: set[DecimalMark],
    delimiter: str,
    warnings: list[str],
) -> DecimalMark:
    if len(evidence) == 1:
        return next(iter(evidence))
    ambiguous = [
        (cell, reading)
        for cell, reading in zip(column.cells, readings, strict=True)
        if len(reading) == 2 and re.search("[.,]", str(cell.value).translate(_TYPOGRAPHIC))
        if reading[DecimalMark.POINT] != reading[DecimalMark.COMMA]
    ]
    if not ambiguous:
        return DecimalMark.POINT
    with_comma = [(cell, reading) for cell, reading in ambiguous if "," in str(cell.value)]
    cell, reading = (with_comma or ambiguous)[0]
    point, comma = (f"{reading[mark]:g}" for mark in DecimalMark)
    # Spreadsheets write semicolons where the point separates thousands. They write tabs everywhere,
    # and there only `987` beside `1.012` suggests it.
    has_one_unit = len(set(column.scales)) <= 1
    has_hundreds = has_one_unit and any(re.fullmatch(r"-?\d{3}", str(other.value)) for other in column.cells)
    if with_comma or evidence or delimiter == ";" or (delimiter == "\t" and has_hundreds):
        raise TableError(
            cell.line,
            f"value {quote_value(cell.value)} is ambiguous: it can mean {point} or {comma}. Pass "
            f"--decimal point for {point}, or --decimal comma for {comma}",
        )
    if has_hundreds:
        warnings.append(
            f"value {quote_value(cell.value)} on line {cell.line} is read as {point}. If it means "
            f"{comma}, pass --decimal comma"
        )
    return DecimalMark.POINT


def _explain_invalid(cell: Cell, mark: DecimalMark | None) -> str:
    expected = f"a number with a decimal {mark}" if mark else "a number"
    return (
        f"value {quote_value(cell.value)} is not {expected}. Write a number, or leave it empty if nothing was measured"
    )
