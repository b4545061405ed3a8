"""A restore procedure as data: which commands run on which hosts, and in which order."""

from dataclasses import dataclass
from enum import StrEnum

from stressor.etcd.model import ListedMember, MemberFacts

Argv = tuple[str, ...]

SNAPSHOT_PLACEHOLDER = "SNAPSHOT"
SNAPSHOT_WARNING = "Writes after the snapshot are lost"


class RestoreAction(StrEnum):
    """What a restore step does."""

    STOP_LOAD = "stop_load"
    POWER_OFF = "power_off"
    CHECK_HOST = "check_host"
    INSTALL_TOOLS = "install_tools"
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
    REJOIN = "rejoin"


class HostGroup(StrEnum):
    """Where a step runs, if the hosts cannot be named."""

    OPERATOR = "this machine"
    CONTROL_PLANE = "every control-plane host"
    NODES = "every node"
    AGENTS = "every agent node"


class StepCondition(StrEnum):
    """When an optional step runs."""

    PREVIOUS_FAILED = "only if the previous step failed"
    TOOLS_MISSING = "only if etcd, etcdctl or etcdutl is not installed"
    HOST_REPAIRED = "later"


@dataclass(frozen=True, slots=True)
class RestoreStep:
    """One step. It must succeed on all its hosts before the next step starts.

    `commands` run in order until one fails; a step without any is the operator's work. `background` is a server that
    runs only as long as they do. Data is always an argument, never part of a script.
    """

    action: RestoreAction
    hosts: tuple[str, ...] | HostGroup
    description: str
    commands: tuple[Argv, ...] = ()
    condition: StepCondition | None = None
    background: Argv = ()


@dataclass(frozen=True, slots=True)
class RestoreMember:
    """An etcd host and its entry in the old member list. An unknown value becomes a placeholder in capitals."""

    facts: MemberFacts
    entry: ListedMember | None

    @property
    def host(self) -> str:
        return self.facts.host

    @property
    def name(self) -> str:
        listed_name = self.entry.name if self.entry else ""
        return self.facts.member_name or listed_name or f"NAME_OF_{self.host}"

    @property
    def peer_urls(self) -> tuple[str, ...]:
        # The list comes first: `etcdctl member update` changes it and leaves the flag as it was.
        listed_urls = self.entry.peer_urls if self.entry else ()
        return listed_urls or self.facts.peer_urls or (f"PEER_URL_OF_{self.host}",)

    @property
    def client_url(self) -> str:
        listed_urls = self.entry.client_urls if self.entry else ()
        urls = self.facts.client_urls or listed_urls
        return urls[0] if urls else f"CLIENT_URL_OF_{self.host}"

    @property
    def data_dir(self) -> str:
        return (self.facts.data_dir or "DATA_DIR").rstrip("/")


@dataclass(frozen=True, slots=True)
class RestoreInputs:
    """What a procedure is built from."""

    restore_id: str
    """Unique to this restore. It names the directories, and is the new cluster's token."""
    members: tuple[RestoreMember, ...]
    """The members of the new cluster, the survivor first."""
    dropped: tuple[RestoreMember, ...]
    """Usable hosts that are stopped and not restored, such as learners."""
    lost: tuple[RestoreMember, ...]
    """Hosts on which no step can run."""
    has_survivor: bool
    has_snapshot_fallback: bool
    api_hosts: tuple[str, ...] | HostGroup
    diagnose_command: Argv
