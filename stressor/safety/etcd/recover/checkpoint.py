"""The recovery journal: records progress before each stage, so that a new process can resume after a kill."""

import fcntl
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from stressor.access.ssh.base import Completed
from stressor.access.ssh.local import LocalRemote
from stressor.base.errors import JournalError, LockHeld
from stressor.engine.journal.reader import Journal, JournalHeader, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.writer import JournalWriter, encode_value
from stressor.safety.etcd.recover.model import (
    AttemptedLevels,
    Barrier,
    RecoveryLevel,
    RecoveryPlan,
    RecoveryStage,
    RecoveryStep,
    StepAction,
    list_attempted_levels,
)
from stressor.safety.etcd.recover.step_runner import LOCAL_HOST, StepResult, StepState

SYNC_S = 2.0
"""Longest wait for the local disk while units are stopped on the hosts."""
OPEN_S = 5.0
"""Longest wait for the local disk before the recovery starts."""
_DISK_PROBE = """\
mkdir -p -m 0700 "$1"
ls "$1" >/dev/null
exec dd if=/dev/zero of="$1/lock" bs=1 count=1 conv=fsync
"""
RESUME_S = 150.0
"""Maximum age of a plan that can be resumed: below the hosts' fail-safe timers, with time for one diagnosis."""
ID_REUSE_S = 600.0
"""How long hosts may still be leased to an interrupted recovery. A new one reuses its id until then."""


CompletedSteps = frozenset[tuple[int, str]]
"""Completed steps, as (stage number, host)."""


@dataclass(frozen=True, slots=True)
class RecoveryCheckpoint:
    """The state of an interrupted recovery: the attempted levels, the current plan and its completed steps."""

    recovery_id: str
    attempted: AttemptedLevels = frozenset()
    plan: RecoveryPlan | None = None
    done: CompletedSteps = frozenset()


class RecoveryJournal:
    """Writes the journal of one recovery.

    No method raises: a failing local disk must not leave units stopped on the hosts. With `writer` None nothing is
    written. `warn` is called once if writing fails.
    """

    def __init__(
        self, writer: JournalWriter | None, now_s: Callable[[], float], warn: Callable[[str], None] = lambda _: None
    ) -> None:
        self._writer, self._now_s, self._warn = writer, now_s, warn
        self._has_failed = writer is None

    def record_plan_start(self, plan: RecoveryPlan, attempted: AttemptedLevels, done: CompletedSteps) -> None:
        """Record the start of a plan, with the levels attempted and the steps completed before it."""
        data = {"plan": encode_value(plan), "tried": encode_value(attempted), "done": encode_value(done)}
        self._append_record(RecordKind.RECOVERY_PLAN_BEGUN, data)

    def record_stage_start(self, number: int, stage: RecoveryStage) -> bool:
        """Record the start of a stage and sync. Return whether it is on disk. After one failure, no sync is
        attempted."""
        self._append_record(RecordKind.RECOVERY_STAGE_BEGUN, {"number": number, "name": stage.name})
        if not self._has_failed and self._writer is not None and not self._writer.sync(SYNC_S):
            self._has_failed = True
            self._warn(self._writer.failure or f"the disk did not respond within {SYNC_S:.0f} s")
        return not self._has_failed

    def record_steps(self, number: int, stage: RecoveryStage, results: Iterable[StepResult]) -> None:
        """Record step results. Polling steps are marked so that a resumed recovery repeats them."""
        once = stage.barrier is Barrier.ANSWERED
        for result in results:
            self._append_record(
                RecordKind.RECOVERY_STEP_ENDED, {"number": number, "once": once, "step": encode_value(result)}
            )

    def record_plan_end(self, *, is_complete: bool) -> None:
        self._append_record(RecordKind.RECOVERY_PLAN_ENDED, {"whole": is_complete})

    def record_interrupt(self) -> None:
        """Record an operator interrupt, so that the next process makes a new plan instead of resuming."""
        self._append_record(RecordKind.RECOVERY_INTERRUPTED, {})
        if self._writer is not None and not self._has_failed:
            self._writer.sync(SYNC_S)

    def record_monitoring(self, result: object) -> None:
        self._append_record(RecordKind.RECOVERY_WATCHED, {"found": encode_value(result)})

    def close(self, verdict: str) -> None:
        """Record the verdict, which marks the recovery as finished, and close the journal."""
        self._append_record(RecordKind.RECOVERY_VERDICT, {"verdict": verdict})
        if self._writer is not None:
            self._writer.close(0.0 if self._has_failed else SYNC_S)

    def _append_record(self, kind: str, data: Mapping[str, object]) -> None:
        if self._writer is not None:
            self._writer.append(kind, self._now_s(), data)


def open_recovery_journal(
    folder: Path,
    header: JournalHeader,
    now_s: Callable[[], float],
    warn: Callable[[str], None] = lambda _: None,
    *,
    use_child: bool = False,
) -> tuple[RecoveryJournal, Path]:
    """Create a journal in `folder`. `now_s` counts from the header's anchor. Raises JournalError.

    `use_child` writes through a child process, because a process that is blocked on a hung disk cannot exit.
    """
    path = folder / f"{header.anchor_unix_s:.0f}-{header.pid}.jsonl"
    return RecoveryJournal(JournalWriter(path, header, clock=now_s, use_subprocess=use_child), now_s, warn), path


def is_disk_responsive(folder: Path) -> bool:
    """Test a write to `folder` in a child process, in case the disk hangs. A full disk counts as responsive."""
    argv = ("sh", "-c", _DISK_PROBE, "sh", str(folder))
    return isinstance(LocalRemote(LOCAL_HOST).run(argv, deadline_s=OPEN_S), Completed)


def acquire_recovery_lock(folder: Path) -> int:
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
            f"another recovery or maintenance of {folder.name} is running on this machine. Wait for it to end.",
            code="etcd-operation-in-progress",
        ) from error
    return fd


def load_checkpoint(folder: Path, now_unix_s: float) -> RecoveryCheckpoint | None:
    """Return the checkpoint in the newest journal in `folder`; None if it is finished or unreadable.

    After the hosts' timers have fired, only the recovery id is kept.
    """
    try:
        paths = sorted(folder.glob("*.jsonl"))
        if not paths:
            return None
        journal = read_journal(paths[-1])
        return parse_checkpoint(journal, now_unix_s)
    except OSError, JournalError, KeyError, TypeError, ValueError, OverflowError:
        return None


def parse_checkpoint(journal: Journal, now_unix_s: float) -> RecoveryCheckpoint | None:
    """Return the checkpoint in one journal. Raises KeyError, TypeError or ValueError for a malformed plan."""
    header, records = journal.header, journal.records
    if header is None or any(entry.kind == RecordKind.RECOVERY_VERDICT for entry in records):
        return None
    last_s = records[-1].t if records else 0.0
    age_s = now_unix_s - header.anchor_unix_s - last_s
    checkpoint = RecoveryCheckpoint(header.run)
    if not 0.0 <= age_s < RESUME_S:
        return checkpoint if age_s < ID_REUSE_S else None
    for record in records:
        checkpoint = _apply_record(checkpoint, record.kind, record.data)
    return checkpoint


def _apply_record(checkpoint: RecoveryCheckpoint, kind: str, data: Any) -> RecoveryCheckpoint:
    if kind == RecordKind.RECOVERY_PLAN_BEGUN:
        attempted = frozenset((RecoveryLevel(level), str(host)) for level, host in data["tried"])
        done = frozenset((int(number), str(host)) for number, host in data["done"])
        return RecoveryCheckpoint(checkpoint.recovery_id, attempted, _parse_plan(data["plan"]), done)
    if kind == RecordKind.RECOVERY_INTERRUPTED:
        return RecoveryCheckpoint(checkpoint.recovery_id, checkpoint.attempted)
    if kind == RecordKind.RECOVERY_PLAN_ENDED and checkpoint.plan is not None:
        return RecoveryCheckpoint(checkpoint.recovery_id, checkpoint.attempted | list_attempted_levels(checkpoint.plan))
    if kind == RecordKind.RECOVERY_STEP_ENDED and data["once"] is True and data["step"]["state"] == StepState.DONE:
        return replace(checkpoint, done=checkpoint.done | {(int(data["number"]), str(data["step"]["host"]))})
    return checkpoint


def _parse_plan(data: Any) -> RecoveryPlan:
    hosts, reasons, notes = (_parse_list(str, data[name]) for name in ("hosts", "why", "notes"))
    stages = _parse_list(_parse_stage, data["stages"])
    return RecoveryPlan(str(data["cluster"]), RecoveryLevel(data["rung"]), hosts, reasons, stages, notes)


def _parse_stage(data: Any) -> RecoveryStage:
    steps, barrier = _parse_list(_parse_step, data["steps"]), Barrier(data["until"])
    return RecoveryStage(str(data["name"]), steps, barrier, float(data["wait_s"]), data["always"] is True)


def _parse_step(data: Any) -> RecoveryStep:
    level, action, argv = RecoveryLevel(data["rung"]), StepAction(data["action"]), _parse_list(str, data["argv"])
    limit_s, repeatable = float(data["limit_s"]), data["repeatable"] is True
    return RecoveryStep(str(data["host"]), level, action, argv, str(data["expects"]), limit_s, repeatable)


def _parse_list[T](parse_item: Callable[[Any], T], data: object) -> tuple[T, ...]:
    if not isinstance(data, list):
        raise TypeError(f"{data!r} is not a list")
    return tuple(map(parse_item, data))
