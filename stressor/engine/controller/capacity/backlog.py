"""Bound the requests that an API search has in flight.

Without a bound, an overload queues requests until /readyz times out and fires its gate. With one, the server answers
as fast as it can, and the generator sends less than its level. That throughput is what the search looks for.
"""

import math
from collections.abc import Sequence

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial
from stressor.base.model.plans import Objective, Step

MAX_IN_FLIGHT = "max_in_flight"
"""The parameter that the controller adds to a step. A phase file cannot set it."""
MIN_BACKLOG_S, MAX_BACKLOG_S = 0.2, 2
"""The requests of so many seconds may be in flight. The plan shows the most."""
IDLE_MEDIANS = 5
"""Under load, a write also waits for the fsyncs before its own and for the backend's commits. On a slow disk that takes
about four idle medians, so a shorter bound would be the answer."""
MAX_OBJECTIVE_SHARE = 0.4
"""Of the objective's time. A full backlog then stays below the safety margin for slow requests."""
MIN_BUSY_SHARE = 0.6
"""Of the bound. With so many requests in flight on average, the generator was waiting for the server."""


def compute_max_in_flight(rate_per_s: float, trials: Sequence[SearchTrial], objective: Objective) -> int:
    """Return the bound for the trial that follows `trials`."""
    idle_median_s, highest_per_s = 0.0, rate_per_s
    for trial in trials:
        if trial.is_good and trial.level == IDLE_LEVEL:
            idle_median_s = trial.p50_s or 0.0
        elif trial.is_good:
            # A confirmation keeps the bound with which its throughput was measured.
            highest_per_s = max(highest_per_s, trial.value)
    wanted_s = max(MIN_BACKLOG_S, IDLE_MEDIANS * idle_median_s)
    longest_s = min(MAX_OBJECTIVE_SHARE * objective.within_s, MAX_BACKLOG_S)
    return math.ceil(round(min(highest_per_s * wanted_s, rate_per_s * longest_s), 6))


def get_max_in_flight(step: Step) -> float:
    """Return the bound that the generator obeyed. The phase's own `connections` replaces the controller's."""
    return float(step.params.get("connections", step.params[MAX_IN_FLIGHT]))


def is_backlog_full(served_per_s: float, mean_latency_s: float, max_in_flight: float) -> bool:
    """By Little's law, the rate times the mean latency is the mean number of requests in flight."""
    return served_per_s * mean_latency_s >= MIN_BUSY_SHARE * max_in_flight
