"""Summarise each five-minute window of a soak while it runs. `journal.packing` puts the summary into a checkpoint.

The samples of a series are merged into groups. Only latencies and pressures lose anything: a group of them keeps its
median and extremes. For other signals a group holds equal values, so every flap and leader change keeps its time.
"""

import math
from array import array
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from statistics import median
from typing import Any

from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.compaction import compact_windows
from stressor.base.objective.windows import WINDOW_S
from stressor.engine.journal.records import RecordKind

GROUP_S = 60.0
"""The longest group of latencies or pressures. It divides WINDOW_S."""
FINE_PROBE_UNTIL_S = 4 * 3600.0
"""Until then, the probe's histograms are merged by GROUP_S: a drift check needs many in each third of the hold."""
MAX_GAP_PERIODS = 2.5
"""A longer pause ends a group, so that the time in which a signal was stale stays visible (I4)."""
_CONTINUOUS_SUFFIXES = ("_s", "_ratio")


class _SeriesSummary:
    """The groups of one series: the closed ones as rows, and the samples of the open one."""

    def __init__(self, signal: str, period_s: float) -> None:
        self.is_continuous = signal.endswith(_CONTINUOUS_SUFFIXES)
        self.rows: list[list[float | None]] = []
        self.last: float | None = None
        self._is_count = signal.endswith("_count")
        self._max_gap_ms = MAX_GAP_PERIODS * period_s * 1000
        self._values = array("d")
        self._from_ms = self._to_ms = self._count = 0

    def can_merge(self, at_ms: int, value: float | None) -> bool:
        if not self._count or at_ms - self._to_ms > self._max_gap_ms:
            return False
        if self.is_continuous:
            return (value is None) == (self.last is None) and at_ms - self._from_ms < GROUP_S * 1000
        # A count above zero is an event, such as an election, and two of them are not one.
        return value == self.last and not (self._is_count and value)

    def add_value(self, at_ms: int, value: float | None) -> None:
        if not self._count:
            self._from_ms = at_ms
        self._count += 1
        self._to_ms, self.last = at_ms, value
        if self.is_continuous and value is not None:
            self._values.append(value)

    def close_group(self) -> None:
        if not self._count:
            return
        row: list[float | None] = [self._from_ms, self._to_ms - self._from_ms, self._count]
        values = sorted(self._values)
        if values and values[0] != values[-1]:
            row += (float(f"{median(values):.9g}"), values[0], values[-1])
        else:
            row.append(self.last)
        self.rows.append(row)
        self._values, self._count = array("d"), 0


@dataclass(slots=True)
class WindowSummary:
    """Collects the rows between two checkpoints of a hold. Times and values are rounded as in the rows."""

    plan: Plan
    step: Step
    hold_from_s: float
    _series: dict[tuple[str, str], _SeriesSummary] = field(default_factory=dict)
    _last_signals: dict[tuple[str, str], Sequence[str]] = field(default_factory=dict)
    _probe_windows: list[ProbeWindow] = field(default_factory=list)

    def add_scrape(self, at_ms: int, source: str, signals: Sequence[str], values: Sequence[float | None]) -> None:
        """If a state or count changes, all those of the scrape start a new group: the report compares them by time."""
        has_changed = False
        for signal, value in zip(signals, values, strict=True):
            key = signal, source
            if key not in self._series:
                self._series[key] = _SeriesSummary(signal, self.plan.periods_s.get(signal, 1.0))
            series = self._series[key]
            if not series.is_continuous:
                has_changed |= not series.can_merge(at_ms, value) or signals != self._last_signals[key]
                self._last_signals[key] = signals
            elif not series.can_merge(at_ms, value):
                series.close_group()
        for signal, value in zip(signals, values, strict=True):
            series = self._series[signal, source]
            if has_changed and not series.is_continuous:
                series.close_group()
            series.add_value(at_ms, value)

    def add_probe_window(self, window: ProbeWindow) -> None:
        from_s, to_s = round(window.from_s * 1000) / 1000, round(window.to_s * 1000) / 1000
        self._probe_windows.append(replace(window, from_s=from_s, to_s=to_s))

    def build_data(self) -> dict[str, object]:
        """Return the summary as FORMAT.md describes it."""
        series_rows = []
        for (signal, source), series in self._series.items():
            series.close_group()
            series_rows.append([signal, source, series.last, series.rows])
        probe_rows = []
        for window in self._compact_probe_windows():
            place = (window.server, window.verb.value, window.from_s, window.to_s)
            misses = (window.timeouts, window.errors, window.skipped, window.first_error)
            probe_rows.append([*place, *misses, list(chain.from_iterable(window.counts))])
        return {"series": series_rows, "probe": probe_rows}

    def _compact_probe_windows(self) -> list[ProbeWindow]:
        """Results arrive seconds late, so some belong to the window before. Merging them would move their misses."""
        compacted = []
        by_start = defaultdict[float, list[ProbeWindow]](list)
        for window in self._probe_windows:
            held_s = window.from_s - self.hold_from_s
            if held_s < 0:
                compacted.append(window)
                continue
            length_s = GROUP_S if held_s < FINE_PROBE_UNTIL_S else WINDOW_S
            by_start[held_s // length_s * length_s].append(window)
        for windows in by_start.values():
            compacted += compact_windows(windows, self.plan.get_objective(self.step.phase))
        return compacted


@dataclass(slots=True)
class SoakHold:
    """Follows the hold of the current step, if it is a soak. Its start must be the one that `report.phases` finds."""

    plan: Plan
    soak_kinds: Collection[str]
    step: Step | None = None
    _from_s: float = math.inf
    _until_s: float = 0.0
    _unseen: set[str] = field(default_factory=set)

    def apply_record(self, kind: str, t: float, data: Any) -> None:
        if kind in (RecordKind.START_LOAD, RecordKind.ADD_LOAD):
            self.step = data.step if data.step.kind in self.soak_kinds and not data.step.has_fill else None
            self._from_s, self._until_s, self._unseen = math.inf, t + data.step.hold_s, set(data.step.nodes)
        elif self.step is None:
            return
        elif kind == RecordKind.STOP_LOAD or (kind == RecordKind.LOAD_FINISHED and data.result.node in self.step.nodes):
            self.step = None
        elif math.isfinite(self._from_s):
            return
        elif kind == RecordKind.GRANT_REQUESTS and data.step == self.step.index:
            self._from_s = round(t, 6)
        elif kind == RecordKind.LOAD_SEEN and data.processes:
            self._unseen.discard(data.host)
            if not self._unseen:
                self._from_s = round(t, 6) + self.step.warm_up_s

    def find_window_start_s(self, now_s: float) -> float | None:
        """Return when the current five-minute window began, or None outside a hold."""
        if self.step is None or not self._from_s <= now_s < self._until_s:
            return None
        return self._from_s + (now_s - self._from_s) // WINDOW_S * WINDOW_S

    def start_summary(self, now_s: float) -> WindowSummary | None:
        if self.step is None or self.find_window_start_s(now_s) is None:
            return None
        return WindowSummary(self.plan, self.step, self._from_s)
