"""What the controller remembers for ramps and extensions. It covers only the current phase, so its size is bounded."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor.controller.gate_margin import IdleValues, MarginMonitor
from stressor.controller.latency_log import MAX_DELAY_S, LatencyLog
from stressor.controller.memory_check import MemoryCheck
from stressor.controller.outage_log import OutageLog
from stressor.controller.persistent import MonitorSet, PersistentMap
from stressor.controller.ramps.ramp import Trial
from stressor.model import DEFAULT_OBJECTIVE, Plan

PROBE_WAIT_S = MAX_DELAY_S + 2.0
"""How long after a hold the controller waits for its last probe window, which may end a second later."""
RECOVERY_LIMIT_S = 30.0
"""How long a ramp waits between steps for latency to return to the baseline."""


def compute_probe_wait_s(plan: Plan) -> float:
    """Return PROBE_WAIT_S, plus the time by which an objective lengthens the probe's timeout."""
    return PROBE_WAIT_S + max(plan.probe_limits_s) - DEFAULT_OBJECTIVE.within_s


@dataclass(frozen=True, slots=True)
class SearchState:
    """`baseline` is the current phase's, `hold` the current step's, and `idle` covers the time since the last load.

    `trials`: the evaluated steps of the ramp, or of the written step that is being repeated.
    `level`: the index of the current or next step's level. `is_pending`: the step has started and is not yet evaluated.
    `first_seen_s`: when its load was first seen. `leaders`: the last etcd_is_leader sample of each member during it.
    `is_near_gate_transient`: `near_gate` describes one slow fsync or stall, and no sustained margin was reached.
    `failed_service`: the health check that failed during the step. Its gate is excused until `recover_by_s`.
    `probe_until_s`: the end of the last probe window of each server.
    `quiet_since_s`: when latency was last still high after a load. The next baseline starts there.
    `checked_s`: when latencies were last compared. `announced`: the extensions of this idle period in the journal.
    `stalled_phase` has already repeated a step after a stall.
    """

    baseline: LatencyLog = field(default_factory=LatencyLog)
    hold: LatencyLog = field(default_factory=LatencyLog)
    idle: LatencyLog = field(default_factory=LatencyLog)
    outages: OutageLog = field(default_factory=OutageLog)
    memory: MemoryCheck = field(default_factory=MemoryCheck)
    trials: tuple[Trial, ...] = ()
    level: int = 0
    is_pending: bool = False
    first_seen_s: float | None = None
    leaders: Mapping[str, float] = field(default_factory=dict)
    has_leader_changed: bool = False
    idle_values: IdleValues = field(default_factory=PersistentMap)
    margins: MonitorSet[MarginMonitor] = field(default_factory=MonitorSet)
    near_gate: str = ""
    near_signal: str = ""
    is_near_gate_transient: bool = False
    failed_service: str = ""
    recover_by_s: float = -math.inf
    probe_until_s: Mapping[str, float] = field(default_factory=dict)
    quiet_since_s: float = 0.0
    checked_s: float = -1.0
    announced: frozenset[str] = frozenset()
    stalled_phase: str = ""
