"""The samples of one series in little memory."""

import math
from array import array
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate, chain, filterfalse, repeat
from operator import sub
from typing import Any

from stressor.engine.journal.unpacking import GroupColumns, SampleGroup


class Readings(Sequence[float | None]):
    """A series' values and arrival times. NaN encodes None.

    An entry of `times_s` and `values` is one sample, or a group from a summary. A group reads as its number of samples,
    evenly spaced and each with the group's value, so that an analysis can count them and take their median.
    """

    def __init__(self) -> None:
        self.times_s, self.values = array("d"), array("d")
        # These end with the last group. `_starts` has the index of each entry's first sample, and of the next one.
        self._starts, self._lengths_s = array("I", [0]), array("f")
        self._lows, self._highs = array("d"), array("d")
        self._last_in_group: float | None = None

    def add_groups(self, groups: GroupColumns, last_value: float | None) -> None:
        for value in self.values[len(self._lengths_s) :]:
            self._starts.append(self._starts[-1] + 1)
            self._lengths_s.append(0.0)
            self._lows.append(value)
            self._highs.append(value)
        self.times_s.fromlist(groups.from_s)
        self.values += groups.values
        self._starts.fromlist(list(accumulate(groups.samples, initial=self._starts.pop())))
        self._lengths_s.fromlist(groups.lengths_s)
        self._lows += groups.lows
        self._highs += groups.highs
        self._last_in_group = last_value

    def iter_groups(self) -> Iterator[SampleGroup]:
        """Yield every entry in time order, a single sample as a group of one."""
        for entry, (at_s, value) in enumerate(zip(self.times_s, self.values, strict=True)):
            if entry < len(self._lengths_s):
                to_s, samples = at_s + self._lengths_s[entry], self._starts[entry + 1] - self._starts[entry]
                yield SampleGroup(at_s, to_s, samples, value, self._lows[entry], self._highs[entry])
            else:
                yield SampleGroup(at_s, at_s, 1, value, value, value)

    @property
    def at_s(self) -> Sequence[float]:
        return _SampleTimes(self) if self._lengths_s else self.times_s

    @property
    def last(self) -> float | None:
        """The last sample's own value, not that of its group."""
        return self._last_in_group if len(self._lengths_s) == len(self.values) else self[-1]

    def count_unknown(self) -> int:
        return int(self[:].count(None)) if math.isnan(sum(self.values)) else 0

    def list_extremes(self) -> list[float]:
        """Return the lowest and the highest value, or nothing if all are unknown."""
        single = self.values[len(self._lengths_s) :]
        low = min(filterfalse(math.isnan, self._lows + single), default=None)
        return [] if low is None else [low, max(filterfalse(math.isnan, self._highs + single))]

    def get_time_s(self, index: int) -> float:
        entry = self._find_entry(index)
        if entry >= len(self._lengths_s) or index == self._starts[entry]:
            return self.times_s[entry]
        first, end = self._starts[entry], self._starts[entry + 1]
        return round(self.times_s[entry] + self._lengths_s[entry] * (index - first) / (end - first - 1), 3)

    def __len__(self) -> int:
        return self._starts[-1] + len(self.values) - len(self._lengths_s)

    def __iter__(self) -> Iterator[float | None]:
        values: list[float | None] = self[:]
        return iter(values)

    def __getitem__(self, index: int | slice) -> Any:
        if not isinstance(index, slice):
            value = self.values[self._find_entry(range(len(self))[index])]
            return None if math.isnan(value) else value
        start, stop, step = index.indices(len(self))
        if step != 1:
            return self[:][index]
        if start >= stop:
            return ()
        first, last = self._find_entry(start), self._find_entry(stop - 1)
        entries: Sequence[Any] = self.values[first : last + 1]
        if math.isnan(sum(entries)):
            entries = [None if math.isnan(value) else value for value in entries]
        if len(entries) == stop - start:
            return tuple(entries)  # Each entry stands for one sample.
        bounds = [start, *self._starts[first + 1 : last + 1]]
        # The entries after the last group are single samples, and have no start of their own.
        bounds += range(bounds[-1] + 1, bounds[-1] + 1 + len(entries) - len(bounds))
        counts = map(sub, [*bounds[1:], stop], bounds, strict=True)
        return tuple(chain.from_iterable(map(repeat, entries, counts, strict=True)))

    def _find_entry(self, index: int) -> int:
        if index >= self._starts[-1]:
            return len(self._lengths_s) + index - self._starts[-1]
        return bisect_right(self._starts, index) - 1


class _SampleTimes(Sequence[float]):
    def __init__(self, readings: Readings) -> None:
        self._readings = readings

    def __len__(self) -> int:
        return len(self._readings)

    def __getitem__(self, index: int | slice) -> Any:
        selected = range(len(self))[index]
        if isinstance(selected, range):
            return tuple(map(self._readings.get_time_s, selected))
        return self._readings.get_time_s(selected)
