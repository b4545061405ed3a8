"""All that is known of one member, and of its data."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.safety.etcd.model.readings import (
    FREE_SPACE_FACTOR,
    MIB,
    USER_HZ,
    Alarm,
    Certificate,
    ClientFiles,
    DbUsage,
    DeviceCounters,
    Distro,
    FilesystemSpace,
    Gateway,
    KeyValueHash,
    ListedMember,
    Listener,
    MemberCounters,
    MemberIdentity,
    MemberStatus,
    ProcessInfo,
    RequestResult,
    ResetFlag,
    RuntimeSocket,
    ThreadState,
    get_db_usage,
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
        "is_installation_unread",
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
    is_installation_unread: bool = False
    """True if the login worked, but the manifests and units that start etcd could not all be read."""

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


def check_space_for_copy(facts: MemberFacts, db_bytes: int | None) -> str:
    """Return why the member's disk cannot hold a second db of `db_bytes`, or an empty string."""
    free = None if facts.storage is None else facts.storage.free_bytes
    if db_bytes is None or free is None:
        return "free disk space or db size is unknown; a second copy of the db must fit"
    needed = db_bytes * FREE_SPACE_FACTOR
    sizes = f"{free / MIB:.0f} MiB free, {needed / MIB:.0f} MiB needed"
    return f"not enough disk space for a second copy of the db: {sizes}" if free < needed else ""
