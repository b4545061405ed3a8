"""Guess from a column's name and cells whether it has measurements."""

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from stressor.base.stats.changepoint import MIN_DATA_POINTS
from stressor.track.tables.dates import DateOrder, parse_date
from stressor.track.tables.model import Row, Table, normalize_name
from stressor.track.tables.numbers import estimate_number, is_failure, is_missing, is_placeholder, read_quantity
from stressor.track.tables.units import Quantity, find_common_unit

MIN_DISTINCT_VALUES = 3
"""A setting, such as a size of `8Gi` and later `16Gi`, has fewer values than a measurement."""
OUTCOME_WORDS = frozenset("status state result verdict outcome passed success error reason note notes comment".split())
"""Names of columns that say how a run ended."""

_LABEL_NAMES = frozenset(
    "build buildnumber runnumber job jobnumber pipeline commit gitcommit pr pullrequest index row "
    "attempt iteration n° seed release tag kernel note notes comment comments message description title "
    "timestamp datetime date starttime startedat".split()
) | {""}
_LABEL_SUFFIXES = frozenset("no nr version id uuid sha hash revision branch url timestamp".split())
_SETTING_WORDS = frozenset("limit limits request requests quota timeout interval".split())
_CLOCK_WORDS = frozenset("begin began start started end ended finish finished clock at".split())
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+|\d+")
_PLAIN_UNITS = frozenset({"", "%", "s", "ms", "us", "µs", "μs", "ns"})
"""A column in these units is a metric even if it never changes."""
_PAIR_SEPARATOR = " / "
_EMBEDDED_NUMBER = re.compile(
    r"(?!\d+xlarge)(?:\W{0,2}|\w+(?:=|: ))(\d+(?:[.,]\d+)?) ?[a-zA-Zµ%]{0,12}(?:[\s(±+,;/\]].*)?"
)
"""Such as `12 ± 3`, `12ms (ok)`, `p99=12ms` and `[12, 14]`, but not the instance type `2xlarge`."""
_NUMBER_IN_OBJECTS = re.compile(r"\[\{.*?': -?\d")
"""The text of a JSON array of objects that have numbers."""
_DURATION_NAMES = frozenset("build job pipeline commit gitcommit index release kernel iteration".split())


def list_words(name: str) -> list[str]:
    """Split `buildUrl` or `build_url` into words in lower case."""
    return [word.lower() for word in _WORD.findall(name)]


def is_identifier(name: str) -> bool:
    """Return whether a column's name suggests a label, even if its cells are numbers."""
    last_word = "".join(list_words(name)[-1:])
    return last_word in _LABEL_SUFFIXES or normalize_name(name) in _LABEL_NAMES


def is_metric_column(table: Table, name: str) -> bool:
    """An empty column is a metric that was not measured, and a few bad cells do not make a metric
    a label: both must be reported."""
    cells = [cell.value for cell in table.get_cells(name) if not is_missing(cell.value)]
    is_nested = name in table.nested
    if is_identifier(name.rpartition(".")[2] if is_nested else name) or name in table.unnamed:
        # `build` can be a duration. Counters are whole numbers, and versions repeat or only rise.
        has_fractions = any(number % 1 > 0 for number in _list_numbers(cells))
        return has_fractions and is_scattered(cells) and 2 * len(set(map(str, cells))) > len(cells)
    if not cells:
        return not is_nested
    if all(map(is_failure, cells)):
        return OUTCOME_WORDS.isdisjoint(list_words(name))
    if not has_mostly_numbers(cells) or _is_time_of_day(name, cells):
        return False
    quantities = [quantity for quantity in map(read_quantity, cells) if quantity]
    plain_count = sum(quantity.unit in _PLAIN_UNITS for quantity in quantities)
    if 2 * plain_count >= len(quantities) and not is_nested:
        return True
    if is_nested and _is_counting(cells):
        return False
    units = {quantity.unit for quantity in quantities}
    return len(set(quantities)) >= MIN_DISTINCT_VALUES and find_common_unit(units - {""}) is not None


def has_mostly_numbers(cells: Sequence[object]) -> bool:
    """Return whether at least half of the cells that are not placeholders are numbers, with or without a unit."""
    numbers = words = 0
    for cell in cells:
        if read_quantity(cell):
            numbers += 1
        elif not is_missing(cell) and not is_placeholder(cell):
            words += 1
    return numbers >= max(words, 1)


def is_scattered(cells: Sequence[object]) -> bool:
    """Return whether the numbers go up and down as measurements do, unlike counters, versions and settings."""
    numbers = _list_numbers(cells)
    rises = sum(later > earlier for earlier, later in pairwise(numbers))
    falls = sum(later < earlier for earlier, later in pairwise(numbers))
    return len(set(numbers)) >= MIN_DISTINCT_VALUES and min(rises, falls) >= max(2, (rises + falls) / 4)


def is_possible_metric(name: str, cells: Sequence[str]) -> bool:
    """Return whether a label could also be read as a metric that changes."""
    if is_identifier(name) or _is_time_of_day(name, cells) or not has_mostly_numbers(cells):
        return False
    quantities = {quantity for quantity in map(read_quantity, set(cells)) if quantity}
    has_unit = any(quantity.unit for quantity in quantities)
    is_setting = not _SETTING_WORDS.isdisjoint(list_words(name)) or all(map(_is_provisioned_size, quantities))
    return is_scattered(cells) or (has_unit and len(quantities) > 1 and not is_setting)


def is_duration_name(name: str) -> bool:
    """Return whether a label such as `build` may also say how long something took."""
    return normalize_name(name) in _DURATION_NAMES


def has_embedded_numbers(name: str, cells: Sequence[str]) -> bool:
    """Return whether a label seems to have measurements within other text, or among it."""
    if is_identifier(name) or _is_time_of_day(name, cells):
        return False
    numbers: set[str] = set()
    other_texts: set[str] = set()
    for cell in set(cells):
        match = _EMBEDDED_NUMBER.fullmatch(cell)
        if _NUMBER_IN_OBJECTS.match(cell):
            numbers.add(" ".join(re.findall(r"': (-?[\d.]+)", cell)))
        elif match and not _is_date(cell):
            numbers.add(match[1])
        else:
            other_texts.add(cell)
    # Some commit hashes look like numbers, but most do not.
    return len(numbers) >= max(MIN_DISTINCT_VALUES, len(other_texts))


def split_pairs(table: Table) -> Table:
    """Make two columns of one whose cells are like `760MiB / 4GiB`, as `docker stats` prints them."""
    for name in table.columns:
        cells = [str(cell.value) for cell in table.get_cells(name)]
        pairs = [cell.split(_PAIR_SEPARATOR) for cell in cells if cell.count(_PAIR_SEPARATOR) == 1]
        if 2 * sum(all(map(read_quantity, pair)) for pair in pairs) > len(cells):
            table = _split_column(table, name)
    return table


def _split_column(table: Table, name: str) -> Table:
    first, _, second = name.partition(_PAIR_SEPARATOR)
    if not second or first in table.columns or second in table.columns:
        first, second = f"{name} (1)", f"{name} (2)"
    rows = []
    for line, cells in table.rows:
        left, _, right = str(cells.get(name, "")).partition(_PAIR_SEPARATOR)
        rows.append(Row(line, {**cells, first: left, second: right}))
    position = table.columns.index(name)
    columns = (*table.columns[:position], first, second, *table.columns[position + 1 :])
    return replace(table, columns=columns, rows=tuple(rows))


def _is_counting(cells: Sequence[object]) -> bool:
    """Return whether many numbers all move in one direction, as Unix times and sequence numbers do."""
    numbers = _list_numbers(cells)
    return len(set(numbers)) >= MIN_DATA_POINTS and numbers in (sorted(numbers), sorted(numbers, reverse=True))


def _is_provisioned_size(quantity: Quantity) -> bool:
    """Return whether a quantity is a power of two in Kubernetes' notation, such as `8Gi`."""
    number = str(quantity.number)
    return quantity.unit in ("Mi", "Gi", "Ti") and number.isdecimal() and int(number).bit_count() == 1


def _is_date(cell: str) -> bool:
    return any(parse_date(cell, order) is not None for order in (DateOrder.DAY_FIRST, DateOrder.MONTH_FIRST))


def _list_numbers(cells: Sequence[object]) -> list[float]:
    return [number for number in map(estimate_number, cells) if number is not None]


def _is_time_of_day(name: str, cells: Sequence[object]) -> bool:
    """`02:00:13` is a duration, unless the column's name says otherwise."""
    return not _CLOCK_WORDS.isdisjoint(list_words(name)) and any(":" in str(cell) for cell in cells)
