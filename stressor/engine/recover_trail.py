"""The recovery journal: records progress before each stage, so that a new process can resume after a kill."""

import fcntl
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from stressor.core.ladder import Action, Plan, Rung, Stage, Step, Tried, Until, gone
from stressor.engine.recover_crew import HERE, StepEnded, StepState
from stressor.errors import JournalError, LockHeld
from stressor.journal import Header, Journal, JournalWriter, Record, encode, read
from stressor.remote.base import Completed
from stressor.remote.local import LocalRemote

SYNC_S = 2.0
"""Longest wait for the local disk while units are stopped on the hosts."""
OPEN_S = 5.0
"""Longest wait for the local disk before the recovery starts."""
_TRY = """\
mkdir -p -m 0700 "$1"
ls "$1" >/dev/null
exec dd if=/dev/zero of="$1/lock" bs=1 count=1 conv=fsync
"""
RESUME_S = 150.0
"""Maximum age of a plan that can be resumed: below the hosts' fail-safe timers, with time for one diagnosis."""
OWN_S = 600.0
"""How long hosts may still be leased to an interrupted recovery. A new one reuses its id until then."""


Done = frozenset[tuple[int, str]]
"""Completed steps, as (stage number, host)."""


@dataclass(frozen=True, slots=True)
class Left:
    """The state of an interrupted recovery: the attempted levels, the current plan and its completed steps."""

    recovery: str
    tried: Tried = frozenset()
    plan: Plan | None = None
    done: Done = frozenset()


class Trail:
    """Writes the journal of one recovery.

    No method raises: a failing local disk must not leave units stopped on the hosts. With `writer` None nothing is
    written. `warn` is called once if writing fails.
    """

    def __init__(
        self,
        writer: JournalWriter | None,
        now_s: Callable[[], float],
        warn: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._writer, self._now_s, self._warn = writer, now_s, warn
        self._lost = writer is None

    def plan(self, plan: Plan, tried: Tried, done: Done) -> None:
        """Record the start of a plan, with the levels attempted and the steps completed before it."""
        data = {"plan": encode(plan), "tried": encode(tried), "done": encode(done)}
        self._add("effect.PlanBegun", data)

    def stage(self, number: int, stage: Stage) -> bool:
        """Record the start of a stage and sync. Return whether it is on disk. After one failure, no sync is
        attempted."""
        self._add("effect.StageBegun", {"number": number, "name": stage.name})
        if not self._lost and self._writer is not None and not self._writer.sync(SYNC_S):
            self._lost = True
            self._warn(self._writer.failure or f"the disk did not respond within {SYNC_S:.0f} s")
        return not self._lost

    def steps(self, number: int, stage: Stage, ended: Iterable[StepEnded]) -> None:
        """Record step results. Polling steps are marked so that a resumed recovery repeats them."""
        once = stage.until is Until.ANSWERED
        for one in ended:
            self._add("event.StepEnded", {"number": number, "once": once, "step": encode(one)})

    def over(self, *, whole: bool) -> None:
        self._add("event.PlanEnded", {"whole": whole})

    def interrupted(self) -> None:
        """Record an operator interrupt, so that the next process makes a new plan instead of resuming."""
        self._add("note.Interrupted", {})
        if self._writer is not None and not self._lost:
            self._writer.sync(SYNC_S)

    def watched(self, found: object) -> None:
        self._add("event.Watched", {"found": encode(found)})

    def close(self, verdict: str) -> None:
        """Record the verdict, which marks the recovery as finished, and close the journal."""
        self._add("event.RecoveryEnded", {"verdict": verdict})
        if self._writer is not None:
            self._writer.close(0.0 if self._lost else SYNC_S)

    def _add(self, kind: str, data: Mapping[str, object]) -> None:
        if self._writer is not None:
            self._writer.append(kind, self._now_s(), data)


def open_trail(
    folder: Path,
    header: Header,
    now_s: Callable[[], float],
    warn: Callable[[str], None] = lambda _: None,
    *,
    aside: bool = False,
) -> tuple[Trail, Path]:
    """Create a journal in `folder`. `now_s` counts from the header's anchor. Raises JournalError.

    `use_child` writes through a child process, because a process that is blocked on a hung disk cannot exit.
    """
    path = folder / f"{header.anchor_unix_s:.0f}-{header.pid}.jsonl"
    return Trail(JournalWriter(path, header, clock=now_s, aside=aside), now_s, warn), path


def disk_answers(folder: Path) -> bool:
    """Test a write to `folder` in a child process, in case the disk hangs. A full disk counts as responsive."""
    argv = ("sh", "-c", _TRY, "sh", str(folder))
    return isinstance(LocalRemote(HERE).run(argv, deadline_s=OPEN_S), Completed)


def hold_alone(folder: Path) -> int:
    """Lock this cluster's recovery on this machine until the returned descriptor is closed.

    Raises LockHeld, or JournalError if `folder` is not writable.
    """
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        fd = os.open(folder / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise JournalError(f"{folder}: cannot be written: {error.strerror}") from error
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(fd)
        raise LockHeld(
            f"another recovery or maintenance of {folder.name} is running on this machine. Wait for it to end."
        ) from error
    return fd


def left_behind(folder: Path, now_unix_s: float) -> Left | None:
    """Return the checkpoint in the newest journal in `folder`; None if it is finished or unreadable.

    After the hosts' timers have fired, only the recovery id is kept.
    """
    paths = sorted(folder.glob("*.jsonl"))
    if not paths:
        return None
    try:
        journal = read(paths[-1])
        return unfinished(journal, now_unix_s)
    except (JournalError, KeyError, TypeError, ValueError):
        return None


def unfinished(journal: Journal, now_unix_s: float) -> Left | None:
    """Return the checkpoint in one journal. Raises KeyError, TypeError or ValueError for a malformed plan."""
    header, records = journal.header, journal.records
    if header is None or any(one.kind == "event.RecoveryEnded" for one in records):
        return None
    last_s = records[-1].t if records else 0.0
    age_s = now_unix_s - header.anchor_unix_s - last_s
    left = Left(header.run)
    if not 0.0 <= age_s < RESUME_S:
        return left if age_s < OWN_S else None
    for record in records:
        left = _after(left, record)
    return left


def _after(left: Left, record: Record) -> Left:
    data = record.data
    if record.kind == "effect.PlanBegun":
        tried = frozenset((Rung(str(rung)), str(host)) for rung, host in _pairs(data["tried"]))
        done = frozenset((int(str(number)), str(host)) for number, host in _pairs(data["done"]))
        return Left(left.recovery, tried, _plan(data["plan"]), done)
    if record.kind == "note.Interrupted":
        return Left(left.recovery, left.tried)
    if record.kind == "event.PlanEnded" and left.plan is not None:
        return Left(left.recovery, left.tried | gone(left.plan))
    if record.kind == "event.StepEnded":
        step, number = data["step"], data["number"]
        assert isinstance(step, dict)
        assert isinstance(number, int)
        whole = data["once"] is True and step["state"] == StepState.DONE
        new = {(number, str(step["host"]))} if whole else set[tuple[int, str]]()
        return Left(left.recovery, left.tried, left.plan, left.done | new)
    return left


def _plan(data: object) -> Plan:
    kept = _fields(data)
    stages = tuple(_stage(one) for one in _many(kept["stages"]))
    hosts, why, notes = (_words(kept[name]) for name in ("hosts", "why", "notes"))
    return Plan(str(kept["cluster"]), Rung(str(kept["rung"])), hosts, why, stages, notes)


def _stage(data: object) -> Stage:
    kept = _fields(data)
    steps = tuple(_step(one) for one in _many(kept["steps"]))
    wait_s = float(str(kept["wait_s"]))
    return Stage(str(kept["name"]), steps, Until(str(kept["until"])), wait_s, kept["always"] is True)


def _step(data: object) -> Step:
    kept = _fields(data)
    limit_s, repeatable = float(str(kept["limit_s"])), kept["repeatable"] is True
    rung, action = Rung(str(kept["rung"])), Action(str(kept["action"]))
    words, expects = _words(kept["argv"]), str(kept["expects"])
    return Step(str(kept["host"]), rung, action, words, expects, limit_s, repeatable)


def _fields(data: object) -> dict[str, object]:
    if not isinstance(data, dict):
        raise TypeError(f"{data!r} is not an object")
    return data


def _many(data: object) -> list[object]:
    if not isinstance(data, list):
        raise TypeError(f"{data!r} is not a list")
    return data


def _pairs(data: object) -> list[tuple[object, object]]:
    return [(first, second) for first, second in map(_many, _many(data))]


def _words(data: object) -> tuple[str, ...]:
    return tuple(str(one) for one in _many(data))
