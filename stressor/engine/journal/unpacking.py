"""Turn the rows and summaries that `journal.packing` wrote back into records."""

import math
from array import array
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any, NamedTuple

from stressor.engine.journal.records import JournalRecord, RecordKind, is_event

DAMAGE_ERRORS = (ArithmeticError, LookupError, TypeError, ValueError)
"""What a packed line of the wrong shape raises."""
FIRST_VALUE = 3
"""The position of the first value in a row of samples."""
_SUMMARY_WINDOW_KEYS = ("server", "verb", "from_s", "to_s", "timeouts", "errors", "skipped", "first_error")
_MAX_GROUP_SAMPLES = 100_000
"""Far more than five minutes can have. A larger number is damage, and would exhaust memory."""

Row = list[Any]


class SampleGroup(NamedTuple):
    """Adjacent samples of a series, with their median and extremes. These are NaN for samples without a value."""

    from_s: float
    to_s: float
    samples: int
    value: float
    low: float
    high: float


class GroupColumns(NamedTuple):
    """The groups of a series, with a column for each field."""

    from_s: list[float]
    lengths_s: list[float]
    samples: Sequence[int]
    values: array[float]
    lows: array[float]
    highs: array[float]


@dataclass(slots=True)
class RowDecoder:
    """Holds the definitions of the packed lines read so far. Its methods raise DAMAGE_ERRORS."""

    definitions: dict[int, Any] = field(default_factory=dict)

    def read_rows(self, line: JournalRecord) -> list[Row]:
        """Store the line's definitions and return its rows."""
        data: Mapping[str, Any] = line.data
        if "define" in data:
            self.definitions.update(enumerate(data["define"], data["first"]))
        rows: list[Row] = data.get("rows", [])
        return rows

    def unpack_line(self, line: JournalRecord, kinds: Container[str] | None = None) -> list[JournalRecord]:
        """Return the line's records, or only those of `kinds`."""
        base_ms = round(line.t * 1000)
        rows = (row for row in self.read_rows(line) if kinds is None or self.definitions[row[0]]["kind"] in kinds)
        return [record for row in rows for record in self.unpack_row(row, base_ms)]

    def unpack_row(self, row: Row, base_ms: int) -> Iterator[JournalRecord]:
        layout, t = self.definitions[row[0]], (base_ms + row[1]) / 1000
        kind = str(layout["kind"])
        if kind == RecordKind.SAMPLE_TAKEN:
            for sample in self._unpack_samples(layout, row, base_ms):
                yield JournalRecord(t, kind, {"at_s": t, "sample": sample})
        elif kind == RecordKind.PROBE_MEASURED:
            yield JournalRecord(t, kind, {"at_s": t, "windows": [self._unpack_window(layout, row, base_ms)]})
        else:
            arrival = {"at_s": t} if is_event(kind) else {}
            numbers = dict(zip(layout["fields"], row[2:], strict=True))
            yield JournalRecord(t, kind, {**arrival, **layout["data"], **numbers})

    def _unpack_samples(self, layout: Mapping[str, Any], row: Row, base_ms: int) -> Iterator[dict[str, object]]:
        end, at_s = FIRST_VALUE + len(layout["signals"]), (base_ms + row[2]) / 1000
        counts, details = (*row[end:], (), ())[:2]
        values = zip(layout["signals"], row[FIRST_VALUE:end], strict=True)
        thresholds = layout.get("thresholds", ())
        for (signal, value), count, detail in zip_longest(values, counts, details):
            sample = {
                "at_s": at_s,
                "signal": signal,
                "source": layout["source"],
                "value": None if value is None else float(value),
                "n": count,
                "detail": self._get_text(detail),
            }
            if signal in thresholds:
                sample["threshold"] = thresholds[signal]
            yield sample

    def _unpack_window(self, layout: Mapping[str, Any], row: Row, base_ms: int) -> dict[str, object]:
        _, _, from_ms, to_ms, timeouts, errors, *numbers = row
        skipped, error = 0, None
        if numbers and isinstance(numbers[-1], list):
            skipped, error = numbers.pop()
        window = {
            "server": layout["server"],
            "verb": layout["verb"],
            "from_s": (base_ms + from_ms) / 1000,
            "to_s": (base_ms + to_ms) / 1000,
            "counts": [list(pair) for pair in zip(numbers[::2], numbers[1::2], strict=True)],
            "timeouts": timeouts,
            "errors": errors,
        }
        if skipped:
            window["skipped"] = skipped
        if first_error := self._get_text(error):
            window["first_error"] = first_error
        return window

    def _get_text(self, text_or_number: object) -> object:
        if isinstance(text_or_number, int):
            return self.definitions[text_or_number]
        return text_or_number or ""


def unpack_groups(rows: Sequence[Row]) -> GroupColumns:
    """Unpack one series of a summary, by columns: a day has a million rows. Raises DAMAGE_ERRORS."""
    if len(set(map(len, rows))) > 1:
        # A group without extremes has only its value.
        rows = [row if len(row) > 4 else [*row, row[3], row[3]] for row in rows]
    from_ms, lengths_ms, samples, *numbers = zip(*rows, strict=True) if rows else ((),) * 4
    if rows and not 0 < min(samples) <= max(samples) <= _MAX_GROUP_SAMPLES:
        raise ValueError("invalid number of samples")
    values, *extremes = map(_to_floats, numbers)
    lows, highs = extremes or (values, values)
    return GroupColumns(_to_seconds(from_ms), _to_seconds(lengths_ms), samples, values, lows, highs)


def _to_floats(column: Sequence[Any]) -> array[float]:
    try:
        return array("d", column)
    except TypeError:
        return array("d", [math.nan if value is None else value for value in column])


def _to_seconds(times_ms: Sequence[int]) -> list[float]:
    return [time_ms / 1000 for time_ms in times_ms]


def unpack_summary(checkpoint: JournalRecord, kinds: Container[str]) -> list[JournalRecord]:
    """Return those of a summary's samples and probe windows that are of `kinds`. Raises DAMAGE_ERRORS.

    A group becomes one sample at its start. A window's `counts` can be iterated once: a day has a million pairs.
    """
    summary: Any = checkpoint.data["summary"]
    records = []
    if RecordKind.SAMPLE_TAKEN in kinds:
        for signal, source, _, rows in summary["series"]:
            groups = unpack_groups(rows)
            for at_s, value in zip(groups.from_s, groups.values, strict=True):
                sample = {
                    "at_s": at_s,
                    "signal": signal,
                    "source": source,
                    "value": None if math.isnan(value) else value,
                }
                records.append(JournalRecord(at_s, RecordKind.SAMPLE_TAKEN, {"sample": sample}))
    if RecordKind.PROBE_MEASURED in kinds:
        windows = []
        for *fields, numbers in summary["probe"]:
            window = dict(zip(_SUMMARY_WINDOW_KEYS, fields, strict=True))
            window["counts"] = zip(numbers[::2], numbers[1::2], strict=True)
            windows.append(window)
        records.append(JournalRecord(checkpoint.t, RecordKind.PROBE_MEASURED, {"windows": windows}))
    return records
