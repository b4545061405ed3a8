"""Data model for etcd members: collected facts, diagnosis results, database usage and ids.

None always means unknown, never "no" (I4): an unreachable host has a `MemberFacts` full of None and a `problem`.
Samples of a counter are all kept, because the rules use their difference.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.framing import format_host_port

TIMEOUT_MARGIN_S = 2.0
"""Added to etcd's request timeout. A working etcd returns an error by then, so only a longer wait is evidence."""


class Distro(StrEnum):
    """The distribution that manages etcd. `OPENSHIFT` and `TALOS` are detected but never modified."""

    KUBEADM = "kubeadm"
    RKE2 = "rke2"
    K3S = "k3s"
    SYSTEMD = "systemd"
    OPENSHIFT = "openshift"
    TALOS = "talos"


USER_HZ = 100
"""Clock ticks per second in /proc, on every Linux ABI (time(7))."""


@wire.names()
@dataclass(frozen=True, slots=True)
class Listener:
    """A listening TCP socket. `queued` is its accept queue (Recv-Q); `pid` is its owner, if known."""

    port: int
    queued: int
    pid: int | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class ThreadState:
    """An etcd thread: its state letter (proc_pid_stat(5)) and its kernel wait channel, empty if none or unknown."""

    tid: int
    state: str
    wchan: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class ProcessInfo:
    """A process, identified by its executable.

    `start_ticks` is field 22 of /proc/PID/stat, in USER_HZ since boot, and detects a recycled pid. `cgroup` is from
    /proc/PID/cgroup.
    """

    pid: int
    exe: str
    start_ticks: int
    cgroup: str = ""
    argv: tuple[str, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class PeerLink:
    """A member's connection to one peer, from its `etcd_network_*` metrics. The id is decimal."""

    member_id: str
    is_active: bool | None = None
    send_failures: int | None = None


@wire.names(optional=["peers"])
@dataclass(frozen=True, slots=True)
class MemberCounters:
    """The counters from one scrape of etcd's /metrics. `at_s` is on the collector's clock."""

    at_s: float
    fsync_count: int | None = None
    fsync_sum_s: float | None = None
    fsync_buckets: tuple[tuple[float, int], ...] = ()
    applied_index: int | None = None
    has_leader: bool | None = None
    is_leader: bool | None = None
    is_learner: bool | None = None
    process_start_unix_s: float | None = None
    slow_apply_count: int | None = None
    heartbeat_failures_count: int | None = None
    db_size_bytes: int | None = None
    db_in_use_bytes: int | None = None
    quota_bytes: int | None = None
    peers: tuple[PeerLink, ...] = ()


@wire.names(optional=["storage_version"])
@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The response of /v3/maintenance/status. Ids are decimal, as the gateway returns them."""

    cluster_id: str
    member_id: str
    leader: str | None
    raft_term: int
    raft_index: int
    applied_index: int
    version: str = ""
    is_learner: bool = False
    errors: tuple[str, ...] = ()
    revision: int = 0
    """The key-value store revision; 0 if unknown."""
    storage_version: str = ""
    """The oldest release that can open the member's data. etcd reports it from 3.6."""


@wire.names()
@dataclass(frozen=True, slots=True)
class ListedMember:
    """One row of /v3/cluster/member/list. `name` is empty for a voter that never started."""

    member_id: str
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False


@wire.names()
@dataclass(frozen=True, slots=True)
class MemberIdentity:
    """The id, name and peer URLs of a member that is being replaced.

    A replacement records them in the data directory before it removes the member.
    """

    member_id: str
    name: str
    peer_urls: tuple[str, ...]


class Alarm(StrEnum):
    """An etcd alarm type."""

    NOSPACE = "NOSPACE"
    CORRUPT = "CORRUPT"


@wire.names()
@dataclass(frozen=True, slots=True)
class RequestResult:
    """The result of one request. `ok` is False for an error response (`detail`), and None for a timeout."""

    ok: bool | None
    took_s: float
    detail: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class KeyValueHash:
    """A hashkv result. It is comparable only with another member's at the same revision."""

    revision: int
    hash: int
    compact_revision: int = 0


@wire.names()
@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate's validity in Unix seconds. `where` is a path, or `served:PORT`."""

    where: str
    begins_unix_s: float
    ends_unix_s: float
    subject: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class FilesystemSpace:
    """Free space and inodes on the data directory's file system, from df."""

    free_bytes: int | None = None
    free_inodes: int | None = None
    device: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class DeviceCounters:
    """/proc/diskstats of the data device: reads and writes (with flushes) since boot, and requests in flight."""

    read_count: int
    write_count: int
    in_flight_count: int


@wire.names()
@dataclass(frozen=True, slots=True)
class RuntimeSocket:
    """The socket of the container runtime that runs etcd. `served` is whether a process listens on it."""

    path: str
    served: bool | None = None


@wire.names(optional=["root"])
@dataclass(frozen=True, slots=True)
class ClientFiles:
    """Host paths of a client certificate that etcd accepts, its key and the CA."""

    ca: str
    cert: str
    key: str
    root: str = ""
    """/proc/PID/root of etcd, for paths that exist only in its container."""


@wire.names()
@dataclass(frozen=True, slots=True)
class Gateway:
    """The address of a member's JSON gateway, as seen from its host."""

    address: str
    port: int

    def __str__(self) -> str:
        return format_host_port(self.address, self.port)


@wire.names()
@dataclass(frozen=True, slots=True)
class ResetFlag:
    """A flag that removes all other members when this one starts, and the file, unit or process that has it."""

    name: str
    source: str


def describe_reset_flags(flags: Iterable[ResetFlag]) -> str:
    """Return a phrase such as `--force-new-cluster in /etc/etcd.env, etcd.service`."""
    sources_by_name: dict[str, list[str]] = {}
    for flag in flags:
        sources_by_name.setdefault(flag.name, []).append(flag.source)
    return " and ".join(f"--{name} in {', '.join(sources)}" for name, sources in sources_by_name.items())


RESET_FLAG_REMEDY = (
    "remove the flag from everything that starts etcd. After changing a unit, run `systemctl daemon-reload`. "
    "If the running process still has the flag then, restart it yourself"
)


@dataclass(frozen=True, slots=True)
class DatabaseSummary:
    """What an etcd database says about itself.

    `revision` is that of its newest key, and 0 without keys. `version` is the oldest etcd that opens it, or empty.
    `cluster_uid` is the UID of the namespace kube-system. `lacks_namespace` is True only if every key was read.
    """

    revision: int
    version: str = ""
    members: tuple[ListedMember, ...] = ()
    cluster_uid: str | None = None
    lacks_namespace: bool = False
    alarms: frozenset[Alarm] = frozenset()

    def describe_other_cluster(self, cluster_uid: str | None) -> str:
        """Return the proof that its keys are not those of the cluster `cluster_uid`, or an empty string."""
        if self.revision == 0 or cluster_uid is None:
            return ""
        if self.lacks_namespace:
            return "it is not from this cluster: it has no namespace kube-system"
        if self.cluster_uid not in (None, cluster_uid):
            return f"it is from cluster {self.cluster_uid}, and this is {cluster_uid}"
        return ""


class DataKind(StrEnum):
    """What a member holds. UNKNOWN may be the newest data, so it never counts as lost (I11)."""

    THIS_CLUSTER = "this_cluster"
    EMPTY = "empty"
    DAMAGED = "damaged"
    OTHER_CLUSTER = "other_cluster"
    UNKNOWN = "unknown"


@wire.names(optional=["version"])
@dataclass(frozen=True, slots=True)
class MemberData:
    """A member's data. The probes read it, and `classify_members` sets `kind` and the two fields about its origin.

    `revision` is 0 without keys, and None if unread. `cluster_uid` is that of kube-system.
    """

    kind: DataKind = DataKind.UNKNOWN
    revision: int | None = None
    cluster_uid: str | None = None
    lacks_namespace: bool = False
    has_wal: bool | None = None
    is_db_damaged: bool = False
    needs_set_aside: bool = False
    is_origin_checked: bool = False
    """True if `cluster_uid` was compared with the known cluster's, and not only with the other members'."""
    version: str = ""
    """The oldest etcd that opens the db. It is read only from a member that serves nothing."""

    @property
    def is_lost(self) -> bool:
        """Whether the member is proven unable to serve this cluster's data."""
        return self.kind in (DataKind.EMPTY, DataKind.DAMAGED, DataKind.OTHER_CLUSTER)


class DataRemedy(StrEnum):
    """What lost data calls for."""

    NONE = "none"
    REPLACE = "replace"
    RESTORE = "restore"


@dataclass(frozen=True, slots=True)
class DataDecision:
    """The remedy for lost data. The operator must name `set_aside_hosts` with --set-aside."""

    remedy: DataRemedy = DataRemedy.NONE
    lost_hosts: tuple[str, ...] = ()
    set_aside_hosts: tuple[str, ...] = ()
    newest_host: str | None = None
    is_majority_intact: bool = False


def format_set_aside_args(hosts: Iterable[str]) -> tuple[str, ...]:
    """Return `--set-aside HOST` once for each host, sorted by name."""
    args: list[str] = []
    for host in sorted(set(hosts)):
        args += ["--set-aside", host]
    return tuple(args)


@wire.names(
    optional=[
        "has_db",
        "lock_owner_name",
        "api_port",
        "peer_urls",
        "client_urls",
        "wal_dir",
        "server_files",
        "has_login_error",
        "reset_flags",
        "is_start_config_unread",
        "other_datastore",
        "api_etcd_urls",
        "other_etcd_ports",
        "is_scan_missing",
        "data",
        "pod_data_dir",
        "installed_version",
    ]
)
@dataclass(frozen=True, slots=True)
class MemberFacts:
    """Everything that was collected about the member on one host.

    `problem` explains missing data. `addresses` are the host's, and `member_name` is etcd's `--name`. `other_data_dir`
    is set if no etcd uses `data_dir` and the one on its ports uses this directory; nothing else is then known.
    `election_timeout_s` and `heartbeat_s` come from the member's flags. `lock_owner` is the pid that locks
    `member/snap/db` (/proc/locks).

    `serializable` and `linearizable` are read attempts in order. A linearizable read counts as timed out only after
    `req_timeout_s` + 2 s. `io_bytes` holds two samples of read + write bytes from /proc/PID/io, and `disk` two of the
    data device. `threads_again` and `queued_again` are from the last scan, `watched_s` after the first.

    `log_tail` has only recent lines of the current process. `shim` is etcd's parent in the container runtime and
    `apiserver` the host's API server, both identified by executable. `serves_api` is whether the host should run an API
    server. `kill_mode` is the unit's (systemd.kill(5)).
    """

    host: str
    problem: str = ""
    addresses: tuple[str, ...] = ()
    member_name: str | None = None
    distro: Distro | None = None
    distro_evidence: tuple[str, ...] = ()
    data_dir: str | None = None
    other_data_dir: str | None = None
    unit: str | None = None
    unit_state: str | None = None
    manifest: str | None = None
    client_port: int | None = None
    peer_port: int | None = None
    gateway: Gateway | None = None
    processes: tuple[ProcessInfo, ...] | None = None
    threads: tuple[ThreadState, ...] | None = None
    threads_again: tuple[ThreadState, ...] | None = None
    listeners: tuple[Listener, ...] | None = None
    queued_again: tuple[Listener, ...] | None = None
    lock_owner: int | None = None
    io_bytes: tuple[int, int] | None = None
    disk: tuple[DeviceCounters, DeviceCounters] | None = None
    watched_s: float | None = None
    psi_io_full_ratio: float | None = None
    storage: FilesystemSpace | None = None
    counters: tuple[MemberCounters, ...] = ()
    health: RequestResult | None = None
    livez: RequestResult | None = None
    readyz: RequestResult | None = None
    serializable: tuple[RequestResult, ...] = ()
    linearizable: tuple[RequestResult, ...] = ()
    status: tuple[MemberStatus, ...] = ()
    members: tuple[ListedMember, ...] | None = None
    alarms: tuple[tuple[str, Alarm], ...] | None = None
    hashes: tuple[KeyValueHash, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    log_tail: tuple[str, ...] | None = None
    clock_offset_s: float | None = None
    uptime_ticks: int | None = None
    election_timeout_s: float | None = None
    heartbeat_s: float | None = None
    initial_corrupt_check: bool | None = None
    restarts: int | None = None
    shim: ProcessInfo | None = None
    apiserver: ProcessInfo | None = None
    serves_api: bool | None = None
    runtime_socket: RuntimeSocket | None = None
    client_files: ClientFiles | None = None
    kill_mode: str | None = None
    replacing: MemberIdentity | None = None
    """The member being replaced, if a replacement was started here and not finished."""
    has_db: bool | None = None
    """Whether `member/snap/db` exists in the data directory."""
    lock_owner_name: str | None = None
    """The command name of `lock_owner`."""
    api_port: int | None = None
    """`https-listen-port` of k3s, if it is set."""
    peer_urls: tuple[str, ...] = ()
    """The advertised peer URLs. This and the following fields come from etcd's flags, so a stopped member has them."""
    client_urls: tuple[str, ...] = ()
    wal_dir: str | None = None
    """`--wal-dir`, if the WAL is outside `member`."""
    server_files: ClientFiles | None = None
    """etcd's own certificate, which its gateway also uses as a client."""
    has_login_error: bool = False
    """True if SSH failed for a reason that does not suggest a dead host, such as a rejected key or sudo."""
    reset_flags: tuple[ResetFlag, ...] = ()
    is_start_config_unread: bool = False
    """True if the files that start etcd could not all be searched, so that `reset_flags` may be incomplete."""
    other_datastore: str | None = None
    """What a k3s server without embedded etcd uses instead, such as "SQLite"."""
    api_etcd_urls: tuple[str, ...] = ()
    """`--etcd-servers` of the host's API server."""
    other_etcd_ports: tuple[int, ...] = ()
    """The client ports of the host's other etcd clusters, if `api_etcd_urls` identified the member."""
    is_scan_missing: bool = False
    """True if the login worked, but the host's processes could not be scanned."""
    data: MemberData = MemberData()
    pod_data_dir: str | None = None
    """etcd's `--data-dir`, if the manifest mounts the host's `data_dir` at this other path."""
    installed_version: str = ""
    """The version that the next start would run, from kubeadm's manifest or the unit's program. Empty if unknown."""

    @property
    def is_restart_safe(self) -> bool:
        """Whether a start of etcd keeps the other members. An unread configuration may hold a reset flag (I11)."""
        return not self.reset_flags and not self.is_start_config_unread

    @property
    def process(self) -> ProcessInfo | None:
        """The etcd process that holds the db lock, or else the only one, or else None."""
        processes = self.processes or ()
        owners = [process for process in processes if process.pid == self.lock_owner]
        if owners:
            return owners[0]
        return processes[0] if len(processes) == 1 else None

    @property
    def is_learner(self) -> bool:
        """Whether the member reports that it is a learner."""
        return bool(self.status) and self.status[-1].is_learner

    @property
    def reported_id(self) -> str | None:
        """The id that the member reports for itself; None if it returned no status."""
        return self.status[-1].member_id if self.status else None

    @property
    def raft_index(self) -> int:
        """The committed raft index that the member last reported; -1 if unknown."""
        return self.status[-1].raft_index if self.status else -1

    @property
    def db_usage(self) -> DbUsage:
        """The database usage in the latest scrape."""
        return get_db_usage(self.counters[-1] if self.counters else None)

    @property
    def age_s(self) -> float | None:
        """The age of the process, if known."""
        if self.process is None or self.uptime_ticks is None:
            return None
        return (self.uptime_ticks - self.process.start_ticks) / USER_HZ

    @property
    def req_timeout_s(self) -> float:
        """etcd's timeout for a linearizable request: 5 s + 2 x election timeout (server/config, ReqTimeout).

        That is 7 s by default, and 15 s on RKE2 and k3s. With unknown flags the longer one is used, because a shorter
        probe cannot distinguish slow from wedged.
        """
        election_s = 5.0 if self.election_timeout_s is None else self.election_timeout_s
        return 5.0 + 2.0 * election_s


class MemberState(StrEnum):
    """The state of one member (docs/etcd-diagnosis.md)."""

    HEALTHY = "healthy"
    DOWN = "down"
    STARTING = "starting"
    BLOCKED = "blocked: db is locked"
    PARTITIONED = "partitioned"
    WEDGED_STOPPED = "wedged: stopped"
    WEDGED_LOG_PIPE = "wedged: log pipe"
    LATENT_LOG_PIPE = "log pipe full, not yet wedged"
    WEDGED_DISK = "wedged: disk hangs"
    WEDGED = "wedged"
    WEDGED_UNPROVEN = "wedged, not yet proven"
    SLOW = "slow"
    NO_LEADER = "no leader"
    NOSPACE = "no space: quota reached"
    CORRUPT = "corrupt"
    BAD_RAFT_LOG = "bad raft log"
    OTHER_DATA = "runs without this cluster's data"
    CERTIFICATE_EXPIRED = "certificate expired"
    CLOCK_SKEW = "clock skew"
    SPLIT = "split"
    LEFTOVER_TWIN = "leftover twin"
    UNSTARTED = "voter that never started"
    NO_ETCD = "no etcd"
    UNKNOWN = "unknown"


class WedgeEvidence(StrEnum):
    """Evidence that a member is wedged. A member is never killed without one of these."""

    STOPPED = "T"
    DISK_WAIT = "D"
    PIPE_WRITE = "pipe_write"
    QUEUE_GROWS = "Recv-Q grows"
    THREE_TIMEOUTS = "three linearizable tries without an answer"


class NextStepCode(StrEnum):
    """What a suggested next step asks for. Programs use this instead of the step's text."""

    MANUAL = "manual"
    RECOVER = "recover"
    DIAGNOSE = "diagnose"
    WAIT = "wait"
    RESTORE = "restore"


@wire.names(renamed={"kill_evidence": "signs"}, optional=["next_code"])
@dataclass(frozen=True, slots=True)
class MemberFinding:
    """The diagnosis of one member. It may be killed only if `kill_evidence` is not empty."""

    host: str
    state: MemberState
    evidence: tuple[str, ...]
    kill_evidence: tuple[WedgeEvidence, ...] = ()
    next_command: str = ""
    excluded: tuple[str, ...] = ()
    """Similar states, each with the fact that rules it out."""
    next_code: NextStepCode = NextStepCode.MANUAL


class ClusterState(StrEnum):
    """The state of the whole cluster."""

    HEALTHY = "healthy"
    DEGRADED = "degraded: quorum holds"
    NO_QUORUM = "no quorum"
    READ_ONLY = "read-only: no space"
    SPLIT = "split: do not act"
    CORRUPT = "corrupt: do not act"
    NO_ETCD = "no etcd to diagnose"
    UNKNOWN = "unknown"


class CauseKind(StrEnum):
    """The kinds of cause in docs/etcd-diagnosis.md. The values appear in JSON output."""

    MEMBER_ADD_TOOK_QUORUM = "member_add_took_quorum"
    UNSTARTED_VOTER = "unstarted_voter"
    MEMBER_REMOVED = "member_removed"
    REPLACEMENT_INTERRUPTED = "replacement_interrupted"
    DUPLICATE_MEMBER_ID = "duplicate_member_id"
    MEMBER_LIST_MISMATCH = "member_list_mismatch"
    EMPTY_DATA_DIR = "empty_data_dir"
    OTHER_DATA = "other_data"
    DATA_DELETED = "data_deleted"
    DB_LOCKED = "db_locked"
    DISK_FULL = "disk_full"
    DAMAGED_DATA = "damaged_data"
    CANNOT_JOIN = "cannot_join"
    BAD_CONFIGURATION = "bad_configuration"
    VERSION_TOO_OLD = "version_too_old"
    CRASH_LOOP = "crash_loop"
    FORCE_NEW_CLUSTER = "force_new_cluster"
    PEER_PATH_DOWN = "peer_path_down"
    CERTIFICATE_EXPIRED = "certificate_expired"
    QUOTA_FULL = "quota_full"
    CORRUPT_ALARM = "corrupt_alarm"
    VOTER_NOT_QUERIED = "voter_not_queried"
    LEARNER = "learner"
    CERTIFICATE_FILE_EXPIRED = "certificate_file_expired"
    CLIENT_REJECTED = "client_rejected"
    LATE_HEARTBEATS = "late_heartbeats"
    RECENT_RESTARTS = "recent_restarts"


_NON_FAULT_KINDS = frozenset(
    {
        CauseKind.VOTER_NOT_QUERIED,
        CauseKind.LEARNER,
        CauseKind.CERTIFICATE_FILE_EXPIRED,
        CauseKind.CLIENT_REJECTED,
        CauseKind.LATE_HEARTBEATS,
        CauseKind.RECENT_RESTARTS,
    }
)


@wire.names()
@dataclass(frozen=True, slots=True)
class Cause:
    """One cause, with the hosts that it concerns (none: the cluster) and what the operator does.

    `member_id` is decimal. `pid` is the process that holds the db lock, for `DB_LOCKED`.
    """

    kind: CauseKind
    message: str
    hosts: tuple[str, ...] = ()
    member_id: str | None = None
    next_step: str = ""
    pid: int | None = None

    @property
    def is_fault(self) -> bool:
        """Whether the cluster is unhealthy because of it. No restart of `hosts` removes a fault."""
        return self.kind not in _NON_FAULT_KINDS

    @property
    def next_code(self) -> NextStepCode:
        """What `next_step` asks for."""
        return NextStepCode.RECOVER if self.kind is CauseKind.REPLACEMENT_INTERRUPTED else NextStepCode.MANUAL


@dataclass(frozen=True, slots=True)
class PauseCheck:
    """Whether the quorum survives while the member on `host` is stopped, rebooted or defragmented.

    `is_cluster_too_small`: every voter serves, but with one or two voters none can ever be spared.
    """

    host: str
    is_safe: bool
    reason: str
    is_cluster_too_small: bool = False


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The state of the cluster and of each member. `causes` are the messages of `cause_details`."""

    cluster: ClusterState
    members: tuple[MemberFinding, ...]
    voters: int | None
    causes: tuple[str, ...]
    next_command: str
    cause_details: tuple[Cause, ...] = ()
    pause_checks: tuple[PauseCheck, ...] = ()
    next_code: NextStepCode = NextStepCode.MANUAL
    data: DataDecision = DataDecision()

    @property
    def is_corruption_replaceable(self) -> bool:
        """Whether only lost members differ from a majority's data. A CORRUPT alarm always needs the operator."""
        has_alarm = self.find_cause(CauseKind.CORRUPT_ALARM) is not None
        if self.cluster is not ClusterState.CORRUPT or self.data.remedy is not DataRemedy.REPLACE or has_alarm:
            return False
        corrupt_hosts = {finding.host for finding in self.members if finding.state is MemberState.CORRUPT}
        return corrupt_hosts <= set(self.data.lost_hosts)

    def find_cause(self, kind: CauseKind) -> Cause | None:
        return next((cause for cause in self.cause_details if cause.kind is kind), None)

    def get_restart_blockers(self, host: str) -> tuple[Cause, ...]:
        """Return the faults that make a start or restart of the member on `host` useless or harmful."""
        return tuple(
            cause
            for cause in self.cause_details
            if cause.kind is CauseKind.MEMBER_ADD_TOOK_QUORUM or (cause.is_fault and host in cause.hosts)
        )

    def can_restart_help(self, host: str) -> bool:
        """Return False if a known cause would outlast a restart of the member on `host`."""
        return not self.get_restart_blockers(host)

    def get_pause_check(self, host: str) -> PauseCheck:
        """Return whether the member on `host` may be paused. An unknown host may not."""
        missing = PauseCheck(host, False, "its member was not diagnosed")
        return next((check for check in self.pause_checks if check.host == host), missing)


@wire.names()
@dataclass(frozen=True, slots=True)
class Coverage:
    """What a verdict covers (I12).

    `scope` says what was and was not checked. `warnings` are observed failures that do not change the verdict.
    """

    scope: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


FULL_RATIO = 0.95
"""Fraction of the quota at which etcd's critical alert fires (contrib/mixin, etcdDatabaseQuotaLowSpace). At the quota,
all writes are rejected."""
FRAGMENTED_RATIO = 0.5
"""In-use fraction below which etcd recommends defragmentation (contrib/mixin, etcdDatabaseHighFragmentationRatio)."""
FRAGMENTED_MIN_BYTES = 100 * 2**20
"""Minimum bytes in use for that recommendation: a small db is not worth pausing a member."""
FREE_SPACE_FACTOR = 1.2
"""Required free space as a multiple of the bytes to write. The db grows meanwhile, and etcd exits on a full disk."""
_MIB = 2**20


@wire.names()
@dataclass(frozen=True, slots=True)
class DbUsage:
    """Database size, bytes in use and quota. A `quota` of 0 or less means none (--quota-backend-bytes=-1)."""

    size: int | None = None
    in_use: int | None = None
    quota: int | None = None

    @property
    def filled_ratio(self) -> float | None:
        """Size as a fraction of the quota; None if unknown or unlimited."""
        if self.size is None or self.quota is None or self.quota <= 0:
            return None
        return self.size / self.quota

    @property
    def used_ratio(self) -> float | None:
        """The fraction of the file that is in use. Defragmentation releases the rest."""
        return None if self.in_use is None or not self.size else self.in_use / self.size

    @property
    def is_nearly_full(self) -> bool:
        """Whether the db is known to be close to its quota."""
        return self.filled_ratio is not None and self.filled_ratio > FULL_RATIO

    @property
    def is_fragmented(self) -> bool:
        """Whether the db is known to be worth defragmenting."""
        used = self.used_ratio
        large = self.in_use is not None and self.in_use > FRAGMENTED_MIN_BYTES
        return large and used is not None and used < FRAGMENTED_RATIO


def get_db_usage(counters: MemberCounters | None) -> DbUsage:
    if counters is None:
        return DbUsage()
    return DbUsage(counters.db_size_bytes, counters.db_in_use_bytes, counters.quota_bytes)


def format_db_usage(usage: DbUsage) -> str:
    """Return one line, such as `db 120.0 MiB, 45% in use; 6% of its quota of 2048 MiB`."""
    if usage.size is None:
        return "db size unknown"
    used = "use unknown" if usage.used_ratio is None else f"{usage.used_ratio:.0%} in use"
    return f"db {usage.size / _MIB:.1f} MiB, {used}; {_format_quota(usage)}"


def check_space_for_copy(facts: MemberFacts, db_bytes: int | None) -> str:
    """Return why the member's disk cannot hold a second db of `db_bytes`, or an empty string."""
    free = None if facts.storage is None else facts.storage.free_bytes
    if db_bytes is None or free is None:
        return "free disk space or db size is unknown; a second copy of the db must fit"
    needed = db_bytes * FREE_SPACE_FACTOR
    sizes = f"{free / _MIB:.0f} MiB free, {needed / _MIB:.0f} MiB needed"
    return f"not enough disk space for a second copy of the db: {sizes}" if free < needed else ""


def _format_quota(usage: DbUsage) -> str:
    if usage.quota is None:
        return "quota unknown"
    if usage.filled_ratio is None:
        return "no quota"
    return f"{usage.filled_ratio:.0%} of its quota of {usage.quota / _MIB:.0f} MiB"


_DECIMAL = re.compile(r"[0-9]{1,20}")
_HEX = re.compile(r"(?:0x)?([0-9a-f]{1,16})", re.IGNORECASE)


def format_member_id(member_id: str) -> str:
    """Return a decimal id as etcdctl prints it. Any other text is returned unchanged.

    Ids are decimal in etcd's JSON gateway and in stored data. etcdctl, etcd's log and its metrics use hexadecimal, and
    etcdctl accepts nothing else.
    """
    return f"{int(member_id):x}" if _DECIMAL.fullmatch(member_id) else member_id


def parse_hex_member_id(text: str) -> str | None:
    """Return the decimal form of a hexadecimal id, or None if `text` is not one."""
    match = _HEX.fullmatch(text.strip())
    return None if match is None else str(int(match[1], 16))


def parse_member_id(text: str) -> frozenset[str]:
    """Return the decimal ids that `text` can mean: none, one, or two.

    Up to 16 digits are valid in both bases. The caller decides by the member list.
    """
    text = text.strip()
    is_decimal = _DECIMAL.fullmatch(text) is not None and int(text) < 2**64
    candidates = (str(int(text)) if is_decimal else None, parse_hex_member_id(text))
    return frozenset(candidate for candidate in candidates if candidate is not None)
