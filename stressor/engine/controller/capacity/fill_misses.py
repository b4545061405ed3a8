"""The misses that a confirmation of held pods may have, beyond the allowance for its hold.

Kubernetes compacts etcd every five minutes, which stalls a slow disk's writes for about a second. Filling a slow node
and holding it takes longer than that, so another try would meet the same stall.
"""

from typing import NamedTuple

from stressor.base.model.plans import PROBE_WRITE_SHARE, SEARCH_PROBE_PER_S
from stressor.engine.controller.capacity.request_log import STALL_MISSES, STALL_SPAN_S, RequestLog
from stressor.engine.controller.capacity.state import RunningTrial


class ToleratedMisses(NamedTuple):
    """`in_stall` are those of one stall during the hold."""

    in_fill: int = 0
    in_stall: int = 0


def count_tolerated_misses(requests: RequestLog, running: RunningTrial, hold_from_s: float) -> ToleratedMisses:
    """The hold must still meet the objective with every miss counted, and so must a fill that is at least as long."""
    times_s = requests.list_miss_times_s()
    fill_times_s = [at_s for at_s in times_s if at_s < hold_from_s]
    hold_times_s = [at_s for at_s in times_s if at_s >= hold_from_s]
    allowed_per_s = (1 - requests.objective.share) * PROBE_WRITE_SHARE * SEARCH_PROBE_PER_S

    # A stall may come in the fill's first seconds, so the fill has at least the allowance of one hold.
    fill_s = max(fill_times_s) - requests.from_s if fill_times_s else 0.0
    if len(fill_times_s) > allowed_per_s * max(fill_s, running.length_s):
        return ToleratedMisses()

    in_stall = 0
    for first_s in hold_times_s:
        in_stall = max(in_stall, sum(first_s <= at_s <= first_s + STALL_SPAN_S for at_s in hold_times_s))
    if in_stall < STALL_MISSES or len(hold_times_s) > allowed_per_s * running.length_s:
        in_stall = 0
    return ToleratedMisses(len(fill_times_s), in_stall)
