"""Progress lines about failed and slow requests: the first at once, then fewer and fewer while they continue."""

import math
from collections.abc import Callable

from stressor.base.objective.misses import select_outages
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState
from stressor.measure.report.live.requests import LiveRequests

MIN_INTERVAL_S, MAX_INTERVAL_S = 15.0, 600.0
OUTAGE_INTERVAL_S = 60.0
"""A new outage waits at most this long behind a line about lesser misses."""


class MissReporter:
    """An observer of the controller that fills `requests`. `print_line` must not block."""

    def __init__(self, requests: LiveRequests, anchor_unix_s: float, print_line: Callable[[str], None]) -> None:
        self._requests, self._anchor_unix_s, self._print_line = requests, anchor_unix_s, print_line
        self._interval_s = MIN_INTERVAL_S
        self._printed_s = -math.inf
        self._printed_count = 0
        self._printed_outage_s = -math.inf
        self._unprinted_from_s = math.inf

    def observe_event(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        for effect in effects:
            self._requests.apply_effect(effect, state.plan, event.at_s)
        is_due = any(isinstance(effect, fx.Finish) for effect in effects)
        if isinstance(event, ev.ProbeMeasured) and event.windows:
            self._requests.add_windows(event.windows, state.plan.get_objective(state.step.phase))
            self._unprinted_from_s = min(self._unprinted_from_s, *(window.from_s for window in event.windows))
            is_due = is_due or self._is_line_due(event.at_s)
        if is_due and self._requests.missed > self._printed_count:
            self._print_misses(event.at_s)

    def _find_last_outage_s(self) -> float:
        return max((period.from_unix_s for period in select_outages(self._requests.periods)), default=-math.inf)

    def _is_line_due(self, at_s: float) -> bool:
        waited_s = at_s - self._printed_s
        if waited_s >= self._interval_s:
            return True
        return waited_s >= OUTAGE_INTERVAL_S and self._find_last_outage_s() > self._printed_outage_s

    def _print_misses(self, at_s: float) -> None:
        period = self._requests.describe_worst_period(self._anchor_unix_s, self._unprinted_from_s)
        self._print_line(f"{period} (so far {self._requests.describe_totals()})".lstrip())
        was_quiet = at_s - self._printed_s > 2 * MAX_INTERVAL_S
        self._interval_s = MIN_INTERVAL_S if was_quiet else min(2 * self._interval_s, MAX_INTERVAL_S)
        self._printed_s, self._printed_count = at_s, self._requests.missed
        self._printed_outage_s = self._find_last_outage_s()
        self._unprinted_from_s = math.inf
