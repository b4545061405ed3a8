"""A restore procedure as data: which commands run on which hosts, and in which order."""

from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.safety.etcd.model.readings import ClientFiles, Distro

Argv = tuple[str, ...]

REVISION_BUMP = 1_000_000_000
"""Added to the highest known revision, so that no client sees it go back. It covers a week at 1,500 writes a second."""
SNAPSHOT_PLACEHOLDER = "SNAPSHOT"
SNAPSHOT_WARNING = "Writes after the snapshot are lost"


class RestoreAction(StrEnum):
    """What a restore step does. The values are stored in the journal of a restore."""

    STOP_LOAD = "stop_load"
    POWER_OFF = "power_off"
    CLAIM = "claim"
    INSTALL_TOOLS = "install_tools"
    CHECK_HOST = "check_host"
    CANCEL_TIMERS = "cancel_timers"
    STOP_CONTROL_PLANE = "stop_control_plane"
    STOP_ETCD = "stop_etcd"
    COPY_DATA = "copy_data"
    SAVE_SNAPSHOT = "save_snapshot"
    COPY_SNAPSHOT = "copy_snapshot"
    CHECK_SNAPSHOT = "check_snapshot"
    STAGE = "stage"
    SWAP = "swap"
    CONFIGURE = "configure"
    RESET = "reset"
    START_ETCD = "start_etcd"
    VERIFY = "verify"
    START_API_SERVERS = "start_api_servers"
    SUSPEND_JOBS = "suspend_jobs"
    START_CONTROLLERS = "start_controllers"
    RESTART_KUBELETS = "restart_kubelets"
    RELEASE = "release"
    CHECK_WRITE = "check_write"
    CHECK_SECRETS = "check_secrets"
    CHECK_READY = "check_ready"
    CHECK_NODES = "check_nodes"
    CHECK_CONTROLLERS = "check_controllers"
    REJOIN = "rejoin"


class HostGroup(StrEnum):
    """Stands for a host's name if the hosts cannot be named."""

    OPERATOR = "this machine"
    CONTROL_PLANE = "every control-plane host"
    NODES = "every node"
    AGENTS = "every agent node"


class StepCondition(StrEnum):
    """When an optional step runs."""

    PREVIOUS_FAILED = "only if the previous step failed"
    TOOLS_MISSING = "only if etcd, etcdctl or etcdutl is not installed"
    HOST_REPAIRED = "later"


@wire.names()
@dataclass(frozen=True, slots=True)
class FileLocation:
    """A file on a host, or on the operator's machine if `host` is empty."""

    host: str
    path: str

    def __str__(self) -> str:
        return f"{self.host}:{self.path}" if self.host else self.path


@dataclass(frozen=True, slots=True)
class FileCopy:
    """A copy between machines. The operator makes it with scp, and stressor over its own connections."""

    source: FileLocation
    targets: tuple[FileLocation, ...]


@dataclass(frozen=True, slots=True)
class RestoreStep:
    """One step. It must succeed on all its hosts before a step with another action starts.

    `commands` run in order until one fails; a step without any is the operator's work. `background` is a server that
    runs only as long as they do. Data is always an argument, never part of a script.

    An interrupted restore repeats its last step. So every step can run twice, or else `done_if` is a command that
    succeeds once the step is complete.
    """

    action: RestoreAction
    hosts: tuple[str, ...]
    description: str
    commands: tuple[Argv, ...] = ()
    condition: StepCondition | None = None
    background: Argv = ()
    done_if: Argv = ()
    copy: FileCopy | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class EtcdTools:
    """etcd's programs on one host. If `image` is set, they are first copied from it to these paths."""

    etcd: str = "etcd"
    etcdctl: str = "etcdctl"
    etcdutl: str = "etcdutl"
    image: str = ""


@wire.names()
@dataclass(frozen=True, slots=True)
class RestoreMember:
    """An etcd host. `unknown_values` names the values that are placeholders in capitals.

    `advertised_peer_url` is in the flags of its process. `tools` is None if the host was not inspected.
    """

    host: str
    address: str
    distro: Distro | None
    name: str
    peer_urls: tuple[str, ...]
    advertised_peer_url: str
    client_url: str
    data_dir: str
    wal_dir: str | None = None
    unit: str | None = None
    client_files: ClientFiles | None = None
    api_port: int | None = None
    unknown_values: tuple[str, ...] = ()
    tools: EtcdTools | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class ApiHost:
    """A host with an API server.

    `units` names the components that are systemd units; without any, they are static pods. `kubectl` is the command
    that reaches this host's own API server, or empty if the host was not inspected.
    """

    host: str
    units: tuple[str, ...] = ()
    kubectl: Argv = ()


@wire.names(optional=["is_database_only", "copy_dir"])
@dataclass(frozen=True, slots=True)
class RestoreInputs:
    """What a procedure is built from. It is stored, because a restore's hosts cannot be diagnosed halfway."""

    restore_id: str
    """Unique to this restore. It names the directories, and is the new cluster's token."""
    members: tuple[RestoreMember, ...]
    """The members of the new cluster, the survivor first."""
    dropped: tuple[RestoreMember, ...]
    """Usable hosts that are stopped and not restored, such as learners."""
    lost: tuple[RestoreMember, ...]
    """Hosts on which no step can run."""
    hostless_members: tuple[str, ...]
    """The names of members whose host is unknown."""
    has_survivor: bool
    snapshot: FileLocation | None
    """The source, or with a survivor the fallback."""
    api_hosts: tuple[ApiHost, ...]
    node_hosts: tuple[str, ...]
    old_cluster_id: str | None
    abort_command: Argv
    verify_command: Argv
    revision_bump: int = REVISION_BUMP
    has_quota_alarm: bool = False
    is_database_only: bool = False
    """Whether the source is a database without a WAL or checksum: the survivor's, or a copy in `snapshot`."""
    copy_dir: str = ""

    def get_work_dir(self, member: RestoreMember) -> str:
        """Return the directory of the staged data, and of the old data afterwards. The swap renames them."""
        return f"{member.data_dir}/{self.restore_id}"

    def get_copy_dir(self, member: RestoreMember) -> str:
        """Return the directory of the snapshot, and of the copy of a survivor's data."""
        if not self.copy_dir:
            return self.get_work_dir(member)
        # Several hosts may mount the same directory.
        return f"{self.copy_dir.rstrip('/')}/{self.restore_id}-{member.host}"
