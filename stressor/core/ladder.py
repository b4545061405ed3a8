"""What a recovery is made of: rungs, steps, stages and plans, as data.

A plan is for one rung. After it the members are looked at again, and the next plan stands on new
facts (`core.recovery`). `engine.recover` performs it, `cli.recover` prints it.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor import wire

SAFETY_S = 180.0
"""After that a unit that recovery stopped is started again by its own host, unless a later step
put that off. Longer than any step may take, with room for the pause between two steps."""
SCRIPT_PATH = "/run/stressor/recover.sh"
"""Where the script that does the steps lies on a host; /run is in memory."""


class Rung(StrEnum):
    """The ladder, from the mildest (docs/recovery.md). R0 to R4 never touch data (I7)."""

    ABORT = "R0"
    WAIT = "R1"
    REVIVE = "R2"
    RESTART_ONE = "R3"
    RESTART_ALL = "R4"
    REPAIR = "R5"
    REPLACE = "R5b"
    RESTORE = "R6"


class Action(StrEnum):
    """What one step does; the words are those of the script on the host, but for the first two."""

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


class Until(StrEnum):
    """The barrier at the end of a stage: what has to be true before the next one begins."""

    ANSWERED = "every host has said that it is done"
    SERVING = "the member serves again"
    VOTING = "the new member is in step, and has a vote"
    QUORUM = "a linearizable read is answered"
    HEALED = "the quorum is back, or cannot come back by itself"

    def holds(self, done: Sequence[bool]) -> bool:
        """Whether the stage may be left, by who has said that it is done."""
        return any(done) if self.by_any else bool(done) and all(done)

    @property
    def by_any(self) -> bool:
        """Is the word of one host enough?"""
        return self is Until.QUORUM


@wire.names("host rung action argv expects limit_s repeatable")
@dataclass(frozen=True, slots=True)
class Step:
    """One command on one host; `host` is empty for the machine that stressor runs on.

    `argv` is run as it stands: a constant script and words, never a shell string made of data.
    `expects` is the beginning of what the host answers when it went well. `repeatable`: doing it
    twice is the same as doing it once, so that it may be done again when nobody knows whether it
    was done.
    """

    host: str
    rung: Rung
    action: Action
    argv: tuple[str, ...]
    expects: str
    limit_s: float
    repeatable: bool = True

    @property
    def touches(self) -> bool:
        """Does it leave something behind on its host that has to be taken back?"""
        return self.action is not Action.PROBE


@wire.names("name steps until wait_s always")
@dataclass(frozen=True, slots=True)
class Stage:
    """Steps that run on their hosts at the same time, one a host, and the barrier behind them.

    Where `until` is more than an answer, the steps are done again and again until it holds, for
    `wait_s` at most. `always`: it is done though an earlier stage failed, because it brings back
    what that one took away.
    """

    name: str
    steps: tuple[Step, ...]
    until: Until = Until.ANSWERED
    wait_s: float = 0.0
    always: bool = False


@wire.names("cluster rung hosts why stages notes", tag="Plan")
@dataclass(frozen=True, slots=True)
class Plan:
    """One rung for one cluster. `why` quotes the diagnosis; `notes` name waits that are known, and
    what the plan leaves to people. `hosts` are those that it is for."""

    cluster: str
    rung: Rung
    hosts: tuple[str, ...]
    why: tuple[str, ...]
    stages: tuple[Stage, ...]
    notes: tuple[str, ...] = ()

    @property
    def steps(self) -> tuple[Step, ...]:
        """All steps in their order."""
        return tuple(step for stage in self.stages for step in stage.steps)


@wire.names("where command")
@dataclass(frozen=True, slots=True)
class ByHand:
    """A command for a person to judge, adapt and type. stressor never runs it."""

    where: str
    command: str


@wire.names("reasons next_command by_hand", tag="Refusal")
@dataclass(frozen=True, slots=True)
class Refusal:
    """Nothing is done, for these `reasons`. `by_hand` is what the distribution's makers say."""

    reasons: tuple[str, ...]
    next_command: str = ""
    by_hand: tuple[ByHand, ...] = ()


@wire.names("why", tag="NotNeeded")
@dataclass(frozen=True, slots=True)
class NotNeeded:
    """All is well."""

    why: str


Decision = Plan | Refusal | NotNeeded
Tried = frozenset[tuple[Rung, str]]


@dataclass(frozen=True, slots=True)
class Options:
    """What the operator said, and what this recovery has done so far.

    `recovery` is its identity: hosts belong to it while it works on them. `aim` are the words that
    name the cluster on a command line. `abort` is the argv that ends load which may be running,
    empty when there is none. `snapshot` is the argv that takes one, empty where none can be taken;
    `no_snapshot`: why the operator goes without. `without`: hosts, or names in the member list,
    that the operator gives up for now. `prove`: silent members are asked for as long as a proof
    takes. `typed_cluster` and `majority_gone` open R6. `tried` are the rungs that have been gone,
    each with a host, so that none is gone twice.
    """

    cluster: str
    recovery: str
    script: str = SCRIPT_PATH
    aim: tuple[str, ...] = ()
    abort: tuple[str, ...] = ()
    snapshot: tuple[str, ...] = ()
    no_snapshot: str = ""
    without: frozenset[str] = frozenset()
    yes: bool = False
    prove: bool = False
    typed_cluster: str = ""
    majority_gone: bool = False
    tried: Tried = frozenset()


def gone(plan: Plan) -> Tried:
    """What `Options.tried` has to have after `plan`."""
    return frozenset({(plan.rung, host) for host in (*plan.hosts, "")})
