"""The probe's failed and slow requests while a run is in progress, in constant memory."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from stressor.base.common.request_results import MissPeriod
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective, Plan
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.misses import MissTracker, StreamKey, count_misses, get_request_type
from stressor.base.objective.render import SAME_TIME_S, describe_misses
from stressor.base.objective.windows import Span, is_caused_by_search
from stressor.engine.controller import effects as fx
from stressor.engine.controller.capacity.trial import find_capacity_ramp
from stressor.engine.controller.events import ProbeMeasured
from stressor.engine.journal.records import JournalRecord
from stressor.engine.journal.values import EMPTY_PLAN

MAX_PERIODS = 20
"""Of the periods that have ended, this many of the worst and of the latest are retained."""


@dataclass(slots=True)
class RequestTotals:
    """`unknown` requests were skipped by the probe, and are not among those `sent`.

    `failed` and `slow` leave out the misses that a capacity search caused on purpose. Those are `expected` once their
    period has ended, and `pending` while it could still become an outage.
    """

    sent: int = 0
    failed: int = 0
    slow: int = 0
    unknown: int = 0
    expected: int = 0
    pending: int = 0


def rank_period(period: MissPeriod) -> tuple[int, float, str, str]:
    """Return a key whose maximum is the worst period. A tie goes to the earliest, in whatever order they were read."""
    return period.missed, -period.from_unix_s, period.server, period.request_type


class LiveRequests:
    """Counts the requests of the whole run, idle time included. Periods are timed from the run's anchor."""

    def __init__(self) -> None:
        self._totals: dict[StreamKey, RequestTotals] = {}
        self._plan = EMPTY_PLAN
        self._search_spans: list[Span] = []
        self._tracker = MissTracker()
        self._ended: list[MissPeriod] = []
        self._objective = DEFAULT_OBJECTIVE
        self._lowest_missed_objective: Objective | None = None

    def apply_record(self, record: JournalRecord) -> None:
        match value := record.value:
            case ProbeMeasured(windows=windows):
                self.add_windows(windows, self._objective)
            case Plan(steps=steps):
                self._plan, self._objective = value, value.get_objective(steps[0].phase if steps else "")
            case _:
                self.apply_effect(value, self._plan, record.t)

    def apply_effect(self, effect: object, plan: Plan, at_s: float) -> None:
        """Follow the searches' load. A caller without a journal adds the windows itself."""
        match effect:
            case fx.StartLoad(step):
                self._objective = plan.get_objective(step.phase)
                if find_capacity_ramp(plan, step.phase) is not None:
                    self._search_spans.append((at_s, math.inf))
            case fx.EndStep() | fx.ProveClean() if self._search_spans:
                from_s, to_s = self._search_spans[-1]
                self._search_spans[-1] = (from_s, min(to_s, at_s))
            case fx.StopLoad():
                # The misses that lead up to a stop are no expected result.
                del self._search_spans[-1:]
            case _:
                pass

    def add_windows(self, windows: Sequence[ProbeWindow], objective: Objective) -> None:
        for window in windows:
            count = count_misses(window, objective)
            totals = self._totals.setdefault((window.server, get_request_type(window)), RequestTotals())
            totals.sent += count.sent
            totals.failed += count.failed
            totals.slow += count.slow
            totals.unknown += window.skipped
            # Phases may have different limits. Only the lowest is one that every slow request has missed.
            lowest = self._lowest_missed_objective
            if count.slow and (lowest is None or objective.within_s < lowest.within_s):
                self._lowest_missed_objective = objective
        self._tracker.add_windows(windows, objective)
        closed = []
        for period in self._tracker.take_closed_periods():
            if is_caused_by_search(period, self._search_spans):
                totals = self._totals[period.server, period.request_type]
                totals.failed -= period.failed
                totals.slow -= period.slow
                totals.expected += period.missed
            else:
                closed.append(period)
        if closed:
            ended = [*self._ended, *closed]
            worst = sorted(ended[:-MAX_PERIODS], key=rank_period)[-MAX_PERIODS:]
            self._ended = [*worst, *ended[-MAX_PERIODS:]]

    @property
    def totals(self) -> dict[StreamKey, RequestTotals]:
        if not self._search_spans:
            return self._totals
        by_stream = {key: replace(totals) for key, totals in self._totals.items()}
        for period in self._tracker.periods:
            if is_caused_by_search(period, self._search_spans):
                totals = by_stream[period.server, period.request_type]
                totals.failed -= period.failed
                totals.slow -= period.slow
                totals.pending += period.missed
        return by_stream

    @property
    def missed(self) -> int:
        return sum(totals.failed + totals.slow for totals in self.totals.values())

    @property
    def periods(self) -> list[MissPeriod]:
        """The periods that no search caused on purpose."""
        current = [period for period in self._tracker.periods if not is_caused_by_search(period, self._search_spans)]
        return [*self._ended, *current]

    def describe_totals(self) -> str:
        """Return "" without the probe."""
        if not self.totals:
            return ""
        streams = self.totals.values()
        sent = sum(totals.sent for totals in streams)
        failed = sum(totals.failed for totals in streams)
        unknown = sum(totals.unknown for totals in streams)
        text = f"{failed:,} failed and {self.missed - failed:,} slow of {sent:,} API requests"
        if expected := sum(totals.expected + totals.pending for totals in streams):
            text += f", besides {expected:,} that a search caused"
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
        worst = max(periods, key=rank_period)
        simultaneous = []
        for period in periods:
            distance_s = max(abs(period.from_unix_s - worst.from_unix_s), abs(period.to_unix_s - worst.to_unix_s))
            if distance_s <= SAME_TIME_S and period.request_type is worst.request_type:
                from_unix_s, to_unix_s = anchor_unix_s + period.from_unix_s, anchor_unix_s + period.to_unix_s
                simultaneous.append(replace(period, from_unix_s=from_unix_s, to_unix_s=to_unix_s))
        return describe_misses(simultaneous, self._lowest_missed_objective or DEFAULT_OBJECTIVE, 1)[0]
