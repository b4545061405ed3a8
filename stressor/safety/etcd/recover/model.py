"""Data model of a recovery: levels, steps, stages, plans and refusals.

A plan covers one recovery level. The members are diagnosed again before the next plan is made.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from stressor.base import wire

FAILSAFE_S = 180.0
"""Fail-safe timer: a host restarts a unit that the recovery stopped after this time, unless a later step extends it. It
is longer than any step plus the pause between two steps."""
SCRIPT_PATH = "/run/stressor/recover.sh"
"""Location of the recovery script on a host. /run is in memory."""


class RecoveryLevel(StrEnum):
    """Recovery levels, from least to most invasive (docs/etcd-recovery.md). R0 to R4 never change data (I7)."""

    ABORT = "R0"
    WAIT = "R1"
    REVIVE = "R2"
    RESTART_ONE = "R3"
    RESTART_ALL = "R4"
    REPAIR = "R5"
    REPLACE = "R5b"
    RESTORE = "R6"


class StepAction(StrEnum):
    """What a step does. Except for the first two, the values are subcommands of recover.sh."""

    ABORT = "abort"
    SNAPSHOT = "snapshot"
    PROBE = "probe"
    HOLD = "hold"
    CONTINUE = "continue"
    DRAIN = "drain"
    STOP = "stop"
    END = "end"
    END_API = "end-api"
    SOCKET = "socket"
    START = "start"
    READ = "read"
    RELEASE = "release"
    COMPACT = "compact"
    DEFRAG = "defrag"
    DISARM = "disarm"
    PREPARE = "prepare"
    HALT = "halt"
    REMOVE = "remove"
    ASIDE = "aside"
    ADD = "add"
    PROMOTE = "promote"
    FINISH = "finish"
    READY = "ready"


class Barrier(StrEnum):
    """The condition that ends a stage. The values are stored in journals."""

    ANSWERED = "every host has said that it is done"
    SERVING = "the member serves again"
    VOTING = "the new member is in step, and has a vote"
    QUORUM = "a linearizable read is answered"
    HEALED = "the quorum is back, or cannot come back by itself"

    def is_reached(self, done: Sequence[bool]) -> bool:
        """Return whether the barrier is reached, given each host's success."""
        return any(done) if self.needs_one_host else bool(done) and all(done)

    @property
    def needs_one_host(self) -> bool:
        """Whether one host's success is enough."""
        return self is Barrier.QUORUM


@wire.names(renamed={"level": "rung"})
@dataclass(frozen=True, slots=True)
class RecoveryStep:
    """One command on one host. An empty `host` is the local machine.

    `argv` is a constant script plus arguments, never a shell string built from data. `expects` is the prefix of the
    output on success. A `repeatable` step is idempotent, and may be retried if its result is unknown.
    """

    host: str
    level: RecoveryLevel
    action: StepAction
    argv: tuple[str, ...]
    expects: str
    limit_s: float
    repeatable: bool = True

    @property
    def changes_host(self) -> bool:
        """Whether the step leaves state on its host that must be undone."""
        return self.action is not StepAction.PROBE


@wire.names(renamed={"barrier": "until"})
@dataclass(frozen=True, slots=True)
class RecoveryStage:
    """Steps that run in parallel, one per host, and the barrier that follows them.

    For any barrier except ANSWERED, the steps are repeated for up to `wait_s`. An `always` stage runs even after an
    earlier failure, because it undoes that stage.
    """

    name: str
    steps: tuple[RecoveryStep, ...]
    barrier: Barrier = Barrier.ANSWERED
    wait_s: float = 0.0
    always: bool = False


@wire.names(tag="Plan", renamed={"level": "rung", "reasons": "why"})
@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The plan for one recovery level on `hosts`. `reasons` quotes the diagnosis; `notes` lists expected delays and
    manual work."""

    cluster: str
    level: RecoveryLevel
    hosts: tuple[str, ...]
    reasons: tuple[str, ...]
    stages: tuple[RecoveryStage, ...]
    notes: tuple[str, ...] = ()

    @property
    def steps(self) -> tuple[RecoveryStep, ...]:
        return tuple(step for stage in self.stages for step in stage.steps)


@wire.names()
@dataclass(frozen=True, slots=True)
class ManualCommand:
    """A command for the operator to review, adapt and run. stressor never runs it."""

    where: str
    command: str


@wire.names(tag="Refusal", renamed={"manual_steps": "by_hand"}, optional=["code"])
@dataclass(frozen=True, slots=True)
class RecoveryRefusal:
    """A decision to change nothing. `code` is a stable identifier of the condition; `reasons` explains it."""

    reasons: tuple[str, ...]
    next_command: str = ""
    manual_steps: tuple[ManualCommand, ...] = ()
    code: str = ""


@wire.names(tag="NotNeeded", renamed={"reasons": "why"})
@dataclass(frozen=True, slots=True)
class NoActionNeeded:
    """A decision that no action is needed."""

    reasons: str


RecoveryDecision = RecoveryPlan | RecoveryRefusal | NoActionNeeded
AttemptedLevels = frozenset[tuple[RecoveryLevel, str]]


@dataclass(frozen=True, slots=True)
class RecoveryOptions:
    """The operator's options, and the progress of this recovery.

    `recovery_id` names the lease on each host. `target_args` selects the cluster on a command line. `abort` is the
    command that stops running load, empty if there is none. `snapshot` is the command that takes a snapshot, empty if
    that is impossible, and `no_snapshot` is the operator's reason to skip it. `without` names the excluded hosts or
    members. `prove` observes unresponsive members long enough to prove a wedge. `confirmed_cluster` and `majority_gone`
    enable R6. `attempted` holds (level, host) pairs, so that none is repeated.
    """

    cluster: str
    recovery_id: str
    script: str = SCRIPT_PATH
    target_args: tuple[str, ...] = ()
    abort: tuple[str, ...] = ()
    snapshot: tuple[str, ...] = ()
    no_snapshot: str = ""
    without: frozenset[str] = frozenset()
    yes: bool = False
    prove: bool = False
    confirmed_cluster: str = ""
    majority_gone: bool = False
    attempted: AttemptedLevels = frozenset()
    control_plane_hosts: tuple[str, ...] = ()
    """The hosts whose API servers a restore must stop; empty if they are not known."""
    is_abort_precaution: bool = False
    """True if `abort` is set although no run is known. Another operator's run is not in this machine's files."""
    set_aside: frozenset[str] = frozenset()
    """The hosts named by `--set-aside`. If their data is lost, their etcd may be stopped although it runs."""

    def with_attempted(self, levels: AttemptedLevels) -> RecoveryOptions:
        """Return a copy in which `levels` are attempted too."""
        return replace(self, attempted=self.attempted | levels)


def list_attempted_levels(plan: RecoveryPlan) -> AttemptedLevels:
    """Return the entries that `plan` adds to `RecoveryOptions.attempted`."""
    return frozenset({(plan.level, host) for host in (*plan.hosts, "")})
