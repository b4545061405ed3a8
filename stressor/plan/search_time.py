"""Estimate how long a capacity search usually takes. Its planned steps are the worst case, and most never run."""

from stressor.common.search_results import TrialPurpose
from stressor.controller.capacity_rule import list_rises
from stressor.controller.capacity_state import QUIET_S
from stressor.controller.trial_limits import TRIES, compute_trial_s
from stressor.model import Ramp

STEP_OVERHEAD_S = 4.0
"""What a step takes on the lab beyond its planned time: starting its pods, and proving that they have ended."""
_BISECTIONS = 3


def estimate_search_s(ramp: Ramp, warm_up_s: float, hold_s: float) -> float:
    """Return the time of a search that rises to its ceiling, and finds a limit there if it can bisect."""
    rises = list_rises(ramp)
    trials = [(level, TrialPurpose.RISE) for level in rises[:-1]]
    waiting_s = 2 * (QUIET_S + compute_trial_s(TrialPurpose.IDLE_BEFORE, hold_s))
    if ramp.stride > 1:
        trials += [(rises[-1], TrialPurpose.BISECT)] * _BISECTIONS + [(rises[-1], TrialPurpose.REPRODUCE)] * TRIES
        waiting_s += (_BISECTIONS + TRIES) * QUIET_S
    # A low level may need several confirmations, and the answer is not known yet.
    confirmations = ramp.levels[rises[len(rises) // 2]].confirm_steps
    trials += [(rises[-1], TrialPurpose.CONFIRM)] * confirmations

    total_s = waiting_s
    for level, purpose in trials:
        level_warm_up_s = ramp.levels[level].warm_up_s
        total_s += warm_up_s if level_warm_up_s is None else level_warm_up_s
        total_s += compute_trial_s(purpose, hold_s) + STEP_OVERHEAD_S
    return total_s
