"""Frozen records shared by all packages, without behaviour or I/O.

Times are in seconds. `at_s` is the time since the run's anchor on CLOCK_BOOTTIME, which keeps counting during suspend.
The only wall-clock anchor is in the journal header. None means unknown and is never converted to zero (I4).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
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


ParamValue = str | int | float | bool
RUN_ID_PATTERN = "[a-z0-9][a-z0-9-]{0,62}"
"""Must match `is_run_id` in guard/lib.sh."""
API_ENDPOINT_SOURCE = "api-endpoint"
"""The source of the API signals in workers-only mode, where they are read from the kubeconfig's endpoint."""
HEALTH_SIGNAL = "health_check_ok"
"""Its sources are the names of the inventory's health checks."""


class Role(StrEnum):
    """A host's role in a run. A host may have several.

    `ETCD` marks the etcd members when some of them run outside the control plane.
    """

    CONTROL_PLANE = "control_plane"
    WORKER = "worker"
    BYSTANDER = "bystander"
    ETCD = "etcd"


class Transport(StrEnum):
    """The backend used to reach a host."""

    PARAMIKO = "paramiko"
    OPENSSH = "openssh"
    LOCAL = "local"


@wire.names(
    optional=[
        "name",
        "host_key_alias",
        "extra_key_paths",
        "extra_known_hosts_paths",
        "certificate_paths",
        "agent_socket",
        "proxy_command",
        "is_agent_optional",
    ]
)
@dataclass(frozen=True, slots=True)
class Route:
    """SSH login details for a host. `address` is an IP address, because abort never uses DNS.

    `host_key` is the pinned public key ("ssh-ed25519 AAAA…"). Without it, `known_hosts_path` must list the host.
    `jumps` are ordered outermost first.

    The remaining fields are pinned from ssh_config. `name` is the host name that was resolved to `address`, and
    `host_key_alias` the name under which known_hosts files and host certificates list the host. `agent_socket` is set
    only if the login needs an SSH agent. `proxy_command` is an argv, with its tokens expanded, that replaces the TCP
    connection. `address` may be a name only where a jump host or the proxy command resolves it.
    `is_agent_optional` means that `key_path` is tried alone first, and the agent only if that login fails.
    """

    address: str
    port: int = 22
    user: str = "root"
    key_path: str | None = None
    host_key: str | None = None
    known_hosts_path: str | None = None
    jumps: tuple[Route, ...] = ()
    name: str | None = None
    host_key_alias: str | None = None
    extra_key_paths: tuple[str, ...] = ()
    extra_known_hosts_paths: tuple[str, ...] = ()
    certificate_paths: tuple[str, ...] = ()
    agent_socket: str | None = None
    proxy_command: tuple[str, ...] = ()
    is_agent_optional: bool = False


@wire.names(
    optional=[
        "no_etcd_reason",
        "ceph_secondary_pools",
        "etcd_ca_file",
        "etcd_cert_file",
        "etcd_key_file",
        "election_timeout_s",
        "lacks_tls_client",
        "discovered_fields",
        "internal_ip",
    ]
)
@dataclass(frozen=True, slots=True)
class Host:
    """An inventory host. With `become`, commands run under `sudo -n`.

    `fence` is the local command that powers the host off (empty: none), and `fence_check` only queries the power state.
    `hypervisor` and `ceph_pools` (all pools that hold its disks) are declared by the operator. `ceph_secondary_pools`
    hold only parent images, metadata, or disks without load or etcd. `openstack_server` is the server ID in
    `openstack_cloud`, an entry of clouds.yaml. `protected` forbids changes; it is stored per host because emergency
    commands know only the hosts. `no_etcd_reason` declares that the host runs no etcd, which preflight verifies.

    `etcd_ca_file`, `etcd_cert_file` and `etcd_key_file` are the paths on the host for an https `etcd_metrics_url`.
    `election_timeout_s` is that of the host's etcd. `lacks_tls_client` means that its guard cannot read an https URL.
    `discovered_fields` names the fields whose values were read from the host and not from the inventory.
    `internal_ip` is the node's InternalIP, if `apiserver_url` has another address.
    """

    name: str
    routes: tuple[Route, ...]
    roles: frozenset[Role] = frozenset()
    become: bool = False
    transport: Transport = Transport.PARAMIKO
    etcd_metrics_url: str | None = None
    etcd_data_dir: str | None = None
    scratch_dir: str | None = None
    apiserver_url: str | None = None
    fence: tuple[str, ...] = ()
    hypervisor: str | None = None
    fence_check: tuple[str, ...] = ()
    ceph_pools: tuple[str, ...] = ()
    openstack_server: str | None = None
    openstack_cloud: str | None = None
    protected: bool = False
    no_etcd_reason: str | None = None
    ceph_secondary_pools: tuple[str, ...] = ()
    etcd_ca_file: str | None = None
    etcd_cert_file: str | None = None
    etcd_key_file: str | None = None
    election_timeout_s: float | None = None
    lacks_tls_client: bool = False
    discovered_fields: tuple[str, ...] = ()
    internal_ip: str | None = None

    @property
    def is_dedicated_etcd(self) -> bool:
        """Whether the host runs only external etcd: it is not a node, and never carries load."""
        return self.roles == {Role.ETCD}


@wire.names()
@dataclass(frozen=True, slots=True)
class Taint:
    """A taint of a Kubernetes node."""

    key: str
    effect: str
    value: str = ""


class ExclusionReason(StrEnum):
    """Why placement by role passes over a node. NODE_CONDITION: it has a taint such as disk-pressure. DEPARTED: the API
    does not list it. TAINTED: it has other taints, so only phases that tolerate them choose it.
    UNKNOWN: a journal has a reason that this version does not know."""

    OPERATOR = "operator"
    DEPARTED = "departed"
    WINDOWS = "windows"
    NOT_READY = "not_ready"
    CORDONED = "cordoned"
    NODE_CONDITION = "node_condition"
    TAINTED = "tainted"
    UNKNOWN = "unknown"


@wire.names(optional=["taints"])
@dataclass(frozen=True, slots=True)
class ExcludedNode:
    """A node that placement by role passes over. `name` is its inventory name, if it has one."""

    name: str
    reason: ExclusionReason
    taints: tuple[Taint, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class MetadataEntry:
    """A label or annotation for stressor's objects of `kind` (empty: all). `section` is labels or annotations."""

    kind: str
    section: str
    key: str
    value: str


@wire.names(optional=["query", "uses_proxy"])
@dataclass(frozen=True, slots=True)
class HealthCheck:
    """A URL of one of the operator's own services. Its bearer token is in `token_file` or in the variable `token_env`.

    `url` may be shown and stored. Its `query` is kept apart, because that may hold a secret.
    """

    name: str
    url: str
    timeout_s: float
    ca_file: str | None = None
    token_file: str | None = None
    token_env: str | None = None
    query: str = field(default="", repr=False)
    uses_proxy: bool = False


@wire.names(
    optional=["workers_only", "pull_secret", "excluded_nodes", "object_metadata", "health_checks", "load_image_file"]
)
@dataclass(frozen=True, slots=True)
class Inventory:
    """The hosts of one cluster and its bystanders, read from an Ansible inventory.

    `bystanders_none_reason` declares that there are no bystanders; None without any bystander host means that they are
    not configured. Only a `disposable` cluster (the lab) may override proven shared storage. `recover_unattended` lets
    a run recover etcd automatically. `kubeconfig_path` and `context` select the API (None: kubectl's default).
    `cluster_uid`, the UID of the kube-system namespace, pins the cluster even if names or addresses are reused.
    `ceph_conf_path` and `ceph_user` give access to Ceph (None: do not query it), and `ceph_cluster_id` is its ID in
    StorageClasses. `workers_only` declares a managed cluster, whose control plane and etcd cannot be reached.
    `pull_secret` names a Secret (NAMESPACE/NAME) or a docker config file, and never holds its contents.
    `excluded_nodes` come from --exclude-node and from the API, not from the file. Their hosts stay in `hosts`.
    `object_metadata` is added to the Kubernetes objects that stressor creates.
    """

    cluster: str
    hosts: tuple[Host, ...]
    kubeconfig_path: str | None = None
    context: str | None = None
    cluster_uid: str | None = None
    load_image: str | None = None
    disposable: bool = False
    recover_unattended: bool = False
    bystanders_none_reason: str | None = None
    ceph_conf_path: str | None = None
    ceph_user: str | None = None
    ceph_cluster_id: str | None = None
    source_path: str = ""
    workers_only: bool = False
    pull_secret: str | None = None
    excluded_nodes: tuple[ExcludedNode, ...] = ()
    object_metadata: tuple[MetadataEntry, ...] = ()
    health_checks: tuple[HealthCheck, ...] = ()
    load_image_file: str | None = None
    """An archive from which the load image is imported, so that no builder is needed."""

    def list_hosts_with_role(self, role: Role) -> tuple[Host, ...]:
        """Return the hosts with `role`, in inventory order."""
        return tuple(host for host in self.hosts if role in host.roles)

    def get_host(self, name: str) -> Host:
        """Return the host called `name`. Raises KeyError."""
        for host in self.hosts:
            if host.name == name:
                return host
        raise KeyError(name)


class Comparison(StrEnum):
    """Which side of the limit is a breach."""

    ABOVE = "above"
    BELOW = "below"


class GateAction(StrEnum):
    """What a firing gate does: `warn` is reported, `stop` aborts the run."""

    WARN = "warn"
    STOP = "stop"


@wire.names()
@dataclass(frozen=True, slots=True)
class Gate:
    """A limit on a signal, applied to each host that reports it.

    The signal must breach continuously for `hold_s` (0: the first sample fires). A counting signal is summed over
    `window_s` (0: not summed). A stale signal fires like a breach (I4).
    """

    signal: str
    comparison: Comparison
    limit: float
    hold_s: float = 0.0
    window_s: float = 0.0
    action: GateAction = GateAction.STOP


HEALTH_GATE = Gate(HEALTH_SIGNAL, Comparison.BELOW, 1.0, hold_s=5.0)


class SignalSubject(StrEnum):
    """The component that a signal measures, which determines the hosts that must report it.

    ETCD includes the bystanders' etcd, and CLUSTER_ETCD does not. HEALTH_CHECK comes from no host.
    """

    ETCD = "etcd"
    CLUSTER_ETCD = "cluster_etcd"
    APISERVER = "apiserver"
    HOST = "host"
    HEALTH_CHECK = "health_check"


@dataclass(frozen=True, slots=True)
class SignalSpec:
    """A signal definition. The name ends in the unit. A signal is stale after 3 × `period_s`."""

    name: str
    subject: SignalSubject
    period_s: float
    meaning: str


@wire.names(optional=["threshold"])
@dataclass(frozen=True, slots=True)
class Sample:
    """One reading of a signal from one source.

    `value` is None if there was no valid answer, and `detail` then gives the reason. `n` is the number of underlying
    observations, such as fsyncs in the window. If `value` counts slow ones, `threshold` is what they exceeded.
    """

    at_s: float
    signal: str
    source: str
    value: float | None
    n: int | None = None
    detail: str = ""
    threshold: float | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class Breach:
    """A gate that fired at `source`. `value` is None if the signal was stale."""

    at_s: float
    gate: Gate
    source: str
    value: float | None
    since_s: float
    stale: bool = False


@wire.names()
@dataclass(frozen=True, slots=True)
class Toleration:
    """A toleration of a Kubernetes pod. An empty `effect` matches every effect."""

    key: str
    operator: str = "Equal"
    value: str = ""
    effect: str = ""


@wire.names(optional=["spread"])
@dataclass(frozen=True, slots=True)
class BlockDesign:
    """A randomised block design: the same load on each node alone and on all nodes together.

    `seed` determines the order within each of the `blocks`. `share` holds the per-node parameters that keep the total
    load constant on all nodes. Without `spread`, the load is never on all nodes together.
    """

    blocks: int
    seed: int
    share: Mapping[str, ParamValue]
    spread: bool = True


class ProbeVerb(StrEnum):
    """The request types of the latency probe."""

    GET = "get"
    LIST = "list"
    WRITE = "write"


@wire.names(optional=["skipped", "first_error"])
@dataclass(frozen=True, slots=True)
class ProbeWindow:
    """A histogram of the probe's requests of one type to one API server that were due from `from_s` to `to_s`.

    `counts` holds (bucket, count) for the successful requests; `stats.latency` defines the buckets. `timeouts` got no
    answer in time. `errors` were refused or answered with an error. The probe itself could not send or time `skipped`
    requests, so their result is unknown; journals before version 3 count them as timeouts.
    """

    server: str
    verb: ProbeVerb
    from_s: float
    to_s: float
    counts: tuple[tuple[int, int], ...]
    timeouts: int = 0
    errors: int = 0
    skipped: int = 0
    first_error: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class Objective:
    """On each API server, `share` of the probe's writes must succeed within `within_s`."""

    within_s: float = 1.0
    share: float = 0.99


DEFAULT_OBJECTIVE = Objective()
MAX_PROBED_SERVERS = 9
SEARCH_PROBE_PER_S = 9.2
"""The probe's requests to all API servers together in a capacity search. Its 5.5 writes a second give a hold of 120 s
the 630 that show 99% with two misses. More would take a noticeable share of what a small cluster can serve."""
PROBE_WRITE_SHARE = 0.6
"""Of the probe's requests, where it may write."""


@wire.names(optional=["warm_up_s", "confirm_steps", "wind_down_s", "usual_fill_s"])
@dataclass(frozen=True, slots=True)
class RampLevel:
    """A load level that a ramp may choose: its size in the ramp's unit, and the parameters that produce it.

    `warm_up_s` is set if the level needs less time than the planned steps, which are at the ceiling. After a hold,
    its load takes `wind_down_s` to end. `confirm_steps` is above 1 only in the plans of releases up to 0.3.
    Where the node sets the pace, those times are limits, and the fill and the drain each take about `usual_fill_s`.
    """

    value: float
    params: Mapping[str, ParamValue]
    warm_up_s: float | None = None
    confirm_steps: int = 1
    wind_down_s: float = 0.0
    usual_fill_s: float | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class LoadLimit:
    """A limit on a metric of each node's result, in a capacity search. `title` names the metric for the operator.

    A level that breaks it has missed. With `is_shortfall`, the load merely stayed below its level: the trial counts,
    but no higher level runs. With `is_share_of_level`, `limit` is a multiple of the level's size.
    """

    metric: str
    title: str
    comparison: Comparison
    limit: float
    is_share_of_level: bool = False
    is_shortfall: bool = False


@wire.names(
    optional=["time_budget_s", "backlog_metric", "is_rate", "has_final_margins", "is_self_paced", "has_large_rises"]
)
@dataclass(frozen=True, slots=True)
class SearchRules:
    """What makes a ramp a capacity search. It starts at `first_level`, and each rise adds the share `growth`.

    `achieved_metric` is the metric of a node's result that gives the load's real size, or is empty. `margins` are
    safety margins besides those of every search. One that only warns is ignored where it is already exceeded without
    load. One that stops ends the search. `load_budget` bounds the sum of each step's level times its seconds.
    No trial is chosen later than `time_budget_s` after the first one started. The run's deadline relies on that (I2).

    With `backlog_metric`, which gives the load's mean latency, the controller bounds its requests in flight.
    `is_rate`: the throughput is measured again after the confirmation. `has_final_margins`: none gets another try.
    `is_self_paced`: the node sets the load's pace, and a level only caps it.
    `has_large_rises`: a rise that meets the objective by far may be followed by one of twice the growth.
    """

    growth: float
    first_level: int = 0
    limits: tuple[LoadLimit, ...] = ()
    achieved_metric: str = ""
    margins: tuple[Gate, ...] = ()
    load_budget: float | None = None
    time_budget_s: float | None = None
    backlog_metric: str = ""
    is_rate: bool = False
    has_final_margins: bool = False
    is_self_paced: bool = False
    has_large_rises: bool = False


@wire.names(optional=["fills_memory", "rules"])
@dataclass(frozen=True, slots=True)
class Ramp:
    """The levels of a capacity search, which tries at most `max_steps` of them.

    `levels` ascend, and the last is the ceiling. A rise spans `stride` levels. `available` is what pods can use on the
    node, in `unit` (None: unknown or not applicable). With `fills_memory`, the search goes on only while no node has
    run out of memory.

    Journals up to release 0.4 also have ramps without `rules`, which looked for the knee of latency. In those, a level
    is bad if a metric of its load's result exceeds its entry in `limits`.
    """

    unit: str
    levels: tuple[RampLevel, ...]
    stride: int
    max_steps: int
    available: float | None = None
    limits: Mapping[str, float] = field(default_factory=dict)
    fills_memory: bool = False
    rules: SearchRules | None = None


@wire.names(
    renamed={"start": "from", "ceiling": "to", "allows_all_etcd_hosts": "all_etcd_hosts"},
    optional=["growth", "margins", "load_budget"],
)
@dataclass(frozen=True, slots=True)
class RampRange:
    """A phase's `ramp` as written (None: the default). Planning turns it into a `Ramp`.

    Planning takes its `margins` and `load_budget` from the cluster.
    """

    start: ParamValue | None = None
    ceiling: ParamValue | None = None
    allows_all_etcd_hosts: bool = False
    growth: ParamValue = "25%"
    margins: tuple[Gate, ...] = ()
    load_budget: float | None = None


class RampStopReason(StrEnum):
    """Why a ramp ended. BRACKETED: a bad level lies directly above the highest good one, or is the lowest level.
    SHORTFALL: the load could not reach a level. UNCONFIRMED: levels were good in short trials, but not in long ones.
    ETCD_SPACE: etcd's database reached its safety margin. SATURATED: the cluster served less than was offered."""

    BRACKETED = "bracketed"
    CEILING = "ceiling"
    NEAR_GATE = "near_gate"
    NOT_RECOVERED = "not_recovered"
    INVALID_STEP = "invalid_step"
    STEP_LIMIT = "step_limit"
    OUT_OF_MEMORY = "out_of_memory"
    SHORTFALL = "shortfall"
    UNCONFIRMED = "unconfirmed"
    ETCD_SPACE = "etcd_space"
    SATURATED = "saturated"


@wire.names(optional=["confirmed_level", "limit_step", "skips_idle_check"])
@dataclass(frozen=True, slots=True)
class RampStop:
    """The end of a ramp. `detail` explains it to the operator.

    A capacity search has an answer only with a `confirmed_level`. `limit_step` is the step that showed its limit.
    `skips_idle_check`: no request missed and another search follows, so a later good trial stands for the check.
    """

    reason: RampStopReason
    detail: str
    confirmed_level: int | None = None
    limit_step: int | None = None
    skips_idle_check: bool = False


@wire.names(renamed={"explanation": "said"})
@dataclass(frozen=True, slots=True)
class SoakLevel:
    """Soak parameters derived from an earlier run. `explanation` gives their source, or why there are none."""

    params: Mapping[str, ParamValue]
    explanation: str


@wire.names(renamed={"depends_on": "stands_on"}, optional=["optional_sources"])
@dataclass(frozen=True, slots=True)
class DeferredPhase:
    """A phase that is deferred to a follow-up run."""

    name: str
    kind: str
    needs: tuple[str, ...] = ()
    depends_on: tuple[str, ...] = ()
    optional_sources: tuple[str, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class UnmeasuredPhase:
    """An optional phase that cannot run safely on this cluster. `command` measures it once `reason` is dealt with."""

    name: str
    kind: str
    reason: str
    command: str


class NodeRule(StrEnum):
    """How a phase's one node is chosen from the state of the cluster."""

    ETCD_LEADER = "etcd_leader"
    SMALLEST = "smallest"
    FIRST_WITH_ROOM = "first_with_room"


@wire.names()
@dataclass(frozen=True, slots=True)
class NodeChoice:
    """A placement that only the cluster can decide. Until then, the phase's node is the first of `candidates`."""

    rule: NodeRule
    candidates: tuple[str, ...]


@wire.names(
    renamed={"depends_on": "stands_on", "is_optional": "optional"},
    optional=[
        "tolerations",
        "control_plane_nodes",
        "ramp",
        "repeats_after_stall",
        "ramp_range",
        "objective",
        "pinned_params",
        "is_optional",
        "node_choice",
        "optional_sources",
    ],
)
@dataclass(frozen=True, slots=True)
class Phase:
    """A validated phase of a phase file.

    The phase is skipped if one of the earlier phases in `needs` has no good result. The phases in `depends_on` are
    evaluated before it starts and must not have failed, except for `optional_sources`: a soak in stages leaves out
    their load instead. `levels` are already merged into `params`.

    `nodes` are inventory names chosen during planning. Each of `steps` overrides `params` and is held for `hold_s`. A
    phase without steps has one empty step, and with `turns` it gets one step per round. `deadline_s` bounds each step's
    load from its start, whatever else fails (I2).

    `tolerations` apply to every Job. The Jobs on `control_plane_nodes` also tolerate the control-plane taints.

    `objective` is None unless the phase sets one. `pinned_params` are the operator's, so planning keeps them.
    A phase that `is_optional` is left out where it cannot run safely. With `repeats_after_stall`, each step has a
    spare one.
    """

    name: str
    kind: str
    nodes: tuple[str, ...]
    hold_s: float
    deadline_s: float
    warm_up_s: float = 0.0
    cool_down_s: float = 0.0
    gates: tuple[Gate, ...] = ()
    needs: tuple[str, ...] = ()
    params: Mapping[str, ParamValue] = field(default_factory=dict)
    steps: tuple[Mapping[str, ParamValue], ...] = ({},)
    turns: BlockDesign | None = None
    depends_on: tuple[str, ...] = ()
    levels: tuple[SoakLevel, ...] = ()
    tolerations: tuple[Toleration, ...] = ()
    control_plane_nodes: tuple[str, ...] = ()
    ramp: Ramp | None = None
    repeats_after_stall: bool = False
    ramp_range: RampRange | None = None
    objective: Objective | None = None
    pinned_params: tuple[str, ...] = ()
    is_optional: bool = False
    node_choice: NodeChoice | None = None
    optional_sources: tuple[str, ...] = ()


class ApiVerb(StrEnum):
    """The request types of the API workload."""

    LIST = "list"
    WATCH = "watch"
    CREATE = "create"
    DELETE = "delete"


class Trip(StrEnum):
    """A host metric that a guard can enforce locally."""

    PSI_CPU_SOME = "psi_cpu_some"
    PSI_IO_SOME = "psi_io_some"
    PSI_IO_FULL = "psi_io_full"
    PSI_MEMORY_SOME = "psi_memory_some"
    PSI_MEMORY_FULL = "psi_memory_full"
    FLUSH = "flush"
    ETCD_FSYNC = "etcd_fsync"


@wire.names()
@dataclass(frozen=True, slots=True)
class TripLimit:
    """A limit above which a guard kills the load.

    For PSI, `above` is a fraction of `window_s`. For the mean flush time and etcd fsync it is in seconds (None for
    fsync: half the election timeout). For fsync, `window_s` is how long etcd metrics may be unavailable.
    """

    trip: Trip
    above: float | None
    window_s: float


TRIP_LIMITS = (
    TripLimit(Trip.PSI_IO_FULL, 0.95, 30.0),
    TripLimit(Trip.PSI_MEMORY_FULL, 0.6, 30.0),
    TripLimit(Trip.FLUSH, 0.5, 5.0),
    TripLimit(Trip.ETCD_FSYNC, None, 30.0),
)
"""Default limits. CPU pressure has none, because CPU phases saturate the CPU on purpose."""


@wire.names()
@dataclass(frozen=True, slots=True)
class GuardRules:
    """When guards kill the load, in addition to channel loss and the deadline. `beat_timeout_s` is 2 to 30."""

    beat_timeout_s: float = 5.0
    limits: tuple[TripLimit, ...] = TRIP_LIMITS


@wire.names(
    optional=["probe_rate_per_s", "follow_up", "soak_for_s", "unmeasured", "has_probe_budget", "tolerate_silence_s"]
)
@dataclass(frozen=True, slots=True)
class Suite:
    """A phase file.

    `baseline_s` is the observation time without load before each phase. `recover_s` is the time allowed for automatic
    etcd recovery after a breach (None: only print the steps). `probe_rate_per_s` is 0 without a latency probe. With
    `follow_up`, deferred phases start automatically. `soak_for_s` is the value of --for, which the soaks already hold.
    The `unmeasured` phases were removed from `phases`. `has_probe_budget`: the file has a capacity search and gives
    no rate for the probe, so its searches use SEARCH_PROBE_PER_S. `tolerate_silence_s` is --tolerate-silence.
    """

    name: str
    baseline_s: float
    phases: tuple[Phase, ...]
    source_path: str = ""
    guard: GuardRules = GuardRules()
    recover_s: float | None = None
    probe_rate_per_s: float = 0.0
    follow_up: bool = False
    soak_for_s: float | None = None
    unmeasured: tuple[UnmeasuredPhase, ...] = ()
    has_probe_budget: bool = False
    tolerate_silence_s: float | None = None


@wire.names(optional=["omission_reason", "fill_s", "drain_s", "usual_fill_s"])
@dataclass(frozen=True, slots=True)
class StepPart:
    """Load of another kind that runs during a step. Without `nodes` it cannot run, and `omission_reason` says why.

    A part with `fill_s` fills the nodes with pods before the step's other load starts, and drains them after its end.
    `fill_s` and `drain_s` are the limits for that, and each takes about `usual_fill_s`.
    """

    kind: str
    nodes: tuple[str, ...]
    params: Mapping[str, ParamValue]
    duration_s: float
    omission_reason: str = ""
    fill_s: float = 0.0
    drain_s: float = 0.0
    usual_fill_s: float = 0.0


@wire.names(
    renamed={"is_spare": "spare"},
    optional=["tolerations", "control_plane_nodes", "parts", "part", "is_spare", "max_extension_s", "verdict_limit_s"],
)
@dataclass(frozen=True, slots=True)
class Step:
    """One load level of a phase, with merged parameters.

    `index` numbers the steps of the whole suite from 0. Only stored runs have a `leader`: the host that
    was made etcd leader first. `parts` run at the same time as the step's own load. `part` is set only in the steps
    that `controller.parts` derives from them. A spare step runs only if a search or a stall needs it.
    `max_extension_s` is the most that idle checks and waits for the probe can add to the step's duration.
    With `verdict_limit_s`, the rest of the phase runs only if this step is judged to have passed, within that time.
    """

    index: int
    phase: str
    kind: str
    nodes: tuple[str, ...]
    params: Mapping[str, ParamValue]
    warm_up_s: float
    hold_s: float
    cool_down_s: float
    deadline_s: float
    gates: tuple[Gate, ...]
    leader: str = ""
    tolerations: tuple[Toleration, ...] = ()
    control_plane_nodes: tuple[str, ...] = ()
    parts: tuple[StepPart, ...] = ()
    part: str = ""
    is_spare: bool = False
    max_extension_s: float = 0.0
    verdict_limit_s: float = 0.0

    @property
    def has_fill(self) -> bool:
        return any(part.fill_s for part in self.parts)

    @property
    def load_deadline_s(self) -> float:
        """The deadline of the load that follows a fill, from its own start. Without a fill, it is `deadline_s`."""
        return self.deadline_s - sum(part.fill_s + part.drain_s for part in self.parts)


@wire.names()
@dataclass(frozen=True, slots=True)
class AcceptedFailure:
    """A preflight failure that the operator accepted. `note` is the line that reports show."""

    check: str
    reason: str
    note: str


@wire.names(
    tag="Plan",
    renamed={"deferred": "later"},
    optional=[
        "workers_only",
        "omitted_gates",
        "election_timeout_s",
        "member_timeouts_s",
        "probe_rate_per_s",
        "ramps",
        "stall_repeat_phases",
        "probe_write_phases",
        "probe_note",
        "objectives",
        "soak_for_s",
        "unmeasured",
        "excluded_nodes",
        "storage_overrides",
        "accepted_failures",
        "search_probe_rate_per_s",
        "shared_probe_phases",
        "tolerate_silence_s",
        "ends_after_outage",
    ],
)
@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that a run will do, computed before any change is made.

    `guarded`: the hosts to arm (control plane, bystanders and load hosts).
    `sources`, `periods_s`: for each signal, the hosts that must report it and how often.
    `deadline_s`: the latest end of all load, from the run's anchor.
    `storage_notes`: storage isolation notes, shown at the top of the plan and the report.
    `storage_apart`: for each etcd host, the evidence that its disks receive no load.
    `storage_overrides`: for each pair of load and etcd without such evidence, why it is allowed. None before preflight.
    `accepted_failures`: the preflight failures that the operator accepted. `accepted` has their notes.
    `limits`: the limits that the guards enforce.
    `needs`: the prerequisites of each phase.
    `members`: the etcd hosts, in a stored run whose steps have a `leader`.
    `deferred`: the phases of the suite that have no steps in this run.
    `levels`: for each soak phase, the source of its load levels.
    `workers_only`: the cluster's own etcd is not watched, and API signals come from its endpoint.
    `omitted_gates`: the signals of the built-in gates that have no source in workers-only mode.
    `election_timeout_s`: the setting that the gates and `limits` are derived from.
    `member_timeouts_s`: the etcd members for which another election timeout is used.
    `probe_rate_per_s`: the latency probe's requests per API server (0: no probe).
    `search_probe_rate_per_s`: in capacity searches, each server's share of SEARCH_PROBE_PER_S, or 0 for no change.
    `shared_probe_phases`: they are no search, but give a capacity answer or stand on one, and have the same rate.
    `probe_write_phases`: in all other phases it only reads. `probe_note`: why it is off or limited.
    `ramps`: by phase. Such a phase's `steps` are the most that it may run, each at its highest load.
    `stall_repeat_phases`: each of their steps has a spare one, which runs in its place if the API stalled.
    `objectives`: by phase, for those that set one.
    `soak_for_s`: the loaded time that `--for` asked of each soak phase, over this run and those that it resumes.
    `unmeasured`: the optional phases that were left out.
    `excluded_nodes`: the nodes that placement by role passed over.
    `tolerate_silence_s`: how long after a guard's last answer a soak continues. None: the default limits apply.
    `ends_after_outage`: after an outage or a failed idle check, all remaining steps and deferred phases are skipped.
    """

    run: str
    cluster: str
    suite: str
    baseline_s: float
    steps: tuple[Step, ...]
    guarded: tuple[str, ...]
    sources: Mapping[str, tuple[str, ...]]
    periods_s: Mapping[str, float]
    deadline_s: float
    namespace: str
    image: str
    storage_notes: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    beat_timeout_s: float = 5.0
    limits: tuple[TripLimit, ...] = ()
    recover_s: float | None = None
    needs: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    storage_apart: Mapping[str, str] = field(default_factory=dict)
    members: tuple[str, ...] = ()
    deferred: tuple[DeferredPhase, ...] = ()
    levels: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    workers_only: bool = False
    omitted_gates: tuple[str, ...] = ()
    election_timeout_s: float = 1.0
    member_timeouts_s: Mapping[str, float] = field(default_factory=dict)
    probe_rate_per_s: float = 0.0
    ramps: Mapping[str, Ramp] = field(default_factory=dict)
    stall_repeat_phases: tuple[str, ...] = ()
    probe_write_phases: tuple[str, ...] = ()
    probe_note: str = ""
    objectives: Mapping[str, Objective] = field(default_factory=dict)
    soak_for_s: float | None = None
    unmeasured: tuple[UnmeasuredPhase, ...] = ()
    excluded_nodes: tuple[ExcludedNode, ...] = ()
    storage_overrides: tuple[str, ...] | None = None
    accepted_failures: tuple[AcceptedFailure, ...] = ()
    search_probe_rate_per_s: float = 0.0
    shared_probe_phases: tuple[str, ...] = ()
    tolerate_silence_s: float | None = None
    ends_after_outage: bool = False

    def add_accepted_failures(self, failures: tuple[AcceptedFailure, ...]) -> Plan:
        """Return the plan with these failures in both fields that record them."""
        notes = tuple(failure.note for failure in failures)
        return replace(self, accepted=self.accepted + notes, accepted_failures=self.accepted_failures + failures)

    def has_probe_budget(self, phase: str) -> bool:
        """Return whether the API servers share SEARCH_PROBE_PER_S in this phase, and are judged together."""
        ramp = self.ramps.get(phase)
        is_search = ramp is not None and ramp.rules is not None
        return bool(self.search_probe_rate_per_s) and (is_search or phase in self.shared_probe_phases)

    def get_probe_rate_per_s(self, phase: str) -> float:
        return self.search_probe_rate_per_s if self.has_probe_budget(phase) else self.probe_rate_per_s

    def get_objective(self, phase: str) -> Objective:
        return self.objectives.get(phase, DEFAULT_OBJECTIVE)

    @property
    def probe_limits_s(self) -> tuple[float, ...]:
        """The latencies that the objectives allow, with the default. The largest is the probe's timeout."""
        return tuple(objective.within_s for objective in (DEFAULT_OBJECTIVE, *self.objectives.values()))

    @property
    def is_adaptive(self) -> bool:
        """Whether the run chooses some of its levels or durations."""
        return bool(self.ramps or self.stall_repeat_phases)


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


@wire.names(optional=["termination"])
@dataclass(frozen=True, slots=True)
class LoadResult:
    """A load tool's result from one node. Metric names include their units.

    `verdict` is UNKNOWN if the output is missing, truncated or contradicts the exit code. `problems` explains why.
    A search never repeats a level whose result has a `termination`.
    """

    node: str
    verdict: Verdict
    metrics: Mapping[str, float] = field(default_factory=dict)
    problems: tuple[str, ...] = ()
    termination: Termination | None = None
