"""Data model of `stressor etcd restore`: sources, what the hosts report, the plan and its progress."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor import wire
from stressor.errors import Refused
from stressor.etcd.model import Alarm, ListedMember
from stressor.etcd.recover.restore_steps.model import Argv, FileLocation, RestoreAction, RestoreInputs

STEP_LIMIT_S = 300.0
"""Time limit for one step: a unit has 90 s to stop, and its database 120 s to be unlocked."""


class RestoreRefused(Refused):
    """A restore is not possible or not safe. `reasons` say why, and `next_step` what the operator does."""

    def __init__(self, code: str, *reasons: str, next_step: str = "") -> None:
        super().__init__("\n".join(reasons), code=code)
        self.reasons = reasons
        self.next_step = next_step


@dataclass(frozen=True, slots=True)
class DatabaseSummary:
    """What an etcd database says about itself.

    `revision` is that of its newest key, and 0 without keys. `version` is etcd's cluster version, or empty.
    `cluster_uid` is the UID of the namespace kube-system. `lacks_namespace` is True only if every key was read.
    """

    revision: int
    version: str = ""
    members: tuple[ListedMember, ...] = ()
    cluster_uid: str | None = None
    lacks_namespace: bool = False
    alarms: frozenset[Alarm] = frozenset()


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """A surviving member's database, or a snapshot.

    `database` is None if the file was not read, and `problem` then says why. `digest` is set once a snapshot's
    checksum is verified. `is_recorded`: `stressor etcd snapshot` took this very file from a host of this cluster.
    """

    location: FileLocation
    is_member: bool
    size_bytes: int
    age_s: float
    database: DatabaseSummary | None = None
    problem: str = ""
    digest: str = ""
    is_recorded: bool = False

    @property
    def revision(self) -> int | None:
        return None if self.database is None else self.database.revision


@dataclass(frozen=True, slots=True)
class HostFile:
    """A file on a host. Its age is measured on that host's clock."""

    path: str
    size_bytes: int
    age_s: float


@dataclass(frozen=True, slots=True)
class InstalledTool:
    """One of etcd's programs. `can_bump_revision` is about its `snapshot restore`."""

    path: str
    version: str
    can_bump_revision: bool = False


@dataclass(frozen=True, slots=True)
class HostInspection:
    """What a restore needs to know about a host, from inspect.sh. None is unknown.

    `claim` is the ID of an unfinished restore. `units` are the installed units of Kubernetes. `image` is etcd's, and
    `is_data_dir_in_manifest` whether its pod mounts the data directory under the same path. `blocking_files` are the
    parked manifests and drop-ins of any restore.
    """

    missing_programs: tuple[str, ...] = ()
    claim: str | None = None
    tools: Mapping[str, InstalledTool] = field(default_factory=dict)
    image: str | None = None
    is_image_cached: bool = False
    has_data_dir: bool = False
    is_data_dir_in_manifest: bool = False
    free_bytes: int | None = None
    data_bytes: int | None = None
    database: HostFile | None = None
    snapshots: tuple[HostFile, ...] = ()
    has_api_manifest: bool = False
    units: tuple[str, ...] = ()
    kubectl: Argv = ()
    has_server_program: bool = False
    has_server_token: bool = False
    is_rancher_managed: bool = False
    duplicate_manifests: tuple[str, ...] = ()
    blocking_files: tuple[str, ...] = ()
    is_data_dir_mount_point: bool = False


@wire.names()
@dataclass(frozen=True, slots=True)
class RestoreChoice:
    """The operator's options. At most one of `snapshot` and `from_member` is set."""

    snapshot: FileLocation | None = None
    from_member: str | None = None
    powered_off: tuple[str, ...] = ()
    origin_reason: str = ""

    @property
    def has_source(self) -> bool:
        return self.snapshot is not None or self.from_member is not None


@wire.names()
@dataclass(frozen=True, slots=True)
class RestorePlan:
    """A restore that has passed every check.

    The restored data has at least `revision`. `digest` is the snapshot's. `warnings` say what is lost.
    """

    choice: RestoreChoice
    inputs: RestoreInputs
    revision: int
    digest: str
    etcd_version: str
    warnings: tuple[str, ...]

    @property
    def nodes(self) -> tuple[str, ...]:
        """The hosts that must be Ready at the end: those whose kubelet is restarted."""
        return self.inputs.node_hosts

    @property
    def first_revision(self) -> int:
        """The lowest revision with which the restored cluster can start."""
        return self.revision + self.inputs.revision_bump


@wire.names()
@dataclass(slots=True)
class RestoreProgress:
    """How far a restore has come. An action is in `started` before any of its commands runs."""

    plan: RestorePlan
    started: list[RestoreAction] = field(default_factory=list)
    done: list[RestoreAction] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    unreachable_nodes: list[str] = field(default_factory=list)

    @property
    def has_stopped_something(self) -> bool:
        return RestoreAction.STOP_CONTROL_PLANE in self.started

    def list_reachable_nodes(self) -> list[str]:
        absent = (*self.unreachable_nodes, *self.plan.choice.powered_off)
        return [host for host in self.plan.nodes if host not in absent]


@dataclass(frozen=True, slots=True)
class StageFailure:
    """The action at which a restore stopped, and what its hosts reported."""

    action: RestoreAction
    problems: tuple[str, ...]
