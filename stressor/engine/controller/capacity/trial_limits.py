"""How long each trial of a capacity search lasts, and how many misses it may have.

All lengths derive from the phase's `hold`, which is that of a confirmation. The figures in the comments are for the
built-in 120 s, the default objective and 5.5 writes a second.
"""

import math

from stressor.base.common.search_results import TrialPurpose
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective

STEERING_PURPOSES = frozenset({TrialPurpose.RISE, TrialPurpose.BISECT, TrialPurpose.RECHECK})
"""These short trials choose a level or measure a throughput. No answer rests on them."""
CONFIRMING_PURPOSES = frozenset({TrialPurpose.CONFIRM, TrialPurpose.OUTLAST_STALLS})
TRIES = 2
"""One burst of errors can fail any trial, so a rise or the idle cluster is bad only if it fails twice."""
TYPICAL_SEARCH_HOLDS = 6
"""A search sends about as much as this many holds at its ceiling: one for the rises and the recheck, and up to five
confirmations."""
FALSE_CONFIRMATION_RATE = 0.05
"""At most this share of confirmations pass a level that misses exactly as often as the objective allows."""
_STEERING_SHARE, _MIN_STEERING_S = 1 / 12, 8.0
_CHECK_SHARE = 1 / 2


def compute_trial_s(purpose: TrialPurpose, hold_s: float) -> float:
    """Return 10 s to steer, 60 s to check the idle cluster, 30 s to check it again, and 120 s to confirm."""
    if purpose in CONFIRMING_PURPOSES:
        return hold_s
    share = _STEERING_SHARE if purpose in STEERING_PURPOSES else _CHECK_SHARE
    if purpose is TrialPurpose.IDLE_AFTER:
        # The confirmation has just shown the objective. This looks only for harm that outlasts the load.
        share /= 2
    # Whole seconds, because the load tools round their run time.
    return min(hold_s, max(_MIN_STEERING_S, float(round(share * hold_s))))


def compute_long_idle_check_s(hold_s: float) -> float:
    """Return 90 s: what a first try after a search leaves of the time that the run's deadline has for a check (I2)."""
    return TRIES * compute_trial_s(TrialPurpose.IDLE_BEFORE, hold_s) - compute_trial_s(TrialPurpose.IDLE_AFTER, hold_s)


def count_allowed_misses(purpose: TrialPurpose, requests: float, objective: Objective) -> int:
    """Return the misses that are allowed among `requests`: 0 to steer, 3 for the idle cluster and 2 to confirm."""
    miss_rate = 1 - objective.share
    if purpose is TrialPurpose.CONFIRM:
        return _count_confirmable_misses(round(requests), miss_rate)
    return math.floor(round(miss_rate * requests, 6))


def get_provable_share(objective: Objective) -> float:
    """No number of requests shows 100%, so that is held to the default's share."""
    return objective.share if objective.share < 1 else DEFAULT_OBJECTIVE.share


def count_needed_requests(share: float) -> int:
    """A share of 99% needs 299 requests without a miss. With fewer, a worse level passes too often."""
    return math.ceil(math.log(FALSE_CONFIRMATION_RATE, share))


def _count_confirmable_misses(requests: int, miss_rate: float) -> int:
    """Sum the binomial distribution. With too few requests for the rate, no miss is allowed."""
    if miss_rate <= 0:
        return 0
    log_probability = requests * math.log1p(-miss_rate)
    total = 0.0
    for misses in range(requests):
        total += math.exp(log_probability)
        if total > FALSE_CONFIRMATION_RATE:
            return max(0, misses - 1)
        log_probability += math.log((requests - misses) / (misses + 1) * miss_rate / (1 - miss_rate))
    return 0
