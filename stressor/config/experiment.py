"""Parse a table of crossover measurements with one value per line.

    host,block,period,treatment,value
    web1,1,1,psi=1,5.59
    web1,1,2,psi=0,5.23

docs/tables.md lists the file formats. `block` is optional. An empty value means that nothing was
measured. Several values of one host in one period are averaged. Other columns are not read.
"""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.config.yamlfile import Mistake, did_you_mean, refuse
from stressor.core.crossover import Experiment, Pair
from stressor.tables.formulas import unescape_formula
from stressor.tables.model import Table, TableError, quote
from stressor.tables.numbers import DecimalMark, parse_numbers
from stressor.tables.parse import parse_table

COLUMNS = ("host", "period", "treatment", "value")
BLOCK = "block"
_PERIODS = {"1": 1, "2": 2}
_LARGEST = 1e100
"""Sums of squares of smaller values stay finite."""
_TOLD = 20
_WORD_LENGTH = 40


@dataclass(frozen=True, slots=True)
class _Entry:
    """One line of the table. `value` is None if nothing was measured."""

    line: int
    host: str
    block: str
    period: int
    treatment: str
    value: float | None


class _Wrong(Exception):
    """The validation errors of one line."""

    def __init__(self, *told: str) -> None:
        super().__init__(*told)
        self.told = told


_Half = Sequence[_Entry]


def parse_experiment(
    shown: str,
    text: str,
    baseline: str | None = None,
    decimal: DecimalMark | None = None,
) -> Experiment:
    """Parse the text of `file_name`. The default `baseline` is the first treatment in the file.

    Raises ConfigError with the errors of all lines.
    """
    mistakes: list[Mistake] = []
    entries: list[_Entry] = []
    ignored: tuple[str, ...] = ()
    try:
        table = parse_table(text, [(name,) for name in COLUMNS])
        columns = _find_columns(table)
        ignored = tuple(name for name in table.columns if name not in columns.values())
        mistakes += (Mistake(*problem) for problem in table.problems)
        entries += _read_entries(table, columns, decimal, mistakes)
    except TableError as error:
        mistakes.append(Mistake(*error.problem))
    entries = _unify_treatments(entries)
    names = list(dict.fromkeys(entry.treatment for entry in entries))
    two = [name for name, _ in Counter(entry.treatment for entry in entries).most_common(2)]
    mistakes += _strangers(entries, two)
    cells = _cells([entry for entry in entries if entry.treatment in two])
    for periods in cells.values():
        mistakes += _unchanged(periods)
    if not mistakes:
        mistakes += _nothing_to_compare(names, baseline)
    refuse(shown, _few(mistakes))
    baseline = baseline or names[0]
    pairs = {key: _pair(key, periods, baseline) for key, periods in cells.items()}
    return Experiment(
        treatment=next(name for name in names if name != baseline),
        baseline=baseline,
        pairs=tuple(pair for pair in pairs.values() if pair is not None),
        incomplete=tuple(key for key, pair in pairs.items() if pair is None),
        values=sum(entry.value is not None for entry in entries),
        ignored=ignored,
    )


def _find_columns(table: Table) -> dict[str, str]:
    """Return the table's spelling of each known column. Raises TableError if one is missing."""
    columns = {name: column for name in (*COLUMNS, BLOCK) if (column := table.find_column(name))}
    others = [_shown(column) for column in table.columns if column not in columns.values()]
    missing = [f"`{name}`{did_you_mean(name, others)}" for name in COLUMNS if name not in columns]
    if missing and table.columns:
        message = f"there is no column {', '.join(missing)}. Add or rename it"
        raise TableError(table.header_line, message)
    return columns


def _read_entries(
    table: Table,
    columns: Mapping[str, str],
    decimal: DecimalMark | None,
    mistakes: list[Mistake],
) -> Iterator[_Entry]:
    cells = table.get_cells(columns["value"]) if table.rows and columns else []
    numbers = parse_numbers({"value": cells}, table.delimiter, decimal)
    mistakes += (Mistake(*problem) for problem in numbers.problems)
    for (line, row), value in zip(table.rows, numbers.values["value"], strict=False):
        known = {name: row[column] for name, column in columns.items() if column in row}
        try:
            yield _entry(line, known, value)
        except _Wrong as wrong:
            mistakes += (Mistake(line, message) for message in wrong.told)


def _entry(line: int, row: Mapping[str, object], value: float | None) -> _Entry:
    missing = [f"has no `{name}`" for name in COLUMNS if name not in row]
    if missing:
        raise _Wrong(*missing)
    told: list[str] = []
    host, treatment = (_word(row, name, told) for name in ("host", "treatment"))
    block = _word(row, BLOCK, told) if BLOCK in row else "1"
    period = _PERIODS.get(re.sub(r"[.,]0+$", "", _shown(row["period"]).strip()))
    if period is None:
        told.append(f"period `{_shown(row['period'])}`: write 1 before the swap, 2 after it")
    if value is not None and not abs(value) < _LARGEST:
        told.append(f"value {quote(row['value'])} is not finite. Leave it empty if not measured")
    if told or period is None:
        raise _Wrong(*told)
    return _Entry(line, unescape_formula(host), block, period, treatment, value)


def _word(row: Mapping[str, object], name: str, told: list[str]) -> str:
    value = row[name]
    if isinstance(value, str | int | float) and str(value).strip():
        return str(value).strip()
    told.append(f"`{name}` is empty" if value in ("", None) else f"`{name}` must be text or a number")
    return ""


def _unify_treatments(entries: list[_Entry]) -> list[_Entry]:
    """Use the most frequent spelling of treatments that differ only in letter case, unless the
    case is all that distinguishes the two."""
    spellings: dict[str, str] = {}
    for name, _ in Counter(entry.treatment for entry in entries).most_common():
        spellings.setdefault(name.casefold(), name)
    if len(spellings) < 2:
        return entries
    return [replace(entry, treatment=spellings[entry.treatment.casefold()]) for entry in entries]


def _strangers(entries: Sequence[_Entry], two: Sequence[str]) -> Iterator[Mistake]:
    """Report treatments other than the two most frequent ones, which are usually typos."""
    for entry in entries:
        if entry.treatment not in two:
            first, second = map(_shown, two)
            what = f"treatment `{_shown(entry.treatment)}` is a third treatment"
            yield Mistake(entry.line, f"{what}: only `{first}` and `{second}` are compared")


def _cells(entries: Sequence[_Entry]) -> dict[tuple[str, str], tuple[_Half, _Half]]:
    """Group the entries by (host, block), then by period."""
    found: dict[tuple[str, str], tuple[list[_Entry], list[_Entry]]]
    found = defaultdict(lambda: ([], []))
    for entry in entries:
        found[entry.host, entry.block][entry.period - 1].append(entry)
    return dict(found)


def _unchanged(periods: tuple[_Half, _Half]) -> Iterator[Mistake]:
    """Check that a host has one treatment within a period, and the other one in the other period."""
    for half in periods:
        for entry in half:
            if entry.treatment != half[0].treatment:
                where = f"host `{_shown(entry.host)}` in period {entry.period}"
                before = f"`{_shown(half[0].treatment)}` on line {half[0].line}"
                what = f"{where}: {before} and `{_shown(entry.treatment)}` here"
                yield Mistake(entry.line, what)
    first, second = periods
    if first and second and first[0].treatment == second[0].treatment:
        late = max(first[0], second[0], key=lambda entry: entry.line)
        name = _shown(late.treatment)
        what = f"host `{_shown(late.host)}` has `{name}` in both periods of block"
        yield Mistake(late.line, f"{what} `{_shown(late.block)}`: it must be swapped")


def _nothing_to_compare(names: Sequence[str], baseline: str | None) -> Iterator[Mistake]:
    if not names:
        yield Mistake(1, f"has no line with a value: write {', '.join(COLUMNS)}")
    elif len(names) == 1:
        yield Mistake(1, f"has one treatment only, `{_shown(names[0])}`: nothing to compare it with")
    elif baseline is not None and baseline not in names:
        told = " and ".join(f"`{_shown(name)}`" for name in names)
        yield Mistake(0, f"has no treatment `{_shown(baseline)}` to use as the baseline; it has {told}")


def _few(mistakes: Sequence[Mistake]) -> list[Mistake]:
    """Keep the first errors in the file, and count the rest."""
    ordered = sorted(mistakes, key=lambda one: one.line)
    rest = ordered[_TOLD:]
    more = [Mistake(rest[0].line, f"and {len(rest)} more errors from here on")] if rest else []
    return [*ordered[:_TOLD], *more]


def _pair(key: tuple[str, str], periods: tuple[_Half, _Half], baseline: str) -> Pair | None:
    """Returns None if a period has no value."""
    first, second = ([entry.value for entry in half if entry.value is not None] for half in periods)
    if not first or not second:
        return None
    host, block = key
    treated_first = periods[0][0].treatment != baseline
    return Pair(host, block, treated_first, _mean(first), _mean(second))


def _shown(value: object) -> str:
    """Escape and truncate a value for an error message."""
    scalar = isinstance(value, str | int | float)
    text = ascii(str(value))[1:-1] if scalar else type(value).__name__
    return text if len(text) <= _WORD_LENGTH else f"{text[:_WORD_LENGTH]}..."


def _mean(values: Sequence[float]) -> float:
    return math.fsum(values) / len(values)
