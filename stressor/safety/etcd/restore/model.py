"""Data model of `stressor etcd restore`: sources, what the hosts report, the plan and its progress."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from stressor.base import wire
from stressor.base.errors import Refused
from stressor.safety.etcd.model.facts import DatabaseSummary
from stressor.safety.etcd.recover.restore_steps.model import Argv, FileLocation, RestoreAction, RestoreInputs

STEP_LIMIT_S = 300.0
"""Time limit for one step: a unit has 90 s to stop, and its database 120 s to be unlocked."""


class RestoreRefused(Refused):
    """A restore is not possible or not safe. `reasons` say why.

    `next_step` is what the operator does, and ends with `command`. Without one, the service adds the command to retry.
    """

    def __init__(self, code: str, *reasons: str, next_step: str = "", command: str = "") -> None:
        super().__init__("\n".join(reasons), code=code)
        self.reasons = reasons
        self.command = command
        self.next_step = f"{next_step}: {command}" if next_step and command else next_step or command


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """A surviving member's database, or a snapshot.

    `database` is None if the file was not read, and `problem` then says why. `digest` is set once a snapshot's
    checksum is verified. `is_recorded`: `stressor etcd snapshot` took this very file from a host of this cluster.
    `is_database_only`: it is a database without a WAL or checksum: a copy, or that of a member whose etcd cannot run.
    `lacks_cluster_data`: it is empty or another cluster's, so its revision says nothing about lost writes.
    """

    location: FileLocation
    is_member: bool
    size_bytes: int
    age_s: float
    database: DatabaseSummary | None = None
    problem: str = ""
    digest: str = ""
    is_recorded: bool = False
    is_database_only: bool = False
    is_learner: bool = False
    lacks_cluster_data: bool = False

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
    parked manifests and drop-ins of any restore. `copy_free_bytes` is the free space in --copy-dir.
    `unmanaged_controllers` are units beside an API server's static pod, or manifests without one.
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
    unmanaged_controllers: tuple[str, ...] = ()
    blocking_files: tuple[str, ...] = ()
    is_data_dir_mount_point: bool = False
    copy_free_bytes: int | None = None
    is_copy_dir_on_data_disk: bool = False
    timed_out_programs: tuple[str, ...] = ()
    """What was killed at its time limit. The other fields may then lack a file, a tool or a unit that exists."""


@wire.names(optional=["set_aside", "checksum_reason", "copy_dir", "majority_reason"])
@dataclass(frozen=True, slots=True)
class RestoreChoice:
    """The operator's options. At most one of `snapshot` and `from_member` is set."""

    snapshot: FileLocation | None = None
    from_member: str | None = None
    powered_off: tuple[str, ...] = ()
    origin_reason: str = ""
    set_aside: tuple[str, ...] = ()
    checksum_reason: str = ""
    copy_dir: str = ""
    majority_reason: str = ""

    @property
    def has_source(self) -> bool:
        return self.snapshot is not None or self.from_member is not None

    def drop_source(self) -> RestoreChoice:
        """Return the options without the source, and without the reasons that were given for it."""
        return replace(self, snapshot=None, from_member=None, origin_reason="", checksum_reason="")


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
