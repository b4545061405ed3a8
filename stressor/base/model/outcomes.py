"""How load ends: proofs, reasons for a stop, verdicts and results."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base import wire


@wire.names(optional=["is_node_full"])
@dataclass(frozen=True, slots=True)
class PendingPod:
    """Why no pod has started on `node`. `reason` and `message` are Kubernetes' own where it gives
    any. `blocked`: waiting is not expected to help. `is_node_full`: the scheduler or the kubelet
    found too few free resources."""

    node: str
    reason: str
    message: str
    remedy: str
    blocked: bool
    is_node_full: bool = False


class HostState(StrEnum):
    """The state of a host after a kill. Only CLEAN and STOPPED prove that the load is gone (I5)."""

    CLEAN = "CLEAN"
    STOPPED = "STOPPED"
    SURVIVORS = "SURVIVORS"
    UNVERIFIED = "UNVERIFIED"
    UNREACHABLE = "UNREACHABLE"
    KEY_CHANGED = "KEY_CHANGED"


PROVEN = frozenset({HostState.CLEAN, HostState.STOPPED})


@wire.names()
@dataclass(frozen=True, slots=True)
class Survivor:
    """A marked process that survived the kill. `wchan` is the kernel function in which it waits."""

    pid: int
    comm: str
    state: str
    wchan: str
    age_s: float


@wire.names(renamed={"other_runs": "instead"}, optional=["uptime_s"])
@dataclass(frozen=True, slots=True)
class HostProof:
    """The evidence from one host after a kill that ended `stopped` processes.

    `took_s`: from the command to the host's last reply; None if it never replied.
    `cause`: the reason of an earlier kill of this run, if any.
    `late_s`: how long the host keeps killing late-starting load; None if not reported.
    `other_runs`: the runs with a guard on the host, reported only if this run never had one there.
    `uptime_s`: the host's uptime at the scan; None if not reported.
    """

    host: str
    state: HostState
    stopped: int = 0
    survivors: tuple[Survivor, ...] = ()
    took_s: float | None = None
    detail: str = ""
    cause: str = ""
    late_s: float | None = None
    other_runs: tuple[str, ...] | None = None
    uptime_s: float | None = None


class StopReason(StrEnum):
    """Why load was stopped, as recorded in the journal and the verdict."""

    COMPLETED = "completed"
    THRESHOLD = "threshold"
    STALE = "stale"
    OPERATOR = "operator"
    TERMINATED = "terminated"
    ABORTED_ELSEWHERE = "aborted_elsewhere"
    GUARD_LOST = "guard_lost"
    GUARD_TRIPPED = "guard_tripped"
    LATE_TICK = "late_tick"
    LATE_JOURNAL = "late_journal"
    PROBE_LOST = "probe_lost"
    DEADLINE = "deadline"
    START_FAILED = "start_failed"
    LEFTOVERS = "leftovers"
    INTERNAL = "internal"


RECOVERY_KILL_REASON = "recover"
"""The `--reason` of the abort that `stressor recover` starts. The run does not report it as an operator's."""


class OperatorStop(StrEnum):
    """An operator stopped the run, and its load is proven dead. AFTER_FAILURE: a phase had already failed."""

    STOPPED = "stopped"
    AFTER_FAILURE = "after_failure"


class Verdict(StrEnum):
    """The result of a step or a run. When merged, FAIL outranks UNKNOWN, which outranks PASS."""

    PASS = "pass"
    FAIL = "fail"
    UNKNOWN = "unknown"


class Termination(StrEnum):
    """Why a node ended a load pod that it could not carry. If several apply, the first one listed counts."""

    MEMORY_EVICTION = "memory_eviction"
    OOM_KILL = "oom_kill"
    """At the pod's own limit or the node's: the API does not say which."""
    OTHER_EVICTION = "other_eviction"


@wire.names(optional=["termination", "is_preempted"])
@dataclass(frozen=True, slots=True)
class LoadResult:
    """A load tool's result from one node. Metric names include their units.

    `verdict` is UNKNOWN if the output is missing, truncated or contradicts the exit code. `problems` explains why.
    A search never repeats a level whose result has a `termination`. `is_preempted`: a load pod gave way to a pod of
    higher priority, which says nothing about the node.
    """

    node: str
    verdict: Verdict
    metrics: Mapping[str, float] = field(default_factory=dict)
    problems: tuple[str, ...] = ()
    termination: Termination | None = None
    is_preempted: bool = False
