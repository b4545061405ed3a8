"""Reduce a journal, in one pass, to what a report needs: its infrequent records, and its samples as columns."""

import math
import sys
from array import array
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Any, NamedTuple

from stressor.engine.journal.readings import Readings
from stressor.engine.journal.records import REPEATED_KINDS, SUBJECT_KEYS, JournalRecord, RecordKind, is_note
from stressor.engine.journal.unpacking import FIRST_VALUE, Row, RowDecoder, unpack_groups

SeriesKey = tuple[str, str]
"""A signal and its source."""

_BATCH_ROWS = 20_000
"""Rows are turned into columns this many at a time, which is ten times faster than one by one."""


class SignalTotals(NamedTuple):
    """A summary of one series. `unknown` counts samples without a value."""

    signal: str
    source: str
    samples: int
    unknown: int
    low: float | None
    high: float | None
    last: float | None
    last_s: float


@dataclass(slots=True)
class JournalDigest:
    """A journal without its repetitions.

    `records` leaves out samples and probe histograms, all but each guard's first and last routine acknowledgement, and
    REPEATED_KINDS that add nothing to the one before. `arrived_s`: when each series last had a sample before the load
    was stopped. `end_s`: the time of the last event or effect. `last_s`: that of the last record, which may be a
    later note.
    """

    records: list[JournalRecord] = field(default_factory=list)
    series: dict[SeriesKey, Readings] = field(default_factory=lambda: defaultdict(Readings))
    arrived_s: dict[SeriesKey, float] = field(default_factory=dict)
    end_s: float = 0.0
    last_s: float | None = None
    may_have_probe_data: bool = False

    def sum_series(self, earlier: Iterable[SignalTotals] = ()) -> list[SignalTotals]:
        """Summarise each series, together with the samples that `earlier` covers."""
        totals = {entry[:2]: entry for entry in earlier}
        for key, readings in self.series.items():
            old = totals.get(key, SignalTotals(*key, 0, 0, None, None, None, 0.0))
            bounds = [value for value in (old.low, old.high, *readings.list_extremes()) if value is not None]
            counts = old.samples + len(readings), old.unknown + readings.count_unknown()
            low, high = min(bounds, default=None), max(bounds, default=None)
            totals[key] = SignalTotals(*key, *counts, low, high, readings.last, readings.at_s[-1])
        return list(totals.values())


@dataclass(slots=True)
class DigestBuilder:
    """Takes a journal's lines in order. All methods but `add_record` raise DAMAGE_ERRORS."""

    decoder: RowDecoder = field(default_factory=RowDecoder)
    _digest: JournalDigest = field(default_factory=JournalDigest)
    _last_acks: dict[str, JournalRecord] = field(default_factory=dict)
    _repeats: set[str] = field(default_factory=set)
    _repeated_layouts: set[int] = field(default_factory=set)
    _rows: dict[int, list[Row]] = field(default_factory=dict)
    _row_count: int = 0

    def add_record(self, record: JournalRecord) -> None:
        kind, digest = record.kind, self._digest
        digest.last_s = record.t
        if self._row_count and (kind in (RecordKind.SAMPLE_TAKEN, RecordKind.GUARD_ACKNOWLEDGED, RecordKind.STOP_LOAD)):
            self._convert_rows()
        if kind == RecordKind.SAMPLE_TAKEN:
            self._add_sample(record)
        elif kind == RecordKind.GUARD_ACKNOWLEDGED:
            self._add_acknowledgement(record)
        elif kind == RecordKind.PROBE_MEASURED:
            digest.may_have_probe_data = True
        elif kind in REPEATED_KINDS:
            self._add_repeated(record)
        else:
            digest.records.append(record)
            if is_note(kind):
                return
            self._repeats.clear()
            self._repeated_layouts.clear()
            if kind == RecordKind.STOP_LOAD:
                digest.arrived_s = {key: readings.at_s[-1] for key, readings in digest.series.items()}
        digest.end_s = record.t

    def add_rows(self, line: JournalRecord) -> None:
        if line.data.get("first") == 0:
            # The numbering starts again, so the waiting rows must be read by the old one.
            self._convert_rows()
            self._repeated_layouts.clear()
        rows, base_ms, pending = self.decoder.read_rows(line), round(line.t * 1000), self._rows
        for row in rows:
            row[1] += base_ms
            if row[0] in pending:
                pending[row[0]].append(row)
            elif row[0] not in self._repeated_layouts:
                self._add_row_of_new_layout(row)
        if rows:
            self._digest.end_s = self._digest.last_s = rows[-1][1] / 1000
        self._row_count += len(rows)
        if self._row_count >= _BATCH_ROWS:
            self._convert_rows()

    def add_summary(self, checkpoint: JournalRecord) -> None:
        """Add a checkpoint's summary in place of the rows that it covers."""
        self._convert_rows()
        summary: Any = checkpoint.data["summary"]
        for signal, source, last, rows in summary["series"]:
            readings = self._digest.series[_to_text(signal), _to_text(source)]
            readings.add_groups(unpack_groups(rows), None if last is None else float(last))
        # The probe's half of the summary is not parsed here, so it must be looked at later.
        self._digest.may_have_probe_data = True
        self.add_last_acknowledgements(checkpoint)

    def add_last_acknowledgements(self, checkpoint: JournalRecord) -> None:
        acks: Any = checkpoint.data["acks"]
        for host, at_s in sorted(dict(acks).items(), key=itemgetter(1)):
            self.add_record(JournalRecord(float(at_s), RecordKind.GUARD_ACKNOWLEDGED, {"host": host}))

    def finish(self) -> JournalDigest:
        self._convert_rows()
        self._digest.records += self._last_acks.values()
        self._digest.series = dict(self._digest.series)
        return self._digest

    def _add_sample(self, record: JournalRecord) -> None:
        sample = record.data.get("sample")
        readings = self._digest.series[record.series]
        readings.times_s.append(record.t)
        readings.values.append(_to_value(sample.get("value") if isinstance(sample, dict) else None))

    def _add_acknowledgement(self, record: JournalRecord) -> None:
        host = _to_text(record.data.get("host"))
        if host not in self._last_acks or record.data.get("verb") == "kill":
            self._digest.records.append(record)
        self._last_acks[host] = record

    def _add_repeated(self, record: JournalRecord) -> None:
        subject = repr((record.kind, *map(record.data.get, SUBJECT_KEYS)))
        if subject not in self._repeats:
            self._repeats.add(subject)
            self._digest.records.append(record)

    def _add_row_of_new_layout(self, row: Row) -> None:
        kind = self.decoder.definitions[row[0]]["kind"]
        if kind in (RecordKind.SAMPLE_TAKEN, RecordKind.GUARD_ACKNOWLEDGED):
            self._rows[row[0]] = [row]
            return
        self._digest.may_have_probe_data |= kind == RecordKind.PROBE_MEASURED
        for record in () if kind == RecordKind.PROBE_MEASURED else self.decoder.unpack_row(row, 0):
            self._add_repeated(record)
        self._repeated_layouts.add(row[0])

    def _convert_rows(self) -> None:
        columns = defaultdict[SeriesKey, list[tuple[Sequence[float], Sequence[object]]]](list)
        acks: list[Row] = []
        for number, rows in self._rows.items():
            layout: Mapping[str, Any] = self.decoder.definitions[number]
            if layout["kind"] == RecordKind.GUARD_ACKNOWLEDGED:
                acks.append(rows[-1])
                continue
            _, times_ms, *others = zip(*rows, strict=False)
            times_s, signals = array("d", [at_ms / 1000 for at_ms in times_ms]), layout["signals"]
            for signal, values in zip(signals, others[FIRST_VALUE - 2 :][: len(signals)], strict=True):
                columns[_to_text(signal), _to_text(layout["source"])].append((times_s, values))
        self._rows, self._row_count = {}, 0
        for key, parts in columns.items():
            _extend_readings(self._digest.series[key], parts)
        for row in sorted(acks, key=itemgetter(1)):
            self._add_acknowledgement(next(self.decoder.unpack_row(row, 0)))


def digest_records(records: Iterable[JournalRecord]) -> JournalDigest:
    builder = DigestBuilder()
    for record in records:
        builder.add_record(record)
    return builder.finish()


def _extend_readings(readings: Readings, parts: Sequence[tuple[Sequence[float], Sequence[Any]]]) -> None:
    """A series is in several layouts if its scrapes did not always have the same signals."""
    times_s, values = parts[0]
    if len(parts) > 1:
        pairs = sorted((pair for part in parts for pair in zip(*part, strict=True)), key=itemgetter(0))
        times_s, values = zip(*pairs, strict=True)
    readings.times_s.extend(times_s)
    is_plain = None not in values and math.isfinite(sum(values))
    readings.values.extend(array("d", values if is_plain else map(_to_value, values)))


def _to_text(value: object) -> str:
    return value if isinstance(value, str) else ""


def _to_value(value: object) -> float:
    """Return NaN for anything but a finite number."""
    is_number = isinstance(value, (int, float)) and not isinstance(value, bool) and abs(value) <= sys.float_info.max
    return value if is_number else math.nan  # type: ignore[return-value]
