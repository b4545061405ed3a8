"""The codes of findings, and how reports treat each."""

from collections.abc import Mapping
from enum import Flag
from typing import NamedTuple


class Trait(Flag):
    """How a report treats the findings with a code."""

    NONE = 0
    NOTE = 1 << 0
    """Its severity is always PASS, so the manual need not explain it."""
    CAVEAT = 1 << 1
    """A phase that passed with it measured or proved less than it was asked to, which its reader must know (I12)."""
    HEADLINE = 1 << 2
    """Its text is part of a soak's headline."""
    SLOWDOWN = 1 << 3
    """It rests on a ratio of latencies, and on no failure."""
    CLUSTER_ADVICE = 1 << 4
    """Its advice improves the cluster. The advice of other notes only improves the test."""
    CLUSTER_PROBLEM = 1 << 5
    """With advice, it is a problem of the cluster even where it does not fail its phase."""
    SPEED_LIMIT = 1 << 6
    """It is a limit of speed, which only the user's own requirements make a reason for NOT READY."""
    SLOW_WRITES = 1 << 7
    """An assessment lists it as `Code.SLOW_WRITES`."""
    LONGER_HOLD = 1 << 8
    """Its advice is to measure for longer."""
    NO_GAIN_FROM_TIME = 1 << 9
    """It leaves a phase inconclusive for a reason that more time does not remove, such as lost contact."""
    LEAK = 1 << 10
    """It shows with time, whatever the load. So it is no limit of capacity, and a shorter soak cannot rule it out."""


class FindingKind(NamedTuple):
    """`problem` is its sentence in an assessment. Its advice multiplies the step's parameter that is in `factors`."""

    traits: Trait = Trait.NONE
    problem: str = ""
    factors: Mapping[str, float] | None = None


KINDS_BY_CODE: dict[str, FindingKind] = {}


def get_finding_kind(code: str) -> FindingKind:
    """A code without a declaration has no traits. So has one that another release stored."""
    return KINDS_BY_CODE.get(code, FindingKind())


def _declare(
    code: str, traits: Trait = Trait.NONE, problem: str = "", factors: Mapping[str, float] | None = None
) -> str:
    KINDS_BY_CODE[code] = FindingKind(traits, problem, factors)
    return code


_SLOWDOWN = Trait.SLOWDOWN | Trait.CLUSTER_ADVICE | Trait.CLUSTER_PROBLEM
_API_SLOWER, _ETCD_SLOWER = "Load on a node slows the API down", "Disk load on a node slows etcd down"
_API_DOWN, _RESTART = "An API server stopped answering for a time", "A part of Kubernetes restarted under load"
_NO_MEMORY, _OOM_KILL = "A node ran out of memory", "A program was killed for lack of memory"


class Code:
    """The codes that more than one place builds or reads. Any other code stands only in the finding that has it.

    They are plain strings, like those of a stored finding. Scripts match on them, so never reword one.
    """

    # Any phase
    LOAD_STOPPED = _declare("load-stopped")
    API_OUTAGE = _declare("api-outage", problem=_API_DOWN)
    APISERVER_NOT_READY = _declare("apiserver-not-ready", Trait.CLUSTER_PROBLEM, _API_DOWN)
    API_SERVERS_NOT_PROBED = _declare("api-servers-not-probed", Trait.NOTE)
    API_RECOVERY_UNCONFIRMED = _declare("api-recovery-unconfirmed", Trait.NOTE)
    LATENCY_NOT_JUDGED = _declare("latency-not-judged", Trait.NO_GAIN_FROM_TIME)
    MEASUREMENT_INCONCLUSIVE = _declare("measurement-inconclusive", Trait.LONGER_HOLD)
    RAMP_LEVEL_UNDECIDED = _declare("ramp-level-undecided", Trait.NOTE | Trait.LONGER_HOLD)
    IDLE_OBJECTIVE_MISSED = _declare("idle-objective-missed", Trait.SLOW_WRITES)
    OBJECTIVE_MISSED = _declare("objective-missed", Trait.SLOW_WRITES)
    PHASE_OBJECTIVE_MISSED = _declare("phase-objective-missed", Trait.SLOW_WRITES)
    FILL_LIMITED = _declare("fill-limited", Trait.CAVEAT)
    FUNCTIONS_NOT_CHECKED = _declare("functions-not-checked", Trait.NOTE | Trait.CAVEAT)
    PROCESS_COMBINED = _declare("process-combined", Trait.NOTE | Trait.CAVEAT)
    PROCESS_NOT_FOUND = _declare("process-not-found", Trait.NOTE | Trait.CAVEAT)
    PODS_NOT_HELD = _declare("pods-not-held")

    # Capacity searches
    CAPACITY_AT_CEILING = _declare("capacity-at-ceiling", Trait.NOTE)
    CAPACITY_AT_GENERATOR_LIMIT = _declare("capacity-at-generator-limit", Trait.NOTE)
    CAPACITY_BELOW_LOWEST_LEVEL = _declare("capacity-below-lowest-level")
    CAPACITY_HIGHER_RATE_BLOCKED = _declare("capacity-higher-rate-blocked", Trait.NOTE)
    CAPACITY_LOWER_CEILING = _declare("capacity-lower-ceiling")
    CAPACITY_NO_ANSWER = _declare("capacity-no-answer")
    CAPACITY_REQUESTS_FEW = _declare("capacity-requests-few", Trait.NOTE)
    CAPACITY_OUT_OF_MEMORY = _declare("capacity-out-of-memory", problem=_NO_MEMORY)

    # API load
    API_LOAD_SLOWS_API = _declare("api-load-slows-api", Trait.NOTE | _SLOWDOWN, _API_SLOWER)
    API_FLOW_CONTROL_THROTTLED = _declare("api-flow-control-throttled", Trait.NOTE | Trait.CLUSTER_ADVICE)
    API_RATE_NOT_SUSTAINED = _declare("api-rate-not-sustained")
    API_LOAD_GENERATOR_LIMIT = _declare("api-load-generator-limit", Trait.NOTE, factors={"clients": 1.5, "pods": 2.0})
    API_DISTRIBUTED_SATURATED = _declare("api-distributed-saturated", Trait.NOTE, factors={"connections": 2.0})

    # CPU and memory
    CPU_KNEE_FOUND = _declare("cpu-knee-found", Trait.NOTE | _SLOWDOWN, _API_SLOWER)
    CPU_LEADER_SLOWS_OTHER_SERVERS = _declare("cpu-leader-slows-other-servers", Trait.NOTE | _SLOWDOWN, _API_SLOWER)
    CPU_LEADER_VS_FOLLOWER = _declare("cpu-leader-vs-follower", _SLOWDOWN, _API_SLOWER)
    CPU_LEADER_VS_SPREAD = _declare("cpu-leader-vs-spread", Trait.NOTE | _SLOWDOWN, _API_SLOWER)
    CPU_LIMIT_FOUND = _declare("cpu-limit-found", Trait.NOTE | Trait.CLUSTER_ADVICE)
    CPU_LOAD_STARVED = _declare("cpu-load-starved", Trait.NOTE)
    MEMORY_LOAD_SLOWS_API = _declare("memory-load-slows-api", _SLOWDOWN, _API_SLOWER)
    NODE_OUT_OF_MEMORY = _declare("node-out-of-memory", problem=_NO_MEMORY)
    CGROUP_OOM_KILL = _declare("cgroup-oom-kill", Trait.NOTE | Trait.CLUSTER_PROBLEM, _OOM_KILL)
    CONTROL_PLANE_OOM_KILL = _declare("control-plane-oom-kill", problem=_OOM_KILL)
    NODE_EVICTION_CONFIG = _declare(
        "node-eviction-config", Trait.CLUSTER_ADVICE, "Nodes are not set up to survive a lack of memory"
    )

    # Disk and network
    FSYNC_RATE_BELOW_MINIMUM = _declare(
        "fsync-rate-below-minimum", Trait.SPEED_LIMIT, "A node's disk completes too few writes for etcd"
    )
    FSYNC_P99_ABOVE_LIMIT = _declare("fsync-p99-above-limit", Trait.SPEED_LIMIT, "A node's disk is too slow for etcd")
    FSYNC_PROBE_IMPACT_UNKNOWN = _declare("fsync-probe-impact-unknown", Trait.NOTE)
    ETCD_FSYNC_SLOWED = _declare("etcd-fsync-slowed", Trait.SPEED_LIMIT, _ETCD_SLOWER)
    DISK_SHARED_WITH_ETCD = _declare("disk-shared-with-etcd", Trait.SPEED_LIMIT, _ETCD_SLOWER)
    DISK_IOPS_BELOW_TARGET = _declare("disk-iops-below-target", Trait.NOTE | Trait.CLUSTER_ADVICE)
    HOST_PORT_CLOSED = _declare("host-port-closed")
    NETWORK_LOAD_MISSES_OBJECTIVE = _declare("network-load-misses-objective", Trait.SLOW_WRITES)
    OVERLAY_SHARE_UNCERTAIN = _declare("overlay-share-uncertain", Trait.NOTE)
    STREAMS_DO_NOT_SCALE = _declare("streams-do-not-scale", Trait.NOTE | Trait.CLUSTER_ADVICE)

    # Soaks
    API_SLOWER_AFTER_LOAD = _declare("api-slower-after-load", Trait.NOTE)
    APISERVER_RESTARTED = _declare("apiserver-restarted", problem=_RESTART)
    NODE_PROGRAM_RESTARTED = _declare("node-program-restarted", problem=_RESTART)
    NODE_NOT_READY = _declare("node-not-ready", problem="A node stopped working under load")
    ETCD_LEADER_CHANGED = _declare(
        "etcd-leader-changed", problem="etcd, the cluster's database, lost its leader under load"
    )
    HEALTH_CHECK_MISSED = _declare("health-check-missed", problem="A service failed its health check under load")
    LATENCY_DRIFT = _declare("latency-drift", problem="The cluster gets slower and slower under a steady load")
    LATENCY_DRIFT_MINOR = _declare("latency-drift-minor", Trait.NOTE | Trait.LONGER_HOLD)
    LATENCY_DRIFT_UNDECIDED = _declare("latency-drift-undecided", Trait.NOTE | Trait.LONGER_HOLD)
    MEMORY_LEAK = _declare("memory-leak", Trait.LEAK, "A program's memory keeps growing under a steady load")
    MEMORY_GROWTH_MINOR = _declare("memory-growth-minor", Trait.NOTE | Trait.LONGER_HOLD | Trait.CAVEAT)
    MEMORY_GROWTH_UNDECIDED = _declare("memory-growth-undecided", Trait.LEAK | Trait.LONGER_HOLD)
    MEMORY_TREND_UNKNOWN = _declare("memory-trend-unknown")
    POD_LEFTOVERS_GROWING = _declare(
        "pod-leftovers-growing", Trait.LEAK, "Ended pods leave more and more behind on their nodes"
    )
    CONTROL_PLANE_NOT_WATCHED = _declare("control-plane-not-watched", Trait.NOTE | Trait.CAVEAT)
    CPU_PRESSURE_JUMP = _declare("cpu-pressure-jump", Trait.NOTE | Trait.CAVEAT)
    PRESSURE_RISE_UNCONFIRMED = _declare("pressure-rise-unconfirmed", Trait.NOTE | Trait.LONGER_HOLD)
    SOAK_API_SATURATED = _declare(
        "soak-api-saturated", problem="Under a combined load, the API cannot keep up with its requests"
    )
    SOAK_CPU_LOW = _declare(
        "soak-cpu-low",
        Trait.NOTE | Trait.CLUSTER_ADVICE | Trait.CLUSTER_PROBLEM,
        "Under a combined load, pods get less CPU than they ask for",
    )
    SOAK_REQUESTS_FAILED = _declare("soak-requests-failed", factors={"requests_per_s": 0.5})
    SOAK_THROUGHPUT_LOW = _declare("soak-throughput-low", factors={"network_mbps": 0.5})
    SOAK_TOO_SHORT = _declare("soak-too-short", Trait.NOTE | Trait.LONGER_HOLD | Trait.CAVEAT)
    SOAK_STAGES_TOO_SHORT = _declare("soak-stages-too-short", Trait.NOTE | Trait.LONGER_HOLD | Trait.CAVEAT)
    SOAK_DRIFT_RESOLUTION = _declare("soak-drift-resolution", Trait.NOTE | Trait.LONGER_HOLD)
    SOAK_LEAK_RESOLUTION = _declare("soak-leak-resolution", Trait.NOTE | Trait.LONGER_HOLD)
    SOAK_LIGHT_LOAD = _declare("soak-light-load", Trait.NOTE | Trait.CAVEAT)
    SOAK_LOAD_UNKNOWN = _declare("soak-load-unknown", Trait.NOTE)
    SOAK_LEVEL_DERIVED = _declare("soak-level-derived", Trait.NOTE)
    SOAK_PART_LEFT_OUT = _declare("soak-part-left-out", Trait.NOTE)
    SOAK_EVENTS_CONTEXT = _declare("soak-events-context", Trait.NOTE)
    SOAK_EVENTS_UNKNOWN = _declare("soak-events-unknown")
    SOAK_CHURN = _declare("soak-churn", Trait.NOTE | Trait.HEADLINE)
    SOAK_GAPS = _declare("soak-gaps", Trait.NOTE | Trait.HEADLINE)
    SOAK_SILENCE_TOLERATED = _declare("soak-silence-tolerated", Trait.NOTE | Trait.HEADLINE)
    SOAK_GAPS_TOO_LONG = _declare("soak-gaps-too-long", Trait.NO_GAIN_FROM_TIME)
    SOAK_BOOT_ID_UNKNOWN = _declare("soak-boot-id-unknown", Trait.NO_GAIN_FROM_TIME)
    SOAK_HOST_REBOOTED = _declare("soak-host-rebooted", Trait.NO_GAIN_FROM_TIME)
    SOAK_PART_STOPPED = _declare("soak-part-stopped", Trait.NO_GAIN_FROM_TIME)

    # An assessment's problems. The first two stand for several findings each.
    SLOW_WRITES = _declare("slow-writes", problem="Changes to the cluster fail or take too long")
    OVERLAY_COST = _declare(
        "overlay-cost", Trait.SPEED_LIMIT, "The network between pods is much slower than that between their nodes"
    )
    KUBELET_STARTUP_SLOW = _declare(
        "kubelet-startup-slow", Trait.SPEED_LIMIT, "In a burst, pods wait too long for their nodes (the kubelet)"
    )
    SCHEDULER_STARTUP_SLOW = _declare(
        "scheduler-startup-slow", Trait.SPEED_LIMIT, "In a burst, pods wait too long for the scheduler"
    )
