"""Single readings from a member's host: its processes, counters, status and database usage."""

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


FULL_RATIO = 0.95
"""Fraction of the quota at which etcd's critical alert fires (contrib/mixin, etcdDatabaseQuotaLowSpace). At the quota,
all writes are rejected."""
FRAGMENTED_RATIO = 0.5
"""In-use fraction below which etcd recommends defragmentation (contrib/mixin, etcdDatabaseHighFragmentationRatio)."""
FRAGMENTED_MIN_BYTES = 100 * 2**20
"""Minimum bytes in use for that recommendation: a small db is not worth pausing a member."""
FREE_SPACE_FACTOR = 1.2
"""Required free space as a multiple of the bytes to write. The db grows meanwhile, and etcd exits on a full disk."""
MIB = 2**20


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
    return f"db {usage.size / MIB:.1f} MiB, {used}; {_format_quota(usage)}"


def _format_quota(usage: DbUsage) -> str:
    if usage.quota is None:
        return "quota unknown"
    if usage.filled_ratio is None:
        return "no quota"
    return f"{usage.filled_ratio:.0%} of its quota of {usage.quota / MIB:.0f} MiB"
