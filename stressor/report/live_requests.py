"""The probe's failed and slow requests while a run is in progress, in constant memory."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from operator import attrgetter

from stressor.common.request_results import MissPeriod
from stressor.journal.records import JournalRecord
from stressor.model import DEFAULT_OBJECTIVE, Objective, ProbeWindow
from stressor.objective.misses import MissTracker, StreamKey, count_misses, get_request_type
from stressor.objective.render import SAME_TIME_S, describe_misses
from stressor.report import records
from stressor.report.probe_windows import parse_probe_record

MAX_PERIODS = 20
"""Of the periods that have ended, this many of the worst and of the latest are retained."""


@dataclass(slots=True)
class RequestTotals:
    """`unknown` requests were skipped by the probe, and are not among those `sent`."""

    sent: int = 0
    failed: int = 0
    slow: int = 0
    unknown: int = 0


class LiveRequests:
    """Counts the requests of the whole run, idle time included. Periods are timed from the run's anchor."""

    def __init__(self) -> None:
        self.totals: dict[StreamKey, RequestTotals] = {}
        self.missed = 0
        self._tracker = MissTracker()
        self._ended: list[MissPeriod] = []
        self._objective = DEFAULT_OBJECTIVE
        self._objectives: dict[str, Objective] = {}
        self._lowest_missed_objective: Objective | None = None

    def apply_record(self, record: JournalRecord) -> None:
        if record.kind == "event.ProbeMeasured":
            self.add_windows(parse_probe_record(record), self._objective)
        elif record.kind == "note.Plan":
            self._objectives = records.parse_objectives(record.data)
            if steps := records.get_mappings(record.data, "steps"):
                self._select_objective(records.get_text(steps[0], "phase"))
        elif record.kind == "effect.StartLoad":
            self._select_objective(records.get_text(records.get_mapping(record.data, "step"), "phase"))

    def _select_objective(self, phase: str) -> None:
        self._objective = self._objectives.get(phase, DEFAULT_OBJECTIVE)

    def add_windows(self, windows: Sequence[ProbeWindow], objective: Objective) -> None:
        for window in windows:
            count = count_misses(window, objective)
            totals = self.totals.setdefault((window.server, get_request_type(window)), RequestTotals())
            totals.sent += count.sent
            totals.failed += count.failed
            totals.slow += count.slow
            totals.unknown += window.skipped
            self.missed += count.missed
            # Phases may have different limits. Only the lowest is one that every slow request has missed.
            lowest = self._lowest_missed_objective
            if count.slow and (lowest is None or objective.within_s < lowest.within_s):
                self._lowest_missed_objective = objective
        self._tracker.add_windows(windows, objective)
        if closed := self._tracker.take_closed_periods():
            ended = [*self._ended, *closed]
            worst = sorted(ended[:-MAX_PERIODS], key=attrgetter("missed"))[-MAX_PERIODS:]
            self._ended = [*worst, *ended[-MAX_PERIODS:]]

    @property
    def periods(self) -> list[MissPeriod]:
        return [*self._ended, *self._tracker.periods]

    def describe_totals(self) -> str:
        """Return "" without the probe."""
        if not self.totals:
            return ""
        streams = self.totals.values()
        sent = sum(totals.sent for totals in streams)
        failed = sum(totals.failed for totals in streams)
        unknown = sum(totals.unknown for totals in streams)
        text = f"{failed:,} failed and {self.missed - failed:,} slow of {sent:,} API requests"
        return f"{text}, {unknown:,} more unknown" if unknown else text

    def describe_missed_requests(self, anchor_unix_s: float) -> tuple[str, ...]:
        """Return the totals and the worst period, for a run that ends without a report; nothing without a miss."""
        if not self.missed:
            return ()
        return self.describe_totals(), f"worst: {self.describe_worst_period(anchor_unix_s)}"

    def describe_worst_period(self, anchor_unix_s: float, since_s: float = 0.0) -> str:
        """Describe the worst period with a miss after `since_s`, on all servers that share it; "" if there is none."""
        periods = [period for period in self.periods if period.to_unix_s > since_s]
        if not periods:
            return ""
        worst = max(periods, key=attrgetter("missed"))
        simultaneous = []
        for period in periods:
            distance_s = max(abs(period.from_unix_s - worst.from_unix_s), abs(period.to_unix_s - worst.to_unix_s))
            if distance_s <= SAME_TIME_S and period.request_type is worst.request_type:
                from_unix_s, to_unix_s = anchor_unix_s + period.from_unix_s, anchor_unix_s + period.to_unix_s
                simultaneous.append(replace(period, from_unix_s=from_unix_s, to_unix_s=to_unix_s))
        return describe_misses(simultaneous, self._lowest_missed_objective or DEFAULT_OBJECTIVE, 1)[0]
