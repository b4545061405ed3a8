"""The words that every room of the house uses: frozen records without behaviour or I/O.

Times are seconds. `at_s` is always seconds since the run's anchor on CLOCK_BOOTTIME (it goes on
while a laptop sleeps), never wall-clock time: the journal header holds the one wall-clock anchor.
Missing values are None and mean *unknown*; nothing turns them into a zero (I4).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor import wire

ParamValue = str | int | float | bool


class Role(StrEnum):
    """What a host is to a run. One host may have several roles.

    `ETCD` marks the members of the cluster's etcd when some of them run outside the control plane.
    """

    CONTROL_PLANE = "control_plane"
    WORKER = "worker"
    BYSTANDER = "bystander"
    ETCD = "etcd"


class Transport(StrEnum):
    """Which backend reaches a host."""

    PARAMIKO = "paramiko"
    OPENSSH = "openssh"
    LOCAL = "local"


@wire.names("address port user key_path host_key known_hosts_path jumps")
@dataclass(frozen=True, slots=True)
class Route:
    """One way to log in to a host. `address` is an IP address: abort never asks DNS.

    `host_key` is the pinned public key ("ssh-ed25519 AAAA…"); without one, `known_hosts_path` must
    vouch for the host. `jumps` are dialled in order, outermost first.
    """

    address: str
    port: int = 22
    user: str = "root"
    key_path: str | None = None
    host_key: str | None = None
    known_hosts_path: str | None = None
    jumps: tuple["Route", ...] = ()


@wire.names(
    "name routes roles become transport etcd_metrics_url etcd_data_dir scratch_dir apiserver_url",
    "fence hypervisor fence_check ceph_pools openstack_server openstack_cloud protected",
    "no_etcd_reason?",
    "ceph_secondary_pools?",
)
@dataclass(frozen=True, slots=True)
class Host:
    """A machine as the inventory has it. `become` means: commands run under `sudo -n`.

    `fence` is the argv that cuts the host's power from here, the last resort (empty: none known);
    `fence_check` is the argv of its harmless form, which only asks for the power's state.
    `hypervisor` names the machine that it stands on, by the operator's word; None: nobody said.
    `ceph_pools` are all that its disks are in, by the same word. `openstack_server` is its id in
    `openstack_cloud`, an entry of the operator's clouds.yaml. `protected`: its inventory forbids
    changes; said by each host, because hosts are all that an emergency knows of an inventory.
    `no_etcd_reason` is the operator's statement that the host runs no etcd; preflight verifies it.
    `ceph_secondary_pools` hold only parent images, metadata, or disks without load or etcd.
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

    @property
    def is_dedicated_etcd(self) -> bool:
        """Whether the host runs only external etcd: it is not a node, and never carries load."""
        return self.roles == {Role.ETCD}


@wire.names(
    "cluster hosts kubeconfig_path context cluster_uid load_image disposable recover_unattended",
    "bystanders_none_reason ceph_conf_path ceph_user ceph_cluster_id source_path",
)
@dataclass(frozen=True, slots=True)
class Inventory:
    """The hosts of one cluster and its bystanders, as read from an Ansible inventory.

    `bystanders_none_reason` is the written reason of an operator who says that there are none;
    None together with no bystander host means that nobody has answered the question.
    `disposable` is true only where the inventory says so (the lab): proven shared storage may be
    overridden there and nowhere else. `recover_unattended`: a run may recover its etcd by itself.
    `kubeconfig_path` and `context` say which API it is meant with (None: what kubectl would use);
    `cluster_uid`, the UID of its kube-system namespace, pins the cluster, whatever its names and
    addresses may come to mean. `ceph_conf_path` leads to the Ceph that may be asked about storage
    (None: none is), as `ceph_user`; `ceph_cluster_id` is what StorageClasses call it.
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

    def with_role(self, role: Role) -> tuple[Host, ...]:
        """The hosts that have `role`, in inventory order."""
        return tuple(host for host in self.hosts if role in host.roles)

    def host(self, name: str) -> Host:
        """The host called `name`. Raises KeyError when there is none."""
        for host in self.hosts:
            if host.name == name:
                return host
        raise KeyError(name)


class Comparison(StrEnum):
    """Which side of the limit is bad."""

    ABOVE = "above"
    BELOW = "below"


class GateAction(StrEnum):
    """What a firing gate does: `warn` is reported, `stop` aborts the run."""

    WARN = "warn"
    STOP = "stop"


@wire.names("signal comparison limit hold_s window_s action")
@dataclass(frozen=True, slots=True)
class Gate:
    """A limit on a signal, applied to each source (host) that reports it.

    `hold_s` 0 fires on the first bad sample; otherwise the signal must be bad for that long without
    a good sample between. `window_s` is the span over which a counting signal is summed (0: each
    sample alone). A stale signal fires like a breach (I4).
    """

    signal: str
    comparison: Comparison
    limit: float
    hold_s: float = 0.0
    window_s: float = 0.0
    action: GateAction = GateAction.STOP


class Subject(StrEnum):
    """What a signal is about, hence which hosts must report it."""

    ETCD = "etcd"
    APISERVER = "apiserver"
    HOST = "host"


@dataclass(frozen=True, slots=True)
class SignalSpec:
    """A signal that probes report: its name ends in its unit. Stale after 3 × `period_s`."""

    name: str
    subject: Subject
    period_s: float
    meaning: str


@wire.names("at_s signal source value n detail")
@dataclass(frozen=True, slots=True)
class Sample:
    """One reading of one signal at one source. `value` None = asked, and no answer that counts.

    `n` is the number of observations behind the value where there is one (fsyncs in the window);
    `detail` says why a value is None, or is empty.
    """

    at_s: float
    signal: str
    source: str
    value: float | None
    n: int | None = None
    detail: str = ""


@wire.names("at_s gate source value since_s stale")
@dataclass(frozen=True, slots=True)
class Breach:
    """A gate that fired: which, where, on what value (None: stale), since when."""

    at_s: float
    gate: Gate
    source: str
    value: float | None
    since_s: float
    stale: bool = False


@dataclass(frozen=True, slots=True)
class Taint:
    """A taint of a Kubernetes node."""

    key: str
    effect: str
    value: str = ""


@wire.names("key operator value effect")
@dataclass(frozen=True, slots=True)
class Toleration:
    """A toleration of a Kubernetes pod. An empty `effect` matches every effect."""

    key: str
    operator: str = "Equal"
    value: str = ""
    effect: str = ""


@wire.names("blocks seed share move_leader")
@dataclass(frozen=True, slots=True)
class Turns:
    """The same load in turns on each node alone and on all of them together (core.arms).

    `seed` draws the order of each of the `blocks`. `share` are the parameters that differ for each
    node where all carry the load, so that its total stays the same. `move_leader`: the load stays
    on its one node instead, and etcd is led from there in one turn and from elsewhere in another.
    """

    blocks: int
    seed: int
    share: Mapping[str, ParamValue]
    move_leader: bool = False


@wire.names("params said")
@dataclass(frozen=True, slots=True)
class Level:
    """Parameters of a soak that an earlier run gave, and from where; or none, and why not."""

    params: Mapping[str, ParamValue]
    said: str


@wire.names("name kind needs stands_on")
@dataclass(frozen=True, slots=True)
class Later:
    """A phase that a run leaves to the one that goes on from it (core.needs)."""

    name: str
    kind: str
    needs: tuple[str, ...] = ()
    stands_on: tuple[str, ...] = ()


@wire.names(
    "name kind nodes hold_s deadline_s warm_up_s cool_down_s gates needs params steps turns",
    "stands_on levels tolerations? control_plane_nodes?",
)
@dataclass(frozen=True, slots=True)
class Phase:
    """One phase of a phase file, validated. Durations in seconds. `needs` names earlier phases:
    when one of them comes to no good result, this one is passed over. Those that it `stands_on`
    are judged before it starts, and none may have failed. `levels` are in `params` already.

    `nodes` are inventory names chosen at planning. `steps` override `params` one after the other,
    each held for `hold_s`; a phase without steps has one empty step. With `turns` it has no other
    and becomes a step each turn. `deadline_s` bounds each step's load from its start, whatever else
    fails (I2).

    `tolerations` come from the phase file and apply to every Job. The Jobs on `control_plane_nodes`
    also tolerate the control-plane taints (core.taints).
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
    turns: Turns | None = None
    stands_on: tuple[str, ...] = ()
    levels: tuple[Level, ...] = ()
    tolerations: tuple[Toleration, ...] = ()
    control_plane_nodes: tuple[str, ...] = ()


class ApiVerb(StrEnum):
    """What API load asks of a server (core.api_load)."""

    LIST = "list"
    WATCH = "watch"
    CREATE = "create"
    DELETE = "delete"


class Trip(StrEnum):
    """What a guard may hold its host to by itself (docs/guard-protocol.md)."""

    PSI_CPU_SOME = "psi_cpu_some"
    PSI_IO_SOME = "psi_io_some"
    PSI_IO_FULL = "psi_io_full"
    PSI_MEMORY_SOME = "psi_memory_some"
    PSI_MEMORY_FULL = "psi_memory_full"
    FLUSH = "flush"
    ETCD_FSYNC = "etcd_fsync"


@wire.names("trip above window_s")
@dataclass(frozen=True, slots=True)
class TripLimit:
    """A guard kills when its host is above this. `above` is a share of `window_s` for stalls,
    seconds for the mean flush and for an fsync; None, for an fsync: half the election time-out. For
    fsyncs `window_s` is how long etcd may give no answer."""

    trip: Trip
    above: float | None
    window_s: float


TRIP_LIMITS = (
    TripLimit(Trip.PSI_IO_FULL, 0.95, 30.0),
    TripLimit(Trip.PSI_MEMORY_FULL, 0.6, 30.0),
    TripLimit(Trip.FLUSH, 0.5, 5.0),
    TripLimit(Trip.ETCD_FSYNC, None, 30.0),
)
"""What holds unless the phase file says otherwise; docs/guard-protocol.md gives the sources. None
on the CPU: a load that saturates it is what a CPU phase is for."""


@wire.names("beat_timeout_s limits")
@dataclass(frozen=True, slots=True)
class GuardRules:
    """When the guards of a run kill by themselves, apart from the end of channel and deadline.
    `beat_timeout_s` is 2 to 30."""

    beat_timeout_s: float = 5.0
    limits: tuple[TripLimit, ...] = TRIP_LIMITS


@wire.names("name baseline_s phases source_path guard recover_s")
@dataclass(frozen=True, slots=True)
class Suite:
    """A whole phase file. `baseline_s` is watched without load before each phase. `recover_s`:
    how long a run may recover etcd by itself after a breach; None: it only shows how."""

    name: str
    baseline_s: float
    phases: tuple[Phase, ...]
    source_path: str = ""
    guard: GuardRules = GuardRules()
    recover_s: float | None = None


@wire.names(
    "index phase kind nodes params warm_up_s hold_s cool_down_s deadline_s gates leader",
    "tolerations? control_plane_nodes?",
)
@dataclass(frozen=True, slots=True)
class Step:
    """One piece of load: a phase's step on its nodes, with its parameters merged.

    `index` counts steps over the whole suite from 0 and is the step's identity in a run. `leader`
    is the host whose etcd is made to lead before the load starts; empty: whoever leads goes on.
    `tolerations` and `control_plane_nodes` are as in `Phase`.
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


@wire.names(
    "run cluster suite baseline_s steps guarded sources periods_s deadline_s namespace image",
    "storage_notes accepted beat_timeout_s limits recover_s needs storage_apart members later",
    "levels",
    tag="Plan",
)
@dataclass(frozen=True, slots=True)
class Plan:
    """What a run will do, complete before anything is touched.

    `guarded` names every host that must be armed: control plane, bystanders, load hosts.
    `sources` names, for each signal, the hosts that must report it, and `periods_s` how often.
    `storage_notes` are the sentences about storage isolation that head plan and report;
    `storage_apart` has each etcd's host, and how the storage itself proved that no load of the run
    is on its disks.
    `accepted` are failures of preflight that the operator accepted, with the reason; they head the
    report as well. `deadline_s` is the worst-case end of all load, from the run's anchor. `limits`
    are what the guards hold their hosts to by themselves. `recover_s` is that of the suite. `needs`
    has the phases that need others, by name. `members` are the hosts of the cluster's etcd where a
    step says who leads it; else empty. `later` are phases of the suite that have no steps here;
    `levels` say, by phase, where those of a soak came from.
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
    later: tuple[Later, ...] = ()
    levels: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


class HostState(StrEnum):
    """What is known of a host after a kill. Only CLEAN and STOPPED are proof of death (I5)."""

    CLEAN = "CLEAN"
    STOPPED = "STOPPED"
    SURVIVORS = "SURVIVORS"
    UNVERIFIED = "UNVERIFIED"
    UNREACHABLE = "UNREACHABLE"
    KEY_CHANGED = "KEY_CHANGED"


PROVEN = frozenset({HostState.CLEAN, HostState.STOPPED})


@wire.names("pid comm state wchan age_s")
@dataclass(frozen=True, slots=True)
class Survivor:
    """A marked process that outlived the kill. `wchan` is the kernel function it waits in."""

    pid: int
    comm: str
    state: str
    wchan: str
    age_s: float


@wire.names("host state stopped survivors took_s detail cause late_s instead uptime_s?")
@dataclass(frozen=True, slots=True)
class HostProof:
    """The evidence of one host after a kill: `stopped` processes were killed there by it.

    `took_s` is from the order to the host's last word; None when there was none. `cause`: why the
    run had been killed there before this kill; empty where it had not, or nobody said so. `late_s`:
    for how long after its last word the host goes on killing load that starts late; 0: not at all,
    None: it did not say. `instead`: the runs that have a guard there, by the word of a host on
    which this one never had any; None: it had, or the host did not say. `uptime_s`: the host's
    uptime when it scanned for load; None if it was not reported.
    """

    host: str
    state: HostState
    stopped: int = 0
    survivors: tuple[Survivor, ...] = ()
    took_s: float | None = None
    detail: str = ""
    cause: str = ""
    late_s: float | None = None
    instead: tuple[str, ...] | None = None
    uptime_s: float | None = None


class StopReason(StrEnum):
    """Why load is stopped: one stop path, and its cause in journal and verdict."""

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
    DEADLINE = "deadline"
    START_FAILED = "start_failed"
    LEFTOVERS = "leftovers"
    INTERNAL = "internal"


class Verdict(StrEnum):
    """The answer of a step or a run. On merging, fail beats unknown beats pass."""

    PASS = "pass"
    FAIL = "fail"
    UNKNOWN = "unknown"


@wire.names("node verdict metrics problems")
@dataclass(frozen=True, slots=True)
class LoadResult:
    """What a load tool reported from one node: `metrics` with units in their names.

    `verdict` is UNKNOWN when the output is missing, cut, or contradicts the exit code; `problems`
    says so in words (exit codes lie: docs/signals.md).
    """

    node: str
    verdict: Verdict
    metrics: Mapping[str, float] = field(default_factory=dict)
    problems: tuple[str, ...] = ()
