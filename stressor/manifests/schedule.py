"""How long what starts runs by itself gives them. Load ends by its own deadlines, long before."""

import math
from dataclasses import dataclass

from stressor.core.stopping import BUDGET_S, CLEANING_LIMIT_S, START_BY_S

DRILL_S = 900
"""Three ways of an abort, 3 minutes each at most (docs/drill.md), and time to begin and end."""
STOP_S = math.ceil(START_BY_S + BUDGET_S + CLEANING_LIMIT_S) + 30
"""From the order to stop until a run has proven that its load is dead and has cleaned up. Whoever
kills it earlier gets no proof."""
BESIDES_S = 5400
"""Preflight before the load, and after it what must not be cut short: the recovery of etcd after a
breach, for which a phase file may allow an hour, or the defragmentation of its members."""


@dataclass(frozen=True, slots=True)
class More:
    """Further options of `stressor nightly`. `again_s`: how long they let the load of a second run
    take; None: there is none."""

    words: tuple[str, ...] = ()
    again_s: float | None = None


def whole_s(max_duration_s: float, more: More) -> int:
    """How long a night may take whose first run has load for `max_duration_s` at most. A run that
    came through needs no recovery, which leaves time to ask a Prometheus and to judge."""
    loads_s = (max_duration_s,) if more.again_s is None else (max_duration_s, more.again_s)
    return sum(math.ceil(one) + BESIDES_S for one in loads_s)
