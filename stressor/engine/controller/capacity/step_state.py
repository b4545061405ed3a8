"""What the controller remembers of a step that decides the next one: a search's trial, or one that may be repeated."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor.base.model.plans import DEFAULT_OBJECTIVE, Plan
from stressor.base.model.signals import ProbeWindow
from stressor.engine.controller.gate_margin import IdleValues, MarginMonitor
from stressor.engine.controller.memory_check import MemoryCheck
from stressor.engine.controller.outage_log import OutageLog
from stressor.engine.controller.persistent import MonitorSet, PersistentMap

PROBE_WAIT_S = 6.0
"""How long after a hold the controller waits for its last probe window, which may end a second later. A window waits
for its slowest request, and arrives up to 4 s after its end."""


def compute_probe_wait_s(plan: Plan) -> float:
    """Return PROBE_WAIT_S, plus the time by which an objective lengthens the probe's timeout."""
    return PROBE_WAIT_S + max(plan.probe_limits_s) - DEFAULT_OBJECTIVE.within_s


@dataclass(frozen=True, slots=True)
class Hold:
    """The measured time of a step. The default has not begun."""

    from_s: float = math.inf
    to_s: float = math.inf


@dataclass(frozen=True, slots=True)
class SearchState:
    """`hold` is the current step's. `windows` are the probe's during it, kept only outside a capacity search.

    `level`: the index of the current or next step's level. `is_pending`: the step has started and is not yet evaluated.
    `first_seen_s`: when its load was first seen. `leaders`: the last etcd_is_leader sample of each member during it.
    `is_near_gate_transient`: `near_gate` describes one slow fsync or stall, and no sustained margin was reached.
    `failed_service`: the health check that failed during the step. Its gate is excused until `recover_by_s`.
    `probe_until_s`: the end of the last probe window of each server.
    `stalled_phase` has already repeated a step after a stall.
    `has_recorded_stop`: the hold of the need ends early, and the journal says why.
    """

    hold: Hold = Hold()
    windows: tuple[ProbeWindow, ...] = ()
    outages: OutageLog = field(default_factory=OutageLog)
    memory: MemoryCheck = field(default_factory=MemoryCheck)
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
    stalled_phase: str = ""
    has_recorded_stop: bool = False
