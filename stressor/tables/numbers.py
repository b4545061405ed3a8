"""Parse numbers with a decimal point or a decimal comma, with or without thousands separators."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.tables.model import Cell, TableError, TableProblem, quote_value

MISSING = frozenset({"", "null", "none", "na", "n/a", "#n/a", "#nv", "<na>", "-", "–", "—"})
"""Spellings of "not measured", in lower case."""


class DecimalMark(StrEnum):
    POINT = "point"
    COMMA = "comma"


def _compile_pattern(mark: str, separators: str) -> re.Pattern[str]:
    grouped = rf"(?!0)\d{{1,3}}(?P<group>[{separators} '_])\d{{3}}(?:(?P=group)\d{{3}})*"
    digits = rf"(?:{grouped}|\d+)(?:[{mark}]\d*)?|[{mark}]\d+"
    return re.compile(rf"[+-]?(?:{digits})(?:[eE][+-]?\d+)?")


_PATTERNS = {DecimalMark.POINT: _compile_pattern(".", ","), DecimalMark.COMMA: _compile_pattern(",", ".")}
_NOT_FINITE = re.compile(r"[+-]?(nan|inf|infinity)", re.IGNORECASE)
_PLAIN = re.compile(r"-?[0-9]+(\.(?![0-9]{3}$)[0-9]+)?")
"""The usual case, with a fast path: an integer, or a point that cannot separate thousands."""
_TYPOGRAPHIC = str.maketrans("\u00a0\u202f\u2009’−．，", "   '-.,")
_WITH_UNIT = re.compile(r"[+-]?\d[\d.,]*\s*(%|[nuµμm]?s)")


@dataclass(slots=True)
class ParsedNumbers:
    """The converted series, one value per cell. None: not measured, or listed in `problems`.
    NaN and infinity are left to the caller."""

    values: dict[str, list[float | None]] = field(default_factory=dict)
    problems: list[TableProblem] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def is_missing(value: object) -> bool:
    """Return whether a cell says that nothing was measured."""
    return value is None or (isinstance(value, str) and value.strip().lower() in MISSING)


def is_numeric(value: object) -> bool:
    """Return whether a cell is meant as a number, even if it has a unit that must be removed."""
    return bool(list_readings(value)) or bool(_WITH_UNIT.fullmatch(str(value)))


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
    # Readings take much memory, so they are held for one series at a time.
    for name, cells in series.items():
        readings = [list_readings(cell.value) for cell in cells]
        marks = {next(iter(reading)) for reading in readings if len(reading) == 1}
        table_marks |= marks
        if mark or marks:
            chosen = mark or _choose_mark(cells, readings, marks, delimiter, result.warnings)
            result.values[name] = _convert_cells(cells, readings, chosen, mark, result.problems)
        else:
            undecided.append(name)
    for name in undecided:
        cells = series[name]
        readings = [list_readings(cell.value) for cell in cells]
        chosen = _choose_mark(cells, readings, table_marks, delimiter, result.warnings)
        result.values[name] = _convert_cells(cells, readings, chosen, mark, result.problems)
    return result


def _convert_cells(
    cells: Sequence[Cell],
    readings: Sequence[Mapping[DecimalMark, float]],
    chosen: DecimalMark,
    forced: DecimalMark | None,
    problems: list[TableProblem],
) -> list[float | None]:
    values = []
    for cell, reading in zip(cells, readings, strict=True):
        value = reading.get(chosen)
        if value is None and forced is None:
            value = next(iter(reading.values()), None)
        if value is None and not is_missing(cell.value):
            problems.append(TableProblem(cell.line, _explain_invalid(cell, forced)))
        values.append(value)
    return values


def _choose_mark(
    cells: Sequence[Cell],
    readings: Sequence[Mapping[DecimalMark, float]],
    evidence: set[DecimalMark],
    delimiter: str,
    warnings: list[str],
) -> DecimalMark:
    if len(evidence) == 1:
        return next(iter(evidence))
    ambiguous = [
        (cell, reading)
        for cell, reading in zip(cells, readings, strict=True)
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
    has_hundreds = any(re.fullmatch(r"-?\d{3}", str(other.value)) for other in cells)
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
        f"value {quote_value(cell.value)} is not {expected}. Write a number without a unit, "
        "or leave it empty if nothing was measured"
    )
