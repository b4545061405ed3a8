"""Time limits for schedulers. The load ends at its own deadlines, long before these."""

import math
from dataclasses import dataclass

from stressor.controller.stop import ABORT_BUDGET_S, CLEANING_LIMIT_S, START_BY_S

DRILL_TIMEOUT_S = 900
"""Three abort routes of at most 3 minutes each (docs/drill.md), plus setup and teardown."""
STOP_GRACE_S = math.ceil(START_BY_S + ABORT_BUDGET_S + CLEANING_LIMIT_S) + 30
"""Time from the stop signal until the load is proven dead and cleaned up. An earlier kill leaves no proof."""
RUN_OVERHEAD_S = 5400
"""Preflight, plus work after the load that must not be interrupted: etcd recovery after a breach (a phase file may
allow an hour) or defragmentation."""


@dataclass(frozen=True, slots=True)
class NightlyArgs:
    """Extra options for `stressor nightly`. `rerun_s` is the load limit of the confirmation run, if any."""

    args: tuple[str, ...] = ()
    rerun_s: float | None = None


def compute_job_timeout_s(max_duration_s: float, nightly_args: NightlyArgs) -> int:
    """Return the time limit for a whole nightly job whose first run has load for at most `max_duration_s`.

    A run that completes needs no recovery, which leaves time to query Prometheus and evaluate the results.
    """
    loads_s = (max_duration_s,) if nightly_args.rerun_s is None else (max_duration_s, nightly_args.rerun_s)
    return sum(math.ceil(load_s) + RUN_OVERHEAD_S for load_s in loads_s)
