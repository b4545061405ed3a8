"""What the facts mean: the state of each member and of the cluster, and its causes."""

from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.safety.etcd.model.facts import DataDecision, DataRemedy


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
