"""The codes of findings, and how reports treat each.

Whatever preflight or a run observes reaches the assessment, which decides from the code alone. So each code declares
once whether it blocks READY, is a fix or is a remark, and no code covers both a serious and a harmless fault. A code
without a declaration blocks: a list of what to keep would always miss the next fault.
"""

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
    DOUBT = 1 << 5
    """It blocks because it could hide a fault. The verdict is then CANNOT TELL, not NOT READY."""
    SLOWNESS = 1 << 6
    """It blocks, except in a soak's stage above the need. There it shows the limit, and is a fix."""
    SLOW_WRITES = 1 << 7
    """An assessment lists it as `Code.SLOW_WRITES`."""
    LONGER_HOLD = 1 << 8
    """Its advice is to measure for longer."""
    NO_GAIN_FROM_TIME = 1 << 9
    """It leaves a phase inconclusive for a reason that more time does not remove, such as lost contact."""
    BLOCKS = 1 << 10
    """It rules out READY."""
    FIX = 1 << 11
    """It is a problem of the cluster that does not rule out READY."""
    REMARK = 1 << 12
    """It is no problem of the cluster."""
    FINAL = 1 << 13
    """Requirements cannot accept it."""


class FindingKind(NamedTuple):
    """`problem` is its sentence in an assessment. Its advice multiplies the step's parameter that is in `factors`.

    `reason` says why it does not block.
    """

    traits: Trait = Trait.BLOCKS
    problem: str = ""
    factors: Mapping[str, float] | None = None
    reason: str = ""


KINDS_BY_CODE: dict[str, FindingKind] = {}


def get_finding_kind(code: str) -> FindingKind:
    """A code without a declaration blocks. So does one that a later release stored (I11)."""
    return KINDS_BY_CODE.get(code, FindingKind())


def _declare(
    code: str,
    kind: FindingKind,
    traits: Trait = Trait.NONE,
    problem: str = "",
    factors: Mapping[str, float] | None = None,
) -> str:
    assert code not in KINDS_BY_CODE, f"{code} is declared twice"
    KINDS_BY_CODE[code] = FindingKind(kind.traits | traits, problem, factors, kind.reason)
    return code


def _declare_all(kind: FindingKind, codes: str, problem: str = "") -> None:
    for code in codes.split():
        _declare(code, kind, problem=problem)


_FAULT = FindingKind(Trait.BLOCKS)
_SLOWNESS = FindingKind(Trait.BLOCKS | Trait.SLOWNESS)
_DOUBT = FindingKind(Trait.BLOCKS | Trait.DOUBT)
_SPEED = FindingKind(Trait.FIX, reason="It is a limit of speed or size. Your requirements say how much is needed.")
_RISK = FindingKind(Trait.FIX, reason="It makes a fault likelier or worse, but nothing has failed.")
_BRIEF = FindingKind(Trait.FIX, reason="It stayed within its limit, or harmed only a container that exceeded its own.")
_RESULT = FindingKind(Trait.REMARK, reason="It describes a result or its context, and no fault.")
_METHOD = FindingKind(Trait.REMARK, reason="It weakens a measurement. If the test then has no answer, that blocks.")
_ACCESS = FindingKind(Trait.REMARK, reason="It concerns stressor's own access, tools or load, and not the cluster.")
_JUDGED = FindingKind(Trait.REMARK, reason="A requirement judges the same subject, or the verdict's scope names it.")

_SLOWDOWN = Trait.SLOWDOWN | Trait.CLUSTER_ADVICE
_API_SLOWER, _ETCD_SLOWER = "Load on a node slows the API down", "Disk load on a node slows etcd down"
_API_DOWN, _RESTART = "An API server stopped answering for a time", "A part of Kubernetes restarted under load"
_NO_MEMORY, _OOM_KILL = "A node ran out of memory", "A program was killed for lack of memory"


class Code:
    """The codes that more than one place builds or reads. The others are declared below it.

    They are plain strings, like those of a stored finding. Scripts match on them, so never reword one.
    """

    # Any phase
    LOAD_STOPPED = _declare("load-stopped", _FAULT, Trait.FINAL)
    API_OUTAGE = _declare("api-outage", _FAULT, problem=_API_DOWN)
    APISERVER_NOT_READY = _declare("apiserver-not-ready", _FAULT, problem=_API_DOWN)
    API_SERVERS_NOT_PROBED = _declare("api-servers-not-probed", _METHOD, Trait.NOTE)
    API_RECOVERY_UNCONFIRMED = _declare("api-recovery-unconfirmed", _METHOD, Trait.NOTE)
    LATENCY_NOT_JUDGED = _declare("latency-not-judged", _METHOD, Trait.NO_GAIN_FROM_TIME)
    MEASUREMENT_INCONCLUSIVE = _declare("measurement-inconclusive", _METHOD, Trait.LONGER_HOLD)
    RAMP_LEVEL_UNDECIDED = _declare("ramp-level-undecided", _METHOD, Trait.NOTE | Trait.LONGER_HOLD)
    IDLE_OBJECTIVE_MISSED = _declare("idle-objective-missed", _FAULT, Trait.SLOW_WRITES)
    OBJECTIVE_MISSED = _declare("objective-missed", _SLOWNESS, Trait.SLOW_WRITES)
    PHASE_OBJECTIVE_MISSED = _declare("phase-objective-missed", _FAULT, Trait.SLOW_WRITES)
    FILL_LIMITED = _declare("fill-limited", _METHOD, Trait.CAVEAT)
    FUNCTIONS_NOT_CHECKED = _declare("functions-not-checked", _METHOD, Trait.NOTE | Trait.CAVEAT)
    PROCESS_COMBINED = _declare("process-combined", _METHOD, Trait.NOTE | Trait.CAVEAT)
    PROCESS_NOT_FOUND = _declare("process-not-found", _METHOD, Trait.NOTE | Trait.CAVEAT)
    PODS_NOT_HELD = _declare("pods-not-held", _FAULT)

    # Capacity searches
    CAPACITY_AT_CEILING = _declare("capacity-at-ceiling", _RESULT, Trait.NOTE)
    CAPACITY_AT_GENERATOR_LIMIT = _declare("capacity-at-generator-limit", _METHOD, Trait.NOTE)
    CAPACITY_BELOW_LOWEST_LEVEL = _declare("capacity-below-lowest-level", _FAULT)
    CAPACITY_HIGHER_RATE_BLOCKED = _declare("capacity-higher-rate-blocked", _METHOD, Trait.NOTE)
    CAPACITY_LOWER_CEILING = _declare("capacity-lower-ceiling", _FAULT, Trait.FINAL)
    CAPACITY_NO_ANSWER = _declare("capacity-no-answer", _JUDGED)
    CAPACITY_REQUESTS_FEW = _declare("capacity-requests-few", _METHOD, Trait.NOTE)
    CAPACITY_OUT_OF_MEMORY = _declare("capacity-out-of-memory", _FAULT, problem=_NO_MEMORY)

    # API load
    API_LOAD_SLOWS_API = _declare("api-load-slows-api", _SPEED, Trait.NOTE | _SLOWDOWN, _API_SLOWER)
    API_FLOW_CONTROL_THROTTLED = _declare("api-flow-control-throttled", _RESULT, Trait.NOTE | Trait.CLUSTER_ADVICE)
    API_RATE_NOT_SUSTAINED = _declare("api-rate-not-sustained", _FAULT)
    API_RATE_LIMIT_FOUND = _declare("api-rate-limit-found", _RESULT, Trait.NOTE)
    API_LOAD_GENERATOR_LIMIT = _declare(
        "api-load-generator-limit", _METHOD, Trait.NOTE, factors={"clients": 1.5, "pods": 2.0}
    )
    API_DISTRIBUTED_SATURATED = _declare("api-distributed-saturated", _METHOD, Trait.NOTE, factors={"connections": 2.0})

    # CPU and memory
    CPU_KNEE_FOUND = _declare("cpu-knee-found", _SPEED, Trait.NOTE | _SLOWDOWN, _API_SLOWER)
    CPU_LEADER_SLOWS_OTHER_SERVERS = _declare(
        "cpu-leader-slows-other-servers", _SPEED, Trait.NOTE | _SLOWDOWN, _API_SLOWER
    )
    CPU_LEADER_VS_FOLLOWER = _declare("cpu-leader-vs-follower", _SPEED, _SLOWDOWN, _API_SLOWER)
    CPU_LEADER_VS_SPREAD = _declare("cpu-leader-vs-spread", _SPEED, Trait.NOTE | _SLOWDOWN, _API_SLOWER)
    CPU_LIMIT_FOUND = _declare("cpu-limit-found", _RESULT, Trait.NOTE | Trait.CLUSTER_ADVICE)
    CPU_LOAD_STARVED = _declare("cpu-load-starved", _METHOD, Trait.NOTE)
    MEMORY_LOAD_SLOWS_API = _declare("memory-load-slows-api", _SPEED, _SLOWDOWN, _API_SLOWER)
    NODE_OUT_OF_MEMORY = _declare("node-out-of-memory", _FAULT, problem=_NO_MEMORY)
    CGROUP_OOM_KILL = _declare("cgroup-oom-kill", _BRIEF, Trait.NOTE, _OOM_KILL)
    CONTROL_PLANE_OOM_KILL = _declare("control-plane-oom-kill", _FAULT, problem=_OOM_KILL)
    NODE_EVICTION_CONFIG = _declare(
        "node-eviction-config", _RISK, Trait.CLUSTER_ADVICE, "Nodes are not set up to survive a lack of memory"
    )

    # Disk and network
    FSYNC_RATE_BELOW_MINIMUM = _declare(
        "fsync-rate-below-minimum", _SPEED, problem="A node's disk completes too few writes for etcd"
    )
    FSYNC_P99_ABOVE_LIMIT = _declare("fsync-p99-above-limit", _SPEED, problem="A node's disk is too slow for etcd")
    FSYNC_PROBE_IMPACT_UNKNOWN = _declare("fsync-probe-impact-unknown", _METHOD, Trait.NOTE)
    ETCD_FSYNC_SLOWED = _declare("etcd-fsync-slowed", _SPEED, problem=_ETCD_SLOWER)
    DISK_SHARED_WITH_ETCD = _declare("disk-shared-with-etcd", _RISK, problem=_ETCD_SLOWER)
    DISK_IOPS_BELOW_TARGET = _declare("disk-iops-below-target", _RESULT, Trait.NOTE | Trait.CLUSTER_ADVICE)
    HOST_PORT_CLOSED = _declare("host-port-closed", _METHOD)
    NETWORK_LOAD_MISSES_OBJECTIVE = _declare("network-load-misses-objective", _FAULT, Trait.SLOW_WRITES)
    OVERLAY_SHARE_UNCERTAIN = _declare("overlay-share-uncertain", _METHOD, Trait.NOTE)
    STREAMS_DO_NOT_SCALE = _declare("streams-do-not-scale", _RESULT, Trait.NOTE | Trait.CLUSTER_ADVICE)

    # Soaks
    API_SLOWER_AFTER_LOAD = _declare("api-slower-after-load", _RESULT, Trait.NOTE)
    APISERVER_RESTARTED = _declare("apiserver-restarted", _FAULT, problem=_RESTART)
    NODE_PROGRAM_RESTARTED = _declare("node-program-restarted", _FAULT, problem=_RESTART)
    NODE_NOT_READY = _declare("node-not-ready", _FAULT, problem="A node is or was not Ready")
    ETCD_LEADER_CHANGED = _declare(
        "etcd-leader-changed", _FAULT, problem="etcd, the cluster's database, lost its leader under load"
    )
    HEALTH_CHECK_MISSED = _declare(
        "health-check-missed", _FAULT, problem="A service failed its health check under load"
    )
    LATENCY_DRIFT = _declare(
        "latency-drift", _SLOWNESS, problem="The cluster gets slower and slower under a steady load"
    )
    LATENCY_DRIFT_MINOR = _declare("latency-drift-minor", _RESULT, Trait.NOTE | Trait.LONGER_HOLD)
    LATENCY_DRIFT_UNDECIDED = _declare("latency-drift-undecided", _METHOD, Trait.NOTE | Trait.LONGER_HOLD)
    MEMORY_LEAK = _declare("memory-leak", _FAULT, problem="A program's memory keeps growing under a steady load")
    MEMORY_GROWTH_MINOR = _declare("memory-growth-minor", _RESULT, Trait.NOTE | Trait.LONGER_HOLD | Trait.CAVEAT)
    MEMORY_NOT_STEADY = _declare("memory-not-steady", _JUDGED, Trait.NOTE | Trait.LONGER_HOLD | Trait.CAVEAT)
    MEMORY_GROWTH_UNDECIDED = _declare("memory-growth-undecided", _DOUBT, Trait.LONGER_HOLD)
    MEMORY_TREND_UNKNOWN = _declare("memory-trend-unknown", _JUDGED)
    POD_LEFTOVERS_GROWING = _declare(
        "pod-leftovers-growing", _FAULT, problem="Ended pods leave more and more behind on their nodes"
    )
    CONTROL_PLANE_NOT_WATCHED = _declare("control-plane-not-watched", _JUDGED, Trait.NOTE | Trait.CAVEAT)
    INOTIFY_INSTANCES_HIGH = _declare(
        "inotify-instances-high", _RISK, Trait.CLUSTER_ADVICE, "A full node has few inotify instances left"
    )
    CONNTRACK_TABLE_HIGH = _declare(
        "conntrack-table-high", _RISK, Trait.CLUSTER_ADVICE, "A node's conntrack table is nearly full"
    )
    KERNEL_LIMITS_UNKNOWN = _declare("kernel-limits-unknown", _METHOD, Trait.NOTE)
    CPU_PRESSURE_JUMP = _declare("cpu-pressure-jump", _RESULT, Trait.NOTE | Trait.CAVEAT)
    PRESSURE_RISE_UNCONFIRMED = _declare("pressure-rise-unconfirmed", _METHOD, Trait.NOTE | Trait.LONGER_HOLD)
    SOAK_API_SATURATED = _declare(
        "soak-api-saturated", _SLOWNESS, problem="Under a combined load, the API cannot keep up with its requests"
    )
    SOAK_CPU_LOW = _declare(
        "soak-cpu-low",
        _SPEED,
        Trait.NOTE | Trait.CLUSTER_ADVICE,
        "Under a combined load, the CPU load got less than its planned level",
    )
    SOAK_REQUESTS_FAILED = _declare("soak-requests-failed", _SLOWNESS, factors={"requests_per_s": 0.5})
    SOAK_THROUGHPUT_LOW = _declare("soak-throughput-low", _SLOWNESS, factors={"network_mbps": 0.5})
    SOAK_TOO_SHORT = _declare("soak-too-short", _JUDGED, Trait.NOTE | Trait.LONGER_HOLD | Trait.CAVEAT)
    SOAK_STAGES_TOO_SHORT = _declare("soak-stages-too-short", _JUDGED, Trait.NOTE | Trait.LONGER_HOLD | Trait.CAVEAT)
    SOAK_DRIFT_RESOLUTION = _declare("soak-drift-resolution", _METHOD, Trait.NOTE | Trait.LONGER_HOLD)
    SOAK_LEAK_RESOLUTION = _declare("soak-leak-resolution", _METHOD, Trait.NOTE | Trait.LONGER_HOLD)
    SOAK_LIGHT_LOAD = _declare("soak-light-load", _METHOD, Trait.NOTE | Trait.CAVEAT)
    SOAK_LOAD_UNKNOWN = _declare("soak-load-unknown", _METHOD, Trait.NOTE)
    SOAK_LEVEL_DERIVED = _declare("soak-level-derived", _RESULT, Trait.NOTE)
    SOAK_PART_LEFT_OUT = _declare("soak-part-left-out", _JUDGED, Trait.NOTE)
    NEED_MARGIN = _declare("need-margin", _FAULT, problem="The cluster neared a safety limit under the needed load")
    NEED_SLOW_READS = _declare("need-slow-reads", _FAULT, problem="Reads from the API fail or take too long")
    NEED_POD_ADDRESSES = _declare("need-pod-addresses", _FAULT, problem="A node has too few addresses for its pods")
    SOAK_EVENTS_CONTEXT = _declare("soak-events-context", _RESULT, Trait.NOTE)
    SOAK_EVENTS_UNKNOWN = _declare("soak-events-unknown", _DOUBT)
    SOAK_CHURN = _declare("soak-churn", _RESULT, Trait.NOTE | Trait.HEADLINE)
    SOAK_GAPS = _declare("soak-gaps", _METHOD, Trait.NOTE | Trait.HEADLINE)
    SOAK_SILENCE_TOLERATED = _declare("soak-silence-tolerated", _METHOD, Trait.NOTE | Trait.HEADLINE)
    SOAK_GAPS_TOO_LONG = _declare("soak-gaps-too-long", _DOUBT, Trait.NO_GAIN_FROM_TIME)
    SOAK_BOOT_ID_UNKNOWN = _declare("soak-boot-id-unknown", _DOUBT, Trait.NO_GAIN_FROM_TIME)
    SOAK_HOST_REBOOTED = _declare(
        "soak-host-rebooted", _FAULT, Trait.NO_GAIN_FROM_TIME, "A host rebooted during a test"
    )
    SOAK_PART_STOPPED = _declare("soak-part-stopped", _DOUBT, Trait.NO_GAIN_FROM_TIME)

    # What the assessment itself finds in a run.
    ETCD_RESTARTED = _declare("etcd-restarted", _FAULT, problem="etcd, the cluster's database, restarted")
    TOOL_FAILED = _declare("tool-failed", _FAULT)
    PHASE_FAILED = _declare("phase-failed", _FAULT)
    NO_ANSWER = _declare("test-without-answer", _DOUBT)
    RUN_INCOMPLETE = _declare("run-incomplete", _DOUBT, Trait.FINAL)
    REQUESTS_MISSED = _declare("requests-missed", _SPEED, problem="Some API requests failed or were slow")
    LIMIT_WARNING = _declare("limit-warning", _BRIEF, problem="A signal passed its warning limit under load")
    HEALTH_CHECK_FAILED = _declare("health-check-failed", _BRIEF, problem="A service failed health checks")
    DISK_TOO_SLOW = _declare("disk-below-lowest-level", _SPEED, problem="A node's disk is too slow for any disk load")
    ETCD_DISK_MARGINAL = _declare(
        "etcd-disk-marginal", _RISK, problem="etcd's disk is close to its limit: some writes take 8 to 16 ms"
    )

    # An assessment's problems. The first two stand for several findings each.
    SLOW_WRITES = _declare("slow-writes", _SLOWNESS, problem="Changes to the cluster fail or take too long")
    OVERLAY_COST = _declare(
        "overlay-cost", _SPEED, problem="The network between pods is much slower than that between their nodes"
    )
    KUBELET_STARTUP_SLOW = _declare(
        "kubelet-startup-slow", _SPEED, problem="In a burst, pods wait too long for their nodes (the kubelet)"
    )
    SCHEDULER_STARTUP_SLOW = _declare(
        "scheduler-startup-slow", _SPEED, problem="In a burst, pods wait too long for the scheduler"
    )


# The other codes of phases.
_declare_all(_FAULT, """api-distributed-errors etcd-write-rate-not-sustained pod-start-missed pods-not-started""")
_declare_all(_FAULT, "etcd-fsync-stalled etcd-slow-fsync", "etcd's disk stalled for half of the election timeout")
_declare_all(_FAULT, "process-restarted", "A part of Kubernetes restarted under load")
_declare_all(_FAULT, "cpu-leader-moved", "etcd's leader changed under CPU load")
_declare_all(
    _FAULT, "node-pressure node-unhealthy", "A node is short of memory, disk space or PIDs, or has another fault"
)
_declare_all(_FAULT, "soak-pods-lost", "Pods did not start, or did not stay Ready")
_declare_all(_FAULT, "pod-network-unreachable", "Pods on different nodes cannot connect to each other")
_declare_all(_FAULT, "pod-network-large-packets-lost", "Large packets are lost between pods on different nodes")
_declare_all(_FAULT, "service-unreachable", "Pods cannot reach a Service")
_declare_all(_FAULT, "dns-lookups-failed", "DNS lookups fail")
_declare_all(_SLOWNESS, "dns-lookups-slow", "DNS lookups are too slow")
_declare_all(_SLOWNESS, "soak-churn-failed", "New pods start too slowly beside a steady load")
_declare_all(_SLOWNESS, "pressure-rising", "A node comes under more and more pressure at a steady load")
_declare_all(_DOUBT, """api-latency-not-recovered fio-out-of-space""")
_declare_all(_SPEED, "apiserver-readyz-timeout", "An API server answered its health checks late under load")
# An assessment lists a failure with one of these codes as `Code.OVERLAY_COST`.
_declare_all(
    _RESULT, """overlay-cause-encapsulation overlay-cause-offload overlay-cause-rate-limit overlay-cause-unknown"""
)
_declare_all(_BRIEF, "apiserver-briefly-not-ready", "An API server was not ready for a moment")
_declare_all(
    _RESULT,
    """apiserver-latency apiserver-throttled bystander-context cpu-leader-effect-not-found disk-isolated-from-etcd
    etcd-db-defragmented etcd-db-grown fabric-measured fsync-within-limits idle-leader-vs-follower
    overlay-cause-none pod-capacity pod-leftovers pressure-rise-context ramp-ceiling-reached ramp-stopped-early
    soak-host-not-rebooted""",
)
_declare_all(
    _METHOD,
    """api-flow-control-exempt api-load-through-endpoint control-plane-not-loaded count-lost count-not-planned
    counters-not-read cpu-leader-through-endpoint cpu-leader-too-few-rounds cpu-leader-writes-not-measured
    density-doubt etcd-gateway-client-used etcd-keys-left-behind eviction-events-expired fabric-not-measured
    fill-too-small fsync-probe-intrusive iperf3-single-thread kubelet-reports-late measurement-invalid
    network-step-repeated objective-not-judged pod-leftovers-unknown pod-rate-not-reached pod-watch-incomplete
    pressure-trend-unknown probe-round-trip-long ramp-level-disturbed soak-churn-short soak-events-left-out
    soak-level-unchecked soak-part-too-short soak-requests-denied""",
)
_declare_all(_FAULT, "soak-fault-on-unloaded-worker", "A worker without load failed during a test")
_declare_all(_DOUBT, "oom-kill-unidentified", "A program was killed for lack of memory, and it is not known which")
_declare_all(_DOUBT, "soak-fault-on-unknown-node pod-network-policy")
_declare("pod-addresses-exhausted", _SPEED, Trait.CAVEAT, "A node runs out of addresses for its pods")
_declare_all(_SPEED, "pods-do-not-fit", "A node has too little room for a test's pods")
_declare_all(_SPEED, "pods-start-late", "Some of a test's pods started late")
_declare_all(_DOUBT, "load-oom-killed load-evicted", "A test's pod was killed or evicted, perhaps for its node's sake")
_declare_all(_JUDGED, "node-eviction-threshold-low")
_declare_all(_RESULT, "etcd-write-rate-limit-found node-eviction-checked")
_declare_all(_METHOD, "host-network-not-measured latency-not-compared node-eviction-unknown soak-events-before-stop")

# The other codes of preflight.
_declare_all(_FAULT, "system-pod-unhealthy", "A part of Kubernetes in kube-system is crashing or not ready")
_declare_all(_FAULT, "server-certificate-expiring", "A certificate of an API server or etcd expires within seven days")
_declare_all(
    _FAULT,
    "etcd-db-near-quota etcd-db-nearly-full",
    "etcd's database is over 85% of its quota, at which it takes no more changes",
)
_declare_all(_FAULT, "kubelet-fails-at-restart", "A kubelet will fail at its next start")
_declare_all(
    _FAULT, "quorum-on-one-hypervisor too-few-etcd-voters", "The loss of a single host would stop the whole cluster"
)
_declare_all(_FAULT, "single-api-server", "The loss of a single host would take every API server")
_declare_all(_FAULT, "endpoint-on-one-host", "The loss of a single host would take the cluster's API endpoint")
_declare_all(_FAULT, "eviction-hard-unsafe")
_declare_all(
    _FAULT, "eviction-disk-missing", "No eviction threshold for disks: a node whose disk fills up stops working"
)
_declare_all(_FAULT, "etcd-no-leader", "etcd, the cluster's database, has no leader")
_declare_all(_FAULT, "etcd-force-new-cluster", "etcd would remove its other members at its next start")
_declare_all(_FAULT, "health-check-failing", "A service fails its health check without load")
_declare_all(
    _DOUBT,
    """api-request-failed api-unreachable apiserver-unreachable check-output-missing etcd-db-size-unknown
    etcd-flags-unknown etcd-members-not-listed etcd-metrics-unreadable etcd-voters-unknown kubelet-unknown
    no-nodes node-not-listed nodes-unknown server-certificate-unknown swap-unknown
    system-pods-unknown""",
)
_declare_all(
    FindingKind(_DOUBT.traits | Trait.FINAL),
    """guard-lost host-unreachable kill-not-proven leftover-live-jobs load-not-proven-dead""",
)
_declare_all(_RISK, "etcd-db-filling", "etcd's database is over 75% of its quota")
_declare_all(_RISK, "etcd-db-fragmented", "Over half of etcd's database file is unused space")
_declare_all(_RISK, "etcd-baseline-unstable", "One of etcd's disk writes was very slow, without load")
_declare_all(_RISK, "reserved-unsafe", "No memory is reserved for the system, so pods can starve the kubelet")
_declare_all(
    _RISK, "eviction-inodes-missing", "No eviction threshold for inodes: a node that runs out of them stops working"
)
_declare_all(_RISK, "swap-unsafe", "Nodes may swap out etcd and the kubelet")
_declare_all(
    _RISK,
    "vm-overcommit-memory-unsafe vm-overcommit-strict",
    "Nodes may refuse programs memory while some is still free",
)
_declare_all(_RISK, "vm-panic-on-oom-unsafe", "A lack of memory crashes the whole node")
_declare_all(
    _RISK, "kernel-panic-on-oops-unsafe kernel-panic-unsafe", "Nodes do not reboot after a fault of the kernel"
)
_declare_all(
    _RISK,
    "webhook-blocks-own-restart",
    "An admission webhook that is down would block its own restart, and kube-system",
)
_declare_all(
    _RISK, "storage-shared-with-etcd", "etcd shares its storage, so other programs' disk load can stop the cluster"
)
_declare_all(_RISK, "no-storage-classes", "There is no StorageClass, so applications get no volumes on request")
_declare_all(_RISK, "multiple-default-classes", "Several StorageClasses are the default")
_declare_all(_RISK, "control-plane-schedulable", "Ordinary pods may run on control-plane nodes")
_declare_all(_RISK, "disk-space-low", "A host is short of disk space or inodes")
_declare_all(_RISK, "clock-offset-too-large", "A host's clock is off by 2 s or more")
_declare_all(_BRIEF, "health-check-unsteady", "A service fails some health checks without load")
_declare_all(_JUDGED, """etcd-not-watched fsync-mean-high hypervisor-unknown node-cordoned node-is-windows""")
_declare_all(
    _METHOD,
    """clock-offset-high clock-offset-uncertain clock-unreadable control-plane-nodes-unknown disk-usage-unknown
    diskstats-unknown election-timeout-longer election-timeout-shorter election-timeout-unknown
    flush-counters-missing kernel-panic-on-oops-unknown kernel-panic-unknown kubernetes-version-untested
    psi-unavailable psi-unknown storage-classes-unknown storage-isolation-unknown storage-query-failed
    vm-overcommit-memory-unknown vm-panic-on-oom-unknown webhooks-unknown""",
)
_declare_all(
    _ACCESS,
    """abort-script-outdated admission-not-tested admission-rejected admission-unknown-fields admission-warning
    api-behind-management-proxy api-behind-proxy api-credential-failed api-needs-dns api-server-url-invalid
    api-unauthorized api-untrusted apiserver-tunnel-forbidden apiserver-unauthorized apiserver-untrusted
    apiserver-url-missing available-memory-unknown backstops-not-drilled boot-id-mismatch boot-id-unknown
    bystander-etcd-not-watched bystanders-not-configured certificate-expires-soon cgroup-kill-unavailable
    cgroups-unknown changed-route-unverified cluster-hosts-changed cluster-protected cluster-uid-changed
    cluster-uid-mismatch cluster-uid-not-pinned cluster-uid-unknown control-plane-node-not-listed
    credential-expired credential-expires-before-cleanup credential-expires-during-run default-quota-exceeded
    default-quota-unknown drill-access-changed drill-failed drill-in-future drill-incomplete drill-missing
    drill-too-old dry-run-rejected-in-substitute dry-run-undecided etcd-access-missing
    etcd-certificate-path-unusable etcd-client-unavailable etcd-disk-capacity-unknown etcd-metrics-url-missing
    etcd-not-monitored etcd-processes-unknown guard-coverage-incomplete guard-limit-unavailable
    guard-start-failed guard-start-slow health-check-redirect health-check-unusable host-boot-id-unknown
    host-held-by-run host-is-another-node host-not-a-node host-timer-unavailable hostname-label-missing
    hostname-lookup-slow hostname-needs-dns hostname-unknown http-client-missing image-architecture-differs
    image-iperf3-single-thread image-missing image-name-invalid image-needs-pull image-not-imported
    image-preparation-failed image-presence-unknown image-pulled-always image-tool-missing image-tool-old
    image-tools-unknown imported-image-untrusted journal-space-insufficient journal-space-unknown
    jump-host-config-unknown jump-host-in-inventory key-unusable key-validity-unknown kubeconfig-unusable
    leftover-namespace level-unresolved local-image-pulled-always login-auth login-forbidden login-key-changed
    login-key-unknown login-locked login-lost login-no-route login-prints-output login-prompt login-protocol
    login-refused login-silent login-slow login-sudo login-too-slow login-unknown lower-priority-pod
    max-duration-exceeded memory-insufficient memory-load-throttled nightly-needs-agent node-boot-id-unknown
    node-capacity-insufficient node-capacity-unknown node-images-unknown node-smaller-than-load not-root
    nothing-to-measure object-rejected-in-substitute oom-protection-denied optional-tool-missing
    permission-denied permissions-unknown plan-invalid plan-out-of-date pod-capacity-unknown
    pods-not-dry-run preflight-failed priority-class-unusable priority-denied privileged-namespace
    probe-not-allowed probe-rate-too-high profile-unavailable pull-secret-denied pull-secret-unusable
    quota-exceeded quota-usage-unknown quotas-unknown removed-host-retained required-tool-missing
    resources-changed route-missing route-through-cluster routes-used-by-open-run run-dir-mount-unknown
    run-dir-not-writable run-dir-on-disk run-dir-unknown run-state-unreadable runs-in-pod runs-on-target-host
    scan-too-slow scan-unknown scan-unverified scratch-directory-missing scratch-directory-not-created
    security-level-changed security-level-removed selinux-label-unknown selinux-label-wrong selinux-mode-unknown
    shared-route-dependency sidecar-blocks-waiting-pods sidecar-injected sidecar-not-restricted
    snapshot-in-future snapshot-missing snapshot-required snapshot-too-old snapshot-unknown sshd-config-unknown
    sshd-forwarding-disabled sshd-gssapi sshd-jump-forbidden sshd-max-sessions sshd-max-startups
    sshd-per-source-max-startups sshd-per-source-penalties sshd-use-dns state-filesystem-unknown
    state-on-hypervisor-share state-on-network-filesystem state-on-remote-disk storage-class-binding-unknown
    storage-class-immediate-binding storage-class-missing storage-class-node-local storage-class-retains-volumes
    storage-class-static systemd-unresponsive taint-not-tolerated tools-unknown uid-unknown
    unwatched-etcd-needs-reason worker-etcd-not-watched workers-only-has-control-plane
    workload-requirement-not-met""",
)
