"""Parse a table of crossover measurements with one value per line.

    host,block,period,treatment,value
    web1,1,1,psi=1,5.59
    web1,1,2,psi=0,5.23

docs/result-files.md lists the file formats. `block` is optional. An empty value means that nothing was
measured. Several values of one host in one period are averaged. Other columns are labels.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from statistics import fmean

from stressor.access.config.yaml_loader import FileError, did_you_mean, raise_if_errors
from stressor.base.errors import ConfigError
from stressor.base.stats.inference import ALPHA
from stressor.track.psi.crossover.analysis import CrossoverData, CrossoverResult, PeriodPair, analyze_crossover
from stressor.track.tables.formulas import unescape_formula
from stressor.track.tables.model import DecimalMark, Record, Table, TableError, normalize_name, quote_value
from stressor.track.tables.numbers import parse_numbers
from stressor.track.tables.parse import parse_table
from stressor.track.tables.records import convert_labelled_units, find_unit_label
from stressor.track.tables.series import choose_series_labels

REQUIRED_COLUMNS = ("host", "period", "treatment", "value")
BLOCK_COLUMN = "block"
_PERIODS = {"1": 1, "2": 2}
_MAX_VALUE = 1e100
"""Sums of squares of smaller values stay finite."""
_MAX_ERRORS = 20
_MAX_CELL_CHARS = 40
_MEASUREMENT_NAMES = ("metric", "metricname", "measurement", "test", "benchmark", "workload")
"""The average over such a column means nothing, even if all of its series agree."""


@dataclass(frozen=True, slots=True)
class _Entry:
    """One line of the table. `value` is None if nothing was measured."""

    line: int
    host: str
    block: str
    period: int
    treatment: str
    value: float | None
    labels: Mapping[str, str] = field(default_factory=dict)


class _InvalidRow(Exception):
    """The validation errors of one line."""

    def __init__(self, *messages: str) -> None:
        super().__init__(*messages)
        self.messages = messages


_PeriodEntries = Sequence[_Entry]


def parse_experiment(
    file_name: str,
    text: str,
    baseline: str | None = None,
    decimal: DecimalMark | None = None,
    labels: Sequence[str] = (),
) -> CrossoverData:
    """Parse the text of `file_name`. The default `baseline` is the first treatment in the file.

    The columns in `labels` never tell series apart. Raises ConfigError with the errors of all lines.
    """
    errors: list[FileError] = []
    entries: list[_Entry] = []
    ignored: tuple[str, ...] = ()
    unit = ""
    try:
        table = parse_table(text, [(name,) for name in REQUIRED_COLUMNS])
        columns = _find_columns(table)
        ignored = tuple(name for name in table.columns if name not in columns.values())
        errors += (FileError(*problem) for problem in table.problems)
        entries, unit = _read_entries(table, columns, decimal, errors)
    except TableError as error:
        errors.append(FileError(*error.problem))
    unit_label = None if unit else find_unit_label("value", ignored, is_only_value=True)
    if unit_label and unit_label not in labels:
        try:
            entries, unit = _convert_units(entries, unit_label)
        except ValueError as error:
            errors.append(FileError(0, str(error)))
    entries = _unify_treatments(entries)
    names = list(dict.fromkeys(entry.treatment for entry in entries))
    compared = [name for name, _ in Counter(entry.treatment for entry in entries).most_common(2)]
    errors += _find_extra_treatments(entries, compared)
    cells = _group_entries([entry for entry in entries if entry.treatment in compared])
    for periods in cells.values():
        errors += _validate_swap(periods)
    if not errors:
        errors += _validate_treatments(names, baseline)
    raise_if_errors(file_name, _limit_errors(errors))
    baseline = baseline or names[0]
    pairs = {key: _build_pair(key, periods, baseline) for key, periods in cells.items()}
    return CrossoverData(
        treatment=next(name for name in names if name != baseline),
        baseline=baseline,
        pairs=tuple(pair for pair in pairs.values() if pair is not None),
        incomplete=tuple(key for key, pair in pairs.items() if pair is None),
        values=sum(entry.value is not None for entry in entries),
        ignored=ignored,
        unit=unit,
        series=_split_series(entries, baseline, [*labels, *([unit_label] if unit_label and unit else [])]),
    )


def _to_record(entry: _Entry) -> Record:
    return Record(0.0, {"value": entry.value}, entry.labels, subject="value")


def _convert_units(entries: Sequence[_Entry], unit_label: str) -> tuple[list[_Entry], str]:
    """Return the entries in one unit, and that unit if any value was converted. Raises ValueError."""
    records, units = convert_labelled_units([_to_record(entry) for entry in entries], {"value": unit_label})
    converted = [replace(entry, value=record.values["value"]) for entry, record in zip(entries, records, strict=True)]
    return converted, units.get("value", "")


def _split_series(
    entries: Sequence[_Entry], baseline: str, excluded: Sequence[str]
) -> dict[str, dict[str, tuple[PeriodPair, ...]]]:
    """Return the pairs for each value of each column that tells apart the values of one host in one period."""
    periods = [(entry.host, entry.block, entry.period) for entry in entries]
    choice = choose_series_labels([_to_record(entry) for entry in entries], periods, excluded=excluded)
    series: dict[str, dict[str, tuple[PeriodPair, ...]]] = {}
    for column in choice.labels:
        # A property of the host, such as its cluster, is not averaged with anything.
        labelled_periods = set(zip(periods, (entry.labels[column] for entry in entries), strict=True))
        if len(labelled_periods) == len(set(periods)):
            continue
        entries_by_value: dict[str, list[_Entry]] = {}
        for entry in entries:
            entries_by_value.setdefault(entry.labels[column], []).append(entry)
        series[column] = {}
        for value, selected in entries_by_value.items():
            pairs = (_build_pair(key, halves, baseline) for key, halves in _group_entries(selected).items())
            series[column][value] = tuple(pair for pair in pairs if pair is not None)
    return series


def _find_columns(table: Table) -> dict[str, str]:
    """Return the table's spelling of each known column. Raises TableError if one is missing."""
    columns = {name: column for name in (*REQUIRED_COLUMNS, BLOCK_COLUMN) if (column := table.find_column(name))}
    others = [_format_cell(column) for column in table.columns if column not in columns.values()]
    missing = [f"`{name}`{did_you_mean(name, others)}" for name in REQUIRED_COLUMNS if name not in columns]
    if missing and table.columns:
        message = f"there is no column {', '.join(missing)}. Add or rename it"
        raise TableError(table.header_line, message)
    return columns


def _read_entries(
    table: Table, columns: Mapping[str, str], decimal: DecimalMark | None, errors: list[FileError]
) -> tuple[list[_Entry], str]:
    """Return the valid entries, and the unit that their values were converted to."""
    cells = table.get_cells(columns["value"]) if table.rows and columns else []
    numbers = parse_numbers({"value": cells}, table.delimiter, decimal)
    errors += (FileError(*problem) for problem in numbers.problems)
    label_columns = [column for column in table.columns if column not in columns.values()]
    entries = []
    for (line, row), value in zip(table.rows, numbers.values["value"], strict=False):
        fields = {name: row[column] for name, column in columns.items() if column in row}
        labels = {column: str(row.get(column, "")) for column in label_columns}
        try:
            entries.append(replace(_parse_entry(line, fields, value), labels=labels))
        except _InvalidRow as error:
            errors += (FileError(line, message) for message in error.messages)
    return entries, numbers.units.get("value", "")


def _parse_entry(line: int, row: Mapping[str, object], value: float | None) -> _Entry:
    missing = [f"has no `{name}`" for name in REQUIRED_COLUMNS if name not in row]
    if missing:
        raise _InvalidRow(*missing)
    messages: list[str] = []
    host, treatment = (_read_text_cell(row, name, messages) for name in ("host", "treatment"))
    block = _read_text_cell(row, BLOCK_COLUMN, messages) if BLOCK_COLUMN in row else "1"
    period = _PERIODS.get(re.sub(r"[.,]0+$", "", _format_cell(row["period"]).strip()))
    if period is None:
        messages.append(f"period `{_format_cell(row['period'])}`: write 1 before the swap, 2 after it")
    if value is not None and not abs(value) < _MAX_VALUE:
        messages.append(f"value {quote_value(row['value'])} is not finite. Leave it empty if not measured")
    if messages or period is None:
        raise _InvalidRow(*messages)
    return _Entry(line, unescape_formula(host), block, period, treatment, value)


def _read_text_cell(row: Mapping[str, object], name: str, messages: list[str]) -> str:
    value = row[name]
    if isinstance(value, str | int | float) and str(value).strip():
        return str(value).strip()
    messages.append(f"`{name}` is empty" if value in ("", None) else f"`{name}` must be text or a number")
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


def _find_extra_treatments(entries: Sequence[_Entry], compared: Sequence[str]) -> Iterator[FileError]:
    """Report treatments other than the two most frequent ones, which are usually typos."""
    for entry in entries:
        if entry.treatment not in compared:
            first, second = map(_format_cell, compared)
            problem = f"treatment `{_format_cell(entry.treatment)}` is a third treatment"
            yield FileError(entry.line, f"{problem}: only `{first}` and `{second}` are compared")


def _group_entries(entries: Sequence[_Entry]) -> dict[tuple[str, str], tuple[_PeriodEntries, _PeriodEntries]]:
    """Group the entries by (host, block), then by period."""
    groups: dict[tuple[str, str], tuple[list[_Entry], list[_Entry]]]
    groups = defaultdict(lambda: ([], []))
    for entry in entries:
        groups[entry.host, entry.block][entry.period - 1].append(entry)
    return dict(groups)


def _validate_swap(periods: tuple[_PeriodEntries, _PeriodEntries]) -> Iterator[FileError]:
    """Check that a host has one treatment within a period, and the other one in the other period."""
    for half in periods:
        for entry in half:
            if entry.treatment != half[0].treatment:
                where = f"host `{_format_cell(entry.host)}` in period {entry.period}"
                before = f"`{_format_cell(half[0].treatment)}` on line {half[0].line}"
                problem = f"{where}: {before} and `{_format_cell(entry.treatment)}` here"
                yield FileError(entry.line, problem)
    first, second = periods
    if first and second and first[0].treatment == second[0].treatment:
        late = max(first[0], second[0], key=lambda entry: entry.line)
        name = _format_cell(late.treatment)
        problem = f"host `{_format_cell(late.host)}` has `{name}` in both periods of block"
        yield FileError(late.line, f"{problem} `{_format_cell(late.block)}`: it must be swapped")


def _validate_treatments(names: Sequence[str], baseline: str | None) -> Iterator[FileError]:
    if not names:
        yield FileError(1, f"has no line with a value: write {', '.join(REQUIRED_COLUMNS)}")
    elif len(names) == 1:
        yield FileError(1, f"has one treatment only, `{_format_cell(names[0])}`: nothing to compare it with")
    elif baseline is not None and baseline not in names:
        available = " and ".join(f"`{_format_cell(name)}`" for name in names)
        yield FileError(0, f"has no treatment `{_format_cell(baseline)}` to use as the baseline; it has {available}")


def _limit_errors(errors: Sequence[FileError]) -> list[FileError]:
    """Keep the first errors in the file, and count the rest."""
    ordered = sorted(errors, key=lambda error: error.line)
    rest = ordered[_MAX_ERRORS:]
    more = [FileError(rest[0].line, f"and {len(rest)} more errors from here on")] if rest else []
    return [*ordered[:_MAX_ERRORS], *more]


def _build_pair(
    key: tuple[str, str], periods: tuple[_PeriodEntries, _PeriodEntries], baseline: str
) -> PeriodPair | None:
    """Return None if a period has no value."""
    first, second = ([entry.value for entry in half if entry.value is not None] for half in periods)
    if not first or not second:
        return None
    host, block = key
    treated_first = periods[0][0].treatment != baseline
    return PeriodPair(host, block, treated_first, fmean(first), fmean(second))


def _format_cell(value: object) -> str:
    """Escape and truncate a value for an error message."""
    scalar = isinstance(value, str | int | float)
    text = ascii(str(value))[1:-1] if scalar else type(value).__name__
    return text if len(text) <= _MAX_CELL_CHARS else f"{text[:_MAX_CELL_CHARS]}..."


def check_series(file_name: str, experiment: CrossoverData, result: CrossoverResult | None) -> None:
    """Refuse a table whose average would hide an effect in one of its series.

    Raises ConfigError if a column names different measurements, or one of its values has another result.
    """
    for column, pairs_by_value in experiment.series.items():
        advice = f"Use one file for each of its values, or pass --label {column} to average them"
        if normalize_name(column) in _MEASUREMENT_NAMES:
            raise ConfigError((f"{file_name}: column {quote_value(column)} tells series apart. {advice}",))
        # Among many series, some would differ by chance.
        max_p = ALPHA / len(pairs_by_value)
        for value, pairs in pairs_by_value.items():
            direction = _find_direction(analyze_crossover(pairs), max_p)
            if direction and direction != _find_direction(result, ALPHA):
                problem = f"where {quote_value(column)} is {quote_value(value)}, the result differs from the average's"
                raise ConfigError((f"{file_name}: {problem}. {advice}",))


def _find_direction(result: CrossoverResult | None, max_p: float) -> int:
    """Return the sign of the treatment's effect, or 0 if the t-test does not show one."""
    if result is None or not result.can_detect_effect or result.treatment.test is None:
        return 0
    if result.treatment.test.p > max_p:
        return 0
    return 1 if result.treatment.value > 0 else -1
