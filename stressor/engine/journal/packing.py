"""Pack a run's frequent records into rows of numbers. `journal.unpacking` reads them.

A line of kind PACKED_ROWS has the rows of about half a second. A row is `[layout, time, ...]`, with times in whole
milliseconds since the line's `t`. Layouts and repeated texts are numbered, and defined in the first line that uses
them since the last checkpoint. FORMAT.md describes the rows.
"""

import math
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from typing import Any

from stressor.base import wire
from stressor.base.errors import JournalError
from stressor.base.model.signals import ProbeWindow, Sample
from stressor.engine.journal.records import REPEATED_KINDS, STEADY_AFTER_S, SUBJECT_KEYS, RecordKind
from stressor.engine.journal.sections import add_summary_trailer
from stressor.engine.journal.summarizing import SoakHold, WindowSummary
from stressor.engine.journal.writer import JournalWriter, dump_line, encode_value

FLUSH_S = 0.5
"""Live views lag by this much, and a SIGKILL loses this much. Any record that is not packed is written at once."""
CHECKPOINT_S = 600.0
MAX_TEXTS = 10_000
"""Error messages can all differ. Further ones are written in full each time."""


@dataclass(slots=True)
class _Totals:
    """What a checkpoint keeps of one series."""

    count: int = 0
    unknown: int = 0
    low: float = math.inf
    high: float = -math.inf
    last: float | None = None
    last_ms: int = 0

    def add(self, at_ms: int, value: float | None) -> None:
        self.count, self.last, self.last_ms = self.count + 1, value, at_ms
        if value is None:
            self.unknown += 1
        elif not self.low <= value <= self.high:
            self.low, self.high = min(self.low, value), max(self.high, value)

    def to_row(self) -> list[float | None]:
        bounds = (self.low, self.high) if self.count > self.unknown else (None, None)
        return [self.count, self.unknown, *bounds, self.last, self.last_ms / 1000]


@dataclass(slots=True)
class PackingJournal:
    """Passes one thread's records to `writer`, in order. Call `flush_if_due` several times a second.

    With `hold`, each five-minute window of a soak ends in a checkpoint with its summary.
    """

    writer: JournalWriter
    hold: SoakHold | None = None
    _summary: WindowSummary | None = field(default=None, init=False)
    _section_lines: int = field(default=0, init=False)
    _subjects: set[Hashable] = field(default_factory=set, init=False)
    _ids: dict[Hashable, int] = field(default_factory=dict, init=False)
    _definitions: list[object] = field(default_factory=list, init=False)
    _written_definitions: int = field(default=0, init=False)
    _rows: list[list[Any]] = field(default_factory=list, init=False)
    _base_ms: int = field(default=0, init=False)
    _scrape: list[Sample] = field(default_factory=list, init=False)
    _scrape_key: tuple[float, float, str] | None = field(default=None, init=False)
    _totals: dict[tuple[str, str], _Totals] = field(default_factory=dict, init=False)
    _last_acks_s: dict[str, float] = field(default_factory=dict, init=False)
    _last_row_ms: int = field(default=0, init=False)
    _steady_from_s: float = field(default=math.inf, init=False)
    _checkpoint_s: float = field(default=0.0, init=False)

    def get_write_lag_s(self, now_s: float) -> float:
        return self.writer.get_write_lag_s(now_s)

    def append(self, kind: str, t: float, data: Any) -> None:
        """Queue an event or an effect without blocking. Raises JournalError for a value that cannot be written."""
        if kind == RecordKind.SAMPLE_TAKEN:
            self._add_sample(t, data.sample)
            return
        self._end_scrape()
        if kind == RecordKind.PROBE_MEASURED:
            for window in data.windows:
                self._add_probe_window(t, window)
        elif kind == RecordKind.GUARD_ACKNOWLEDGED and data.command != "kill":
            self._add_acknowledgement(t, data.host, data.command, data.round_trip_s)
        elif kind in REPEATED_KINDS:
            self._add_recurring(kind, t, data)
        else:
            self._add_plain(kind, t, data)

    def flush_if_due(self, now_s: float) -> None:
        self._end_scrape()
        # Ticks come every half of FLUSH_S, so this is the last one in time.
        if now_s - self._base_ms / 1000 >= FLUSH_S / 2:
            self.flush()
        window_start_s = self.hold.find_window_start_s(now_s) if self.hold else None
        if window_start_s is None:
            self._summary = None
        is_new_window = window_start_s is not None and self._checkpoint_s < window_start_s <= now_s
        if is_new_window or now_s - self._checkpoint_s >= CHECKPOINT_S:
            self.flush()
            self._write_checkpoint(now_s)
            self._start_section(now_s)

    def flush(self) -> None:
        """Definitions in a line that the writer drops are repeated in the next one."""
        self._end_scrape()
        if not self._rows:
            return
        data: dict[str, object] = {}
        if new_definitions := self._definitions[self._written_definitions :]:
            data = {"first": self._written_definitions, "define": new_definitions}
        data["rows"], self._rows = self._rows, []
        self._section_lines += 1
        if self.writer.append_line(
            dump_line({"t": self._base_ms / 1000, "kind": RecordKind.PACKED_ROWS, "data": data})
        ):
            self._written_definitions = len(self._definitions)

    def _write_checkpoint(self, now_s: float) -> None:
        signals = [[*key, *totals.to_row()] for key, totals in self._totals.items()]
        data: dict[str, object] = {"signals": signals, "acks": self._last_acks_s}
        if self._summary is not None:
            data["summary"] = self._summary.build_data()
        line = dump_line({"t": _to_ms(now_s) / 1000, "kind": RecordKind.CHECKPOINT, "data": data})
        if self._summary is not None:
            line = add_summary_trailer(line, self._summary.step.index, self._section_lines)
        self.writer.append_line(line)

    def _start_section(self, now_s: float) -> None:
        """Forget the definitions, so that a reader can start here, and so that they do not pile up in memory."""
        self._ids, self._definitions = {}, []
        self._written_definitions = self._section_lines = 0
        self._checkpoint_s = now_s
        self._summary = self.hold.start_summary(now_s) if self.hold else None

    def _add_recurring(self, kind: str, t: float, data: object) -> None:
        """Summaries leave these rows out, so a record that says something new is not packed."""
        fields = wire.to_shallow_dict(data)
        subject = (kind, *map(fields.get, SUBJECT_KEYS))
        if t >= self._steady_from_s and subject in self._subjects:
            self._add_repeated(kind, t, fields)
        else:
            self._subjects.add(subject)
            self._add_plain(kind, t, data)

    def _add_plain(self, kind: str, t: float, data: Any) -> None:
        if kind in (RecordKind.START_LOAD, RecordKind.ADD_LOAD):
            self._steady_from_s = t + STEADY_AFTER_S
            self._subjects.clear()
            self._summary = None
        if kind == RecordKind.GUARD_ACKNOWLEDGED:
            self._last_acks_s[data.host] = round(t, 6)
        self.flush()
        self.writer.append(kind, t, data)
        if self.hold is not None:
            self.hold.apply_record(kind, t, data)

    def _add_sample(self, t: float, sample: Sample) -> None:
        """The samples of one scrape share a row."""
        if (key := (t, sample.at_s, sample.source)) != self._scrape_key:
            self._end_scrape()
            self._scrape_key = key
        self._scrape.append(sample)

    def _end_scrape(self) -> None:
        if self._scrape_key is None:
            return
        (t, taken_s, source), samples = self._scrape_key, self._scrape
        self._scrape_key, self._scrape = None, []
        signals, values = tuple([sample.signal for sample in samples]), [_shorten(s.value) for s in samples]
        # A threshold is rare and constant, so it is part of the layout and costs the rows nothing.
        thresholds = {sample.signal: sample.threshold for sample in samples if sample.threshold is not None}
        layout_key = (source, signals, *thresholds.items())
        if (layout := self._ids.get(layout_key)) is None:
            definition: dict[str, object] = {"kind": RecordKind.SAMPLE_TAKEN, "source": source, "signals": signals}
            if thresholds:
                definition["thresholds"] = thresholds
            layout = self._define(layout_key, definition)
            self._totals |= {(name, source): _Totals() for name in signals if (name, source) not in self._totals}
        row, at_ms = self._start_row(layout, t), self._last_row_ms
        row += (_to_ms(taken_s) - self._base_ms, *values)
        counts = _drop_trailing_nulls([sample.n for sample in samples])
        details = _drop_trailing_nulls([self._number_text(s.detail) if s.detail else None for s in samples])
        row += (counts, details) if details else (counts,) if counts else ()
        for signal, value in zip(signals, values, strict=True):
            self._totals[signal, source].add(at_ms, value)
        if self._summary is not None:
            self._summary.add_scrape(at_ms, source, signals, values)

    def _number_text(self, text: str) -> int | str:
        if text in self._ids:
            return self._ids[text]
        return self._define(text, text) if len(self._ids) < MAX_TEXTS else text

    def _add_probe_window(self, t: float, window: ProbeWindow) -> None:
        key = (RecordKind.PROBE_MEASURED, window.server, window.verb)
        if (layout := self._ids.get(key)) is None:
            layout = self._define(
                key, {"kind": RecordKind.PROBE_MEASURED, "server": window.server, "verb": window.verb.value}
            )
        row = self._start_row(layout, t)
        row += (round(at_s * 1000) - self._base_ms for at_s in (window.from_s, window.to_s))
        row += (window.timeouts, window.errors, *(number for pair in window.counts for number in pair))
        if window.skipped or window.first_error:
            row.append([window.skipped, self._number_text(window.first_error)])
        if self._summary is not None:
            self._summary.add_probe_window(window)

    def _add_acknowledgement(self, t: float, host: str, verb: str, round_trip_s: float) -> None:
        if (layout := self._ids.get((RecordKind.GUARD_ACKNOWLEDGED, host, verb))) is None:
            definition = {
                "kind": RecordKind.GUARD_ACKNOWLEDGED,
                "data": {"host": host, "verb": verb},
                "fields": ["round_trip_s"],
            }
            layout = self._define((RecordKind.GUARD_ACKNOWLEDGED, host, verb), definition)
        self._start_row(layout, t).append(round(round_trip_s, 4))
        self._last_acks_s[host] = self._last_row_ms / 1000

    def _add_repeated(self, kind: str, t: float, data: Mapping[str, object]) -> None:
        """The fields that are floats go into the row, and all others into the layout."""
        numbers = {key: value for key, value in data.items() if isinstance(value, float) and key != "at_s"}
        constants = {key: value for key, value in data.items() if not isinstance(value, float) and key != "at_s"}
        if (layout := self._ids.get(key := (kind, *constants.items()))) is None:
            layout = self._define(key, {"kind": kind, "data": encode_value(constants), "fields": list(numbers)})
        self._start_row(layout, t).extend(round(value, 3) for value in numbers.values())

    def _define(self, key: Hashable, definition: object) -> int:
        self._ids[key] = len(self._definitions)
        self._definitions.append(definition)
        return self._ids[key]

    def _start_row(self, layout: int, t: float) -> list[Any]:
        at_ms = self._last_row_ms = _to_ms(t)
        if not self._rows:
            self._base_ms = at_ms
        self._rows.append(row := [layout, at_ms - self._base_ms])
        return row


def _to_ms(at_s: float) -> int:
    """Round down, so that a sample never seems to follow the stop that it caused."""
    return math.floor(at_s * 1000 + 1e-6)


def _shorten(value: float | None) -> float | None:
    """Keep four significant digits below 1, and four decimals above."""
    if value is None:
        return None
    if not math.isfinite(value):
        raise JournalError(f"{value} cannot be journaled; use None for an unknown value")
    if value % 1 == 0:
        return int(value)
    return float(f"{value:.4g}") if abs(value) < 1 else round(value, 4)


def _drop_trailing_nulls(items: list[Any]) -> list[Any]:
    while items and items[-1] is None:
        items.pop()
    return items
