"""What the controller remembers of the current capacity search."""

import math
from dataclasses import dataclass, field

from stressor.base.common.search_results import SearchTrial, TrialPurpose
from stressor.engine.controller.capacity.request_log import RequestLog

QUIET_S = 10.0
"""No load starts until the API has gone this long without a miss, so that no level is blamed for another's queue."""
QUIET_LIMIT_S = 60.0
"""How long a search waits for that."""


@dataclass(frozen=True, slots=True)
class RunningTrial:
    """The trial that runs or comes next. A watch of the idle cluster gets longer until its credit decides."""

    phase: str
    purpose: TrialPurpose
    length_s: float


@dataclass(frozen=True, slots=True)
class CapacityState:
    """`trials` belong to the phase of `running`. `hold_s` is that phase's `hold`, which its steps no longer show.

    `requests`: those of the running trial. `load_miss`: how its load reported that it missed its own objective.
    `load_margin`: how it reported that it did harm. `probe_silence`: how the probe fell silent under that load.
    `early_end_s`: when its load was ended early. `last_miss_s`: when the API was last known to be unwell.
    `needs_idle_after`: a watch of the idle cluster is due. If the search then goes on, `paused` is its next trial.
    `passed_idle`: the trials of the check that the cluster passed since the last miss, and `idle_phase` its phase.
    `idle_problem`: how the cluster was last found unwell without load.
    """

    trials: tuple[SearchTrial, ...] = ()
    hold_s: float = 0.0
    running: RunningTrial | None = None
    requests: RequestLog = field(default_factory=RequestLog)
    load_miss: str = ""
    load_margin: str = ""
    probe_silence: str = ""
    early_end_s: float | None = None
    last_miss_s: float = -math.inf
    needs_idle_after: bool = False
    paused: RunningTrial | None = None
    passed_idle: tuple[SearchTrial, ...] = ()
    idle_phase: str = ""
    idle_problem: str = ""

    @property
    def is_checking_idle(self) -> bool:
        return self.running is not None and self.running.purpose in (TrialPurpose.IDLE_BEFORE, TrialPurpose.IDLE_AFTER)
