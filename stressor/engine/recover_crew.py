"""Run recovery steps on the hosts, over one persistent SSH connection per host.

Only the script's last output line confirms a step; exit code 0 alone proves nothing (I4).
"""

import queue
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cache, partial
from importlib.resources import files
from typing import Protocol, assert_never

from stressor import wire
from stressor.core.ladder import Action, Step
from stressor.engine.dialling import try_start_thread
from stressor.model import Host, Transport
from stressor.remote.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable
from stressor.remote.command import get_last_line
from stressor.remote.deadline import now_s

HERE = Host("", (), transport=Transport.LOCAL)
"""The local machine, for steps that have no host."""
CARRY_S = 10.0
"""Time limit for the login and the script upload."""
_OVERRUN_S = 2.0
_PREFIX = "stressor-recover"
_MORE_VERBS = b"# `load_recovery_script` inserts replace.sh here.\n"


class StepState(StrEnum):
    """The outcome of a step. `UNKNOWN` means that it may or may not have run."""

    DONE = "done"
    REFUSED = "refused"
    FAILED = "failed"
    HELD = "held"
    UNREACHABLE = "unreachable"
    UNKNOWN = "unknown"


@wire.names("host action state detail took_s")
@dataclass(frozen=True, slots=True)
class StepEnded:
    """The result of one step. `detail` is the host's message, if it sent one."""

    host: str
    action: Action
    state: StepState
    detail: str
    took_s: float = 0.0


@cache
def script() -> bytes:
    """Return recover.sh with replace.sh inserted."""
    folder = files("stressor.engine")
    head, mark, tail = folder.joinpath("recover.sh").read_bytes().partition(_MORE_VERBS)
    assert mark, "recover.sh lacks the marker line for replace.sh"
    return head + folder.joinpath("replace.sh").read_bytes() + b"\n" + tail


class Workers(Protocol):
    """Runs recovery steps, over SSH or through playbooks."""

    def work(self, steps: Sequence[Step], left_s: float) -> tuple[StepEnded, ...]:
        """Run the steps in parallel, one per host, and return their results in order."""
        ...

    def close(self) -> None:
        """Close all connections without waiting."""
        ...


class Crew:
    """Runs the steps of a stage on all hosts in parallel, over SSH.

    `connect` opens a host by route index; connections are kept until `close`. `path` is the script's path on the hosts.
    """

    def __init__(
        self,
        hosts: Iterable[Host],
        connect: Callable[[Host, int], Remote],
        path: str,
        now_s: Callable[[], float] = now_s,
    ) -> None:
        self._now_s = now_s
        self._hosts = {"": HERE, **{host.name: host for host in hosts}}
        self._connect, self._path = connect, path
        self._remotes: dict[str, Remote] = {}
        self._ready: set[str] = set()

    def work(self, steps: Sequence[Step], left_s: float) -> tuple[StepEnded, ...]:
        """Run the steps in parallel, one per host. A step that has not finished within `remaining_s` is UNKNOWN."""
        answers: queue.SimpleQueue[tuple[int, StepEnded]] = queue.SimpleQueue()
        for number, step in enumerate(steps):
            work = partial(self._answered, answers, number, step, left_s)
            if not try_start_thread(work, f"recover-{step.host}"):
                work()
        ended: dict[int, StepEnded] = {}
        limit_s = max((min(step.limit_s, left_s) for step in steps), default=0.0)
        try:
            while len(ended) < len(steps):
                number, answer = answers.get(timeout=limit_s + CARRY_S + _OVERRUN_S)
                ended[number] = answer
        except queue.Empty:
            pass
        silent = StepState.UNKNOWN
        return tuple(
            ended.get(number, StepEnded(step.host, step.action, silent, "timed out", limit_s))
            for number, step in enumerate(steps)
        )

    def close(self) -> None:
        """Close all connections without waiting."""
        for remote in self._remotes.values():
            remote.close()

    def _answered(
        self,
        answers: "queue.SimpleQueue[tuple[int, StepEnded]]",
        number: int,
        step: Step,
        left_s: float,
    ) -> None:
        try:
            answers.put((number, self._do(step, left_s)))
        except Exception as error:  # noqa: BLE001  thread boundary: the stage needs a result
            told = f"{type(error).__name__}: {error}"
            answers.put((number, StepEnded(step.host, step.action, StepState.UNKNOWN, told)))

    def _do(self, step: Step, left_s: float) -> StepEnded:
        """Run a step. If the connection breaks, retry a repeatable step on the next route, or on the same one.

        There is no retry after its time limit, because it could stop a unit that was restarted meanwhile.
        """
        routes = len(self._hosts[step.host].routes) or 1
        end_s = self._now_s() + min(step.limit_s, left_s) + CARRY_S
        for attempt in range(max(2, routes) if step.repeatable else 1):
            ended = self._once(step, left_s, end_s, attempt % routes)
            if ended.state is not StepState.UNREACHABLE:
                break
            self._forget(step.host)
            if self._now_s() >= end_s:
                break
        return ended

    def _once(self, step: Step, left_s: float, end_s: float, route: int) -> StepEnded:
        remote = self._remotes.get(step.host) or self._connect(self._hosts[step.host], route)
        self._remotes[step.host] = remote
        if step.host and step.host not in self._ready:
            problem = self._carry(remote)
            if problem is not None:
                return judge(step, problem)
            self._ready.add(step.host)
        limit_s = min(step.limit_s, left_s, end_s - self._now_s())
        if limit_s <= 0.0:
            told = "no time was left after the login"
            return StepEnded(step.host, step.action, StepState.UNREACHABLE, told)
        return judge(step, remote.run(step.argv, deadline_s=limit_s))

    def _carry(self, remote: Remote) -> CommandOutcome | None:
        """Upload the script. Return the failed outcome, or None on success."""
        folder = self._path.rpartition("/")[0]
        made = remote.run(("mkdir", "-p", "-m", "0700", folder), deadline_s=CARRY_S)
        if not _well(made):
            return made
        put = remote.put(script(), self._path, mode=0o700, deadline_s=CARRY_S)
        return None if _well(put) else put

    def _forget(self, host: str) -> None:
        remote = self._remotes.pop(host, None)
        self._ready.discard(host)
        if remote is not None:
            remote.close()


def _well(outcome: CommandOutcome) -> bool:
    return isinstance(outcome, Completed) and outcome.returncode == 0


def judge(step: Step, outcome: CommandOutcome) -> StepEnded:
    """Convert a command outcome into a step result."""
    match outcome:
        case Completed():
            state, detail = _word(step, outcome)
            return StepEnded(step.host, step.action, state, detail, outcome.took_s)
        case TimedOut():
            told = f"timed out after {outcome.after_s:.0f} s"
            return StepEnded(step.host, step.action, StepState.UNKNOWN, told, outcome.after_s)
        case Unreachable():
            told = f"{outcome.reason}: {outcome.detail}"
            return StepEnded(step.host, step.action, StepState.UNREACHABLE, told)
        case _:
            assert_never(outcome)


def _word(step: Step, outcome: Completed) -> tuple[StepState, str]:
    """Parse the script's last line, if it belongs to this step. Local steps are evaluated by exit code."""
    if step.action in (Action.ABORT, Action.SNAPSHOT):
        if outcome.returncode == 0:
            return StepState.DONE, "exit 0"
        why = get_last_line(outcome.stderr)
        return StepState.FAILED, f"exit {outcome.returncode}{f': {why}' if why else ''}"
    said = get_last_line(outcome.stdout)
    start = f"{_PREFIX} {step.argv[3]} {step.action} "
    if not said.startswith(start):
        told = get_last_line(outcome.stderr) or "no output"
        return StepState.UNKNOWN, f"exit {outcome.returncode}: {told}"
    word = said.removeprefix(start)
    state, _, detail = word.partition(" ")
    if state == StepState.DONE and not word.startswith(step.expects):
        return StepState.UNKNOWN, word
    known = {one.value for one in StepState}
    return (StepState(state) if state in known else StepState.UNKNOWN), detail
