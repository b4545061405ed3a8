"""Detect an outage during a step, by the same rule as `workloads.base.requests.describe_outage`."""

from collections.abc import Sequence
from dataclasses import dataclass

from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.misses import OUTAGE_S, count_misses, find_miss_periods, select_outages

_HISTORY_S = 3 * OUTAGE_S
"""Enough to see any outage, even if the probe skipped most requests during it."""


@dataclass(frozen=True, slots=True)
class OutageLog:
    """The probe's latest windows, if they include a miss. `outage` describes the step's first outage, or is empty."""

    windows: tuple[ProbeWindow, ...] = ()
    outage: str = ""

    def begin_step(self, at_s: float) -> OutageLog:
        """An outage that began just before a step counts for it, if it reaches into the step."""
        from_s = at_s - (OUTAGE_S - 1)
        return OutageLog(tuple(window for window in self.windows if window.from_s >= from_s))

    def add_windows(self, added: Sequence[ProbeWindow], objective: Objective) -> OutageLog:
        if not added:
            return self
        from_s = added[0].from_s - _HISTORY_S
        windows = tuple(window for window in (*self.windows, *added) if window.from_s >= from_s)
        if not any(count_misses(window, objective).missed for window in windows):
            return OutageLog((), self.outage)
        return OutageLog(windows, self.outage or _describe_outage(windows, objective))


def _describe_outage(windows: Sequence[ProbeWindow], objective: Objective) -> str:
    outages = select_outages(find_miss_periods(windows, objective))
    if not outages:
        return ""
    return f"all {outages[0].request_type} to {outages[0].server} failed or were too slow for at least {OUTAGE_S:g} s"
