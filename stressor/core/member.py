"""What is known of one etcd member, as plain values: what probes read, and what diagnosis judges.

None is always *unknown*, never "no" (I4): a host that cannot be asked has a `MemberFacts` full of
None and a `problem`. Two readings of the same counter, some seconds apart, are kept as two values,
because it is their difference that speaks.
"""

from dataclasses import dataclass
from enum import StrEnum

from stressor import wire
from stressor.framing import host_port


class Distro(StrEnum):
    """Who put this etcd here. `OPENSHIFT` and `TALOS` are recognised, never acted upon."""

    KUBEADM = "kubeadm"
    RKE2 = "rke2"
    K3S = "k3s"
    SYSTEMD = "systemd"
    OPENSHIFT = "openshift"
    TALOS = "talos"


USER_HZ = 100
"""Ticks a second in /proc, on every Linux ABI (time(7))."""


@wire.names("port queued pid")
@dataclass(frozen=True, slots=True)
class Listener:
    """One listening TCP socket: `queued` connections wait to be accepted (Recv-Q of a listener),
    `pid` owns it where that could be read."""

    port: int
    queued: int
    pid: int | None = None


@wire.names("tid state wchan")
@dataclass(frozen=True, slots=True)
class Thread:
    """One thread of etcd: its state letter (proc_pid_stat(5)) and the kernel function it waits in,
    empty where it waits in none or the kernel does not say."""

    tid: int
    state: str
    wchan: str = ""


@wire.names("pid exe start_ticks cgroup argv")
@dataclass(frozen=True, slots=True)
class Executable:
    """A process proven by what it runs: `start_ticks` is field 22 of /proc/PID/stat, in USER_HZ
    since boot; with it a recycled pid is told apart. `cgroup` as /proc/PID/cgroup names it."""

    pid: int
    exe: str
    start_ticks: int
    cgroup: str = ""
    argv: tuple[str, ...] = ()


@wire.names("member_id is_active send_failures")
@dataclass(frozen=True, slots=True)
class PeerLink:
    """A member's connection to one peer, from its `etcd_network_*` metrics. The id is decimal."""

    member_id: str
    is_active: bool | None = None
    send_failures: int | None = None


@wire.names(
    "at_s fsync_count fsync_sum_s fsync_buckets applied_index has_leader is_leader is_learner",
    "process_start_unix_s slow_apply_count heartbeat_failures_count db_size_bytes db_in_use_bytes",
    "quota_bytes peers?",
)
@dataclass(frozen=True, slots=True)
class Counters:
    """What of etcd's own counters one scrape of /metrics showed. `at_s` is on the asker's clock."""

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


@wire.names(
    "cluster_id member_id leader raft_term raft_index applied_index version is_learner errors",
    "revision",
)
@dataclass(frozen=True, slots=True)
class Status:
    """The answer of /v3/maintenance/status: ids in decimal as the gateway gives them."""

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
    """Of the key space; 0 where it is not known."""


@wire.names("member_id name peer_urls client_urls is_learner")
@dataclass(frozen=True, slots=True)
class ListedMember:
    """One row of /v3/cluster/member/list. `name` is empty for a voter that never started."""

    member_id: str
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False


@wire.names("member_id name peer_urls")
@dataclass(frozen=True, slots=True)
class Seat:
    """A member's place in the cluster: the id that it had, its name, and where its peers reach it.
    A replacement notes it beside the data, before it takes the member out of the list."""

    member_id: str
    name: str
    peer_urls: tuple[str, ...]


class Alarm(StrEnum):
    """What a member's alarm says."""

    NOSPACE = "NOSPACE"
    CORRUPT = "CORRUPT"


@wire.names("ok took_s detail")
@dataclass(frozen=True, slots=True)
class Try:
    """One try of a request: `ok` False is an answer that says no (`detail`), None is silence until
    `took_s`, which was the whole time allowed."""

    ok: bool | None
    took_s: float
    detail: str = ""


@wire.names("revision hash compact_revision")
@dataclass(frozen=True, slots=True)
class Hash:
    """hashkv at one revision: comparable only with the same revision of another member."""

    revision: int
    hash: int
    compact_revision: int = 0


@wire.names("where begins_unix_s ends_unix_s subject")
@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate's end, in Unix seconds, and where it was seen: a path, or `served:PORT`."""

    where: str
    begins_unix_s: float
    ends_unix_s: float
    subject: str = ""


@wire.names("free_bytes free_inodes device")
@dataclass(frozen=True, slots=True)
class Storage:
    """The file system of the data folder: what is left there, as df and df -i say."""

    free_bytes: int | None = None
    free_inodes: int | None = None
    device: str = ""


@wire.names("read_count write_count in_flight_count")
@dataclass(frozen=True, slots=True)
class DiskUse:
    """The device below the data folder at one look (/proc/diskstats): how many reads and writes it
    has finished since boot, flushes included, and how many requests it works on."""

    read_count: int
    write_count: int
    in_flight_count: int


@wire.names("path served")
@dataclass(frozen=True, slots=True)
class RuntimeSocket:
    """The socket of the container runtime that runs etcd. `served`: does a process listen on it?"""

    path: str
    served: bool | None = None


@wire.names("ca cert key root?")
@dataclass(frozen=True, slots=True)
class ClientFiles:
    """Where on the host the certificate lies that its etcd accepts, with key and authority."""

    ca: str
    cert: str
    key: str
    root: str = ""
    """/proc/PID/root of etcd, for paths that exist only in its container."""


@wire.names("address port")
@dataclass(frozen=True, slots=True)
class Gateway:
    """Where a member's JSON gateway is reached from its own host."""

    address: str
    port: int

    def __str__(self) -> str:
        return host_port(self.address, self.port)


@wire.names(
    "host problem addresses member_name distro distro_evidence data_dir other_data_dir unit",
    "unit_state manifest client_port peer_port gateway processes threads threads_again listeners",
    "queued_again lock_owner io_bytes disk watched_s psi_io_full_ratio storage counters health",
    "livez readyz serializable linearizable status members alarms hashes certificates log_tail",
    "clock_offset_s uptime_ticks election_timeout_s heartbeat_s initial_corrupt_check restarts",
    "shim apiserver serves_api runtime_socket client_files kill_mode replacing",
    "has_db? lock_owner_name?",
    "api_port?",
)
@dataclass(frozen=True, slots=True)
class MemberFacts:
    """All that is known of the member on one host.

    `problem`: why nothing or not everything could be read. `addresses` are those that its host is
    reached by, `member_name` what its flags call it. `other_data_dir`: no etcd has `data_dir`, and
    the one on its ports has this folder; then nothing else is known. `election_timeout_s` and
    `heartbeat_s` come from the member's own flags. `lock_owner` is the pid that holds the lock on
    `member/snap/db` (/proc/locks). `serializable` and `linearizable` are tries in order; a
    linearizable try counts as silence only when it was given ReqTimeout + 2 s (`req_timeout_s`).
    `io_bytes` are two readings of read+write bytes of /proc/PID/io, `disk` two of its device;
    `threads_again` and `queued_again` are the last look, `watched_s` after the first one.
    `log_tail` has only what was logged since the process began, and lately. `shim` is etcd's own
    parent in a container runtime, `apiserver` the API server beside it: both proven as etcd itself
    is. `serves_api`: is there to be one, whether it runs or not? `kill_mode` is that of the unit
    (systemd.kill(5)).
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
    processes: tuple[Executable, ...] | None = None
    threads: tuple[Thread, ...] | None = None
    threads_again: tuple[Thread, ...] | None = None
    listeners: tuple[Listener, ...] | None = None
    queued_again: tuple[Listener, ...] | None = None
    lock_owner: int | None = None
    io_bytes: tuple[int, int] | None = None
    disk: tuple[DiskUse, DiskUse] | None = None
    watched_s: float | None = None
    psi_io_full_ratio: float | None = None
    storage: Storage | None = None
    counters: tuple[Counters, ...] = ()
    health: Try | None = None
    livez: Try | None = None
    readyz: Try | None = None
    serializable: tuple[Try, ...] = ()
    linearizable: tuple[Try, ...] = ()
    status: tuple[Status, ...] = ()
    members: tuple[ListedMember, ...] | None = None
    alarms: tuple[tuple[str, Alarm], ...] | None = None
    hashes: tuple[Hash, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    log_tail: tuple[str, ...] | None = None
    clock_offset_s: float | None = None
    uptime_ticks: int | None = None
    election_timeout_s: float | None = None
    heartbeat_s: float | None = None
    initial_corrupt_check: bool | None = None
    restarts: int | None = None
    shim: Executable | None = None
    apiserver: Executable | None = None
    serves_api: bool | None = None
    runtime_socket: RuntimeSocket | None = None
    client_files: ClientFiles | None = None
    kill_mode: str | None = None
    replacing: Seat | None = None
    """Whose place a new member here is about to take: a replacement was begun, and not finished."""
    has_db: bool | None = None
    """Whether `member/snap/db` exists in the data directory."""
    lock_owner_name: str | None = None
    """The command name of `lock_owner`."""
    api_port: int | None = None
    """`https-listen-port` of k3s, if it is set."""

    @property
    def process(self) -> Executable | None:
        """The one etcd that owns the data folder's lock; else the only one; else None."""
        found = self.processes or ()
        owners = [one for one in found if one.pid == self.lock_owner]
        if owners:
            return owners[0]
        return found[0] if len(found) == 1 else None

    @property
    def age_s(self) -> float | None:
        """How long its process has been running; None when that is not known."""
        if self.process is None or self.uptime_ticks is None:
            return None
        return (self.uptime_ticks - self.process.start_ticks) / USER_HZ

    @property
    def req_timeout_s(self) -> float:
        """etcd's own limit for a linearizable request: 5 s + 2 x election time-out
        (etcd server/config, ReqTimeout): 7 s by default, 15 s on RKE2 and k3s. Where the flags are
        unknown, the longer: a shorter probe cannot tell slow from wedged."""
        election_s = 5.0 if self.election_timeout_s is None else self.election_timeout_s
        return 5.0 + 2.0 * election_s


class MemberState(StrEnum):
    """One row of the table of states (docs/diagnosis.md)."""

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
    CERTIFICATE_EXPIRED = "certificate expired"
    CLOCK_SKEW = "clock skew"
    SPLIT = "split"
    LEFTOVER_TWIN = "leftover twin"
    UNSTARTED = "voter that never started"
    UNKNOWN = "unknown"


class Sign(StrEnum):
    """A positive sign from the kernel: with one of these, or with proof by three tries, a member
    may be ended; without, never."""

    STOPPED = "T"
    DISK_WAIT = "D"
    PIPE_WRITE = "pipe_write"
    QUEUE_GROWS = "Recv-Q grows"
    THREE_SILENCES = "three linearizable tries without an answer"


@wire.names("host state evidence signs next_command excluded")
@dataclass(frozen=True, slots=True)
class MemberFinding:
    """What one member is, why (`evidence`: lines that quote the facts), what allows a kill (empty:
    nothing does), and what to type next."""

    host: str
    state: MemberState
    evidence: tuple[str, ...]
    signs: tuple[Sign, ...] = ()
    next_command: str = ""
    excluded: tuple[str, ...] = ()
    """States that look alike, and the fact that rules each out."""


class ClusterState(StrEnum):
    """The verdict on top."""

    HEALTHY = "healthy"
    DEGRADED = "degraded: quorum holds"
    NO_QUORUM = "no quorum"
    READ_ONLY = "read-only: no space"
    SPLIT = "split: do not act"
    CORRUPT = "corrupt: do not act"
    UNKNOWN = "unknown"


class CauseKind(StrEnum):
    """The kinds of cause in docs/diagnosis.md. The values appear in JSON output."""

    MEMBER_ADD_TOOK_QUORUM = "member_add_took_quorum"
    UNSTARTED_VOTER = "unstarted_voter"
    MEMBER_REMOVED = "member_removed"
    REPLACEMENT_INTERRUPTED = "replacement_interrupted"
    DUPLICATE_MEMBER_ID = "duplicate_member_id"
    MEMBER_LIST_MISMATCH = "member_list_mismatch"
    EMPTY_DATA_DIR = "empty_data_dir"
    DB_LOCKED = "db_locked"
    DISK_FULL = "disk_full"
    DAMAGED_DATA = "damaged_data"
    CANNOT_JOIN = "cannot_join"
    BAD_CONFIGURATION = "bad_configuration"
    CRASH_LOOP = "crash_loop"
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


_NOTICES = frozenset(
    {
        CauseKind.VOTER_NOT_QUERIED,
        CauseKind.LEARNER,
        CauseKind.CERTIFICATE_FILE_EXPIRED,
        CauseKind.CLIENT_REJECTED,
        CauseKind.LATE_HEARTBEATS,
        CauseKind.RECENT_RESTARTS,
    }
)


@wire.names("kind message hosts member_id next_step pid")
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
        return self.kind not in _NOTICES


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

    def get_restart_blockers(self, host: str) -> tuple[Cause, ...]:
        """Return the faults that make a start or restart of the member on `host` useless."""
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
