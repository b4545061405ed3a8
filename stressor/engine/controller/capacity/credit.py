"""Credit: how a search tells a rare stall from a cluster that misses its objective.

Each second earns an API server one second. A miss costs the time in which the objective allows one, so credit grows
only while the objective is met. A goal is met when the servers reach it on average, and each reaches half of it.
This is a sequential test in the manner of Wald (Annals of Mathematical Statistics 16, 1945).

All lengths derive from the phase's `hold`. The figures in the comments are for the built-in 120 s.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Mapping
from statistics import fmean

from stressor.base.common.search_results import SearchTrial, TrialPurpose
from stressor.base.model.plans import Step

type Credit = Mapping[str, float]
"""Seconds, by API server."""

SERVER_SHARE = 0.5
"""Of a goal. One server has fewer requests than all together, so its credit varies more."""
RUN_HOLDS = 3.5
"""A run needs 420 s. Less cannot tell one stall a minute from one in five minutes."""
LONE_HOLDS, WARY_HOLDS = 2.5, 2
"""A level needs one hold. In a search that runs alone it needs 300 s, which the run would have to wait for anyway.
After a level has missed, it needs 240 s, because the load may be what causes the stalls."""
MAX_COST_HOLDS = 4
"""A level fails when its misses have cost 480 s."""
MAX_WATCH_HOLDS = 10
"""A run watches the idle cluster for 20 minutes at most, in all."""
MAX_DEBT_MISSES = 20
"""A cluster fails with this many misses more than its objective allows. That is about three stalls."""
_SHORTEST_SHARES = {TrialPurpose.RISE: 1 / 12, TrialPurpose.CONFIRM: 1 / 4}
_WATCH_SHARE, _MIN_TRIAL_S = 1 / 6, 8.0


def compute_shortest_s(purpose: TrialPurpose, hold_s: float) -> float:
    """Return 10 s for a rise, 30 s for the rest of a hold, and 20 s for a watch. The load tools take whole seconds."""
    return min(hold_s, max(_MIN_TRIAL_S, float(round(_SHORTEST_SHARES.get(purpose, _WATCH_SHARE) * hold_s))))


def add_credits(parts: Iterable[Credit | None]) -> Credit:
    total = defaultdict[str, float](float)
    for credit in parts:
        for server, seconds in (credit or {}).items():
            total[server] += seconds
    return dict(total)


def sum_load_credit(trials: Iterable[SearchTrial], level: int) -> Credit:
    """Return what a search adds to its run's credit. Misses above `level` are the load's, and not the cluster's."""
    return add_credits(trial.credit for trial in trials if 0 <= trial.level <= level and not trial.is_pace_suspected)


def compute_need_s(credit: Credit, goal_s: float) -> float:
    """Return the seconds without a miss that the goal still needs. It is met at zero."""
    seconds = list(credit.values()) or [0.0]
    return round(max(goal_s - fmean(seconds), SERVER_SHARE * goal_s - min(seconds)), 3)


def compute_debt_s(credit: Credit) -> float:
    seconds = list(credit.values()) or [0.0]
    return -min(fmean(seconds), SERVER_SHARE * min(seconds))


def compute_watch_limit_s(steps: Iterable[Step], searches: Container[str]) -> float:
    """Return how long all watches of a run may last, beyond the shortest length of each."""
    return MAX_WATCH_HOLDS * max((step.hold_s for step in steps if step.phase in searches), default=0.0)
