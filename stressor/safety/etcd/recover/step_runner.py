"""Run recovery steps on the hosts, over one persistent SSH connection per host.

Only the script's last output line confirms a step; exit code 0 alone proves nothing (I4).
"""

import json
import queue
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cache, partial
from importlib.resources import files
from typing import Protocol, assert_never

from stressor.access.ssh.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable
from stressor.access.ssh.command import get_last_line
from stressor.access.ssh.dialer import try_start_thread
from stressor.base import wire
from stressor.base.common.concurrency import now_s
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host, Transport
from stressor.base.model.outcomes import HostState
from stressor.safety.etcd.recover.model import RecoveryStep, StepAction

LOCAL_HOST = Host("", (), transport=Transport.LOCAL)
"""The local machine, for steps that have no host."""
UPLOAD_S = 10.0
"""Time limit for the login and the script upload."""
_OVERRUN_S = 2.0
_PREFIX = "stressor-recover"
_REPLACE_MARKER = b"# `load_recovery_script` inserts replace.sh here.\n"


class StepState(StrEnum):
    """The outcome of a step. `UNKNOWN` means that it may or may not have run."""

    DONE = "done"
    REFUSED = "refused"
    FAILED = "failed"
    HELD = "held"
    UNREACHABLE = "unreachable"
    UNKNOWN = "unknown"


@wire.names(optional=["unreachable_other_hosts"])
@dataclass(frozen=True, slots=True)
class StepResult:
    """The result of one step. `detail` is the host's message, if it sent one."""

    host: str
    action: StepAction
    state: StepState
    detail: str
    took_s: float = 0.0
    unreachable_other_hosts: tuple[str, ...] = ()
    """An abort's unreachable hosts that are in no known run. Set only if it verified all the rest."""


@cache
def load_recovery_script() -> bytes:
    """Return recover.sh with replace.sh inserted."""
    folder = files("stressor.safety.etcd.recover")
    head, mark, tail = folder.joinpath("recover.sh").read_bytes().partition(_REPLACE_MARKER)
    assert mark, "recover.sh lacks the marker line for replace.sh"
    return head + folder.joinpath("replace.sh").read_bytes() + b"\n" + tail


class StepRunner(Protocol):
    """Runs recovery steps, over SSH or through playbooks."""

    def run_steps(self, steps: Sequence[RecoveryStep], remaining_s: float) -> tuple[StepResult, ...]:
        """Run the steps in parallel, one per host, and return their results in order."""
        ...

    def close(self) -> None:
        """Close all connections without waiting."""
        ...


class SshStepRunner:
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
        self._hosts = {"": LOCAL_HOST, **{host.name: host for host in hosts}}
        self._connect, self._path = connect, path
        self._remotes: dict[str, Remote] = {}
        self._ready: set[str] = set()

    def run_steps(self, steps: Sequence[RecoveryStep], remaining_s: float) -> tuple[StepResult, ...]:
        """Run the steps in parallel, one per host. A step that has not finished within `remaining_s` is UNKNOWN."""
        answers: queue.SimpleQueue[tuple[int, StepResult]] = queue.SimpleQueue()
        for number, step in enumerate(steps):
            task = partial(self._run_into_queue, answers, number, step, remaining_s)
            if not try_start_thread(task, f"recover-{step.host}"):
                task()
        results: dict[int, StepResult] = {}
        limit_s = max((min(step.limit_s, remaining_s) for step in steps), default=0.0)
        try:
            while len(results) < len(steps):
                number, answer = answers.get(timeout=limit_s + UPLOAD_S + _OVERRUN_S)
                results[number] = answer
        except queue.Empty:
            pass
        unknown = StepState.UNKNOWN
        return tuple(
            results.get(number, StepResult(step.host, step.action, unknown, "timed out", limit_s))
            for number, step in enumerate(steps)
        )

    def close(self) -> None:
        """Close all connections without waiting."""
        for remote in self._remotes.values():
            remote.close()

    def _run_into_queue(
        self, answers: queue.SimpleQueue[tuple[int, StepResult]], number: int, step: RecoveryStep, remaining_s: float
    ) -> None:
        try:
            answers.put((number, self._run_with_retry(step, remaining_s)))
        except Exception as error:  # noqa: BLE001  thread boundary: the stage needs a result
            message = f"{type(error).__name__}: {error}"
            answers.put((number, StepResult(step.host, step.action, StepState.UNKNOWN, message)))

    def _run_with_retry(self, step: RecoveryStep, remaining_s: float) -> StepResult:
        """Run a step. If the connection breaks, retry a repeatable step on the next route, or on the same one.

        There is no retry after its time limit, because it could stop a unit that was restarted meanwhile.
        """
        routes = len(self._hosts[step.host].routes) or 1
        end_s = self._now_s() + min(step.limit_s, remaining_s) + UPLOAD_S
        for attempt in range(max(2, routes) if step.repeatable else 1):
            result = self._run_once(step, remaining_s, end_s, attempt % routes)
            if result.state is not StepState.UNREACHABLE:
                break
            self._drop_connection(step.host)
            if self._now_s() >= end_s:
                break
        return result

    def _run_once(self, step: RecoveryStep, remaining_s: float, end_s: float, route: int) -> StepResult:
        remote = self._remotes.get(step.host) or self._connect(self._hosts[step.host], route)
        self._remotes[step.host] = remote
        if step.host and step.host not in self._ready:
            problem = self._upload_script(remote)
            if problem is not None:
                return evaluate_step(step, problem)
            self._ready.add(step.host)
        limit_s = min(step.limit_s, remaining_s, end_s - self._now_s())
        if limit_s <= 0.0:
            message = "no time was left after the login"
            return StepResult(step.host, step.action, StepState.UNREACHABLE, message)
        return evaluate_step(step, remote.run(step.argv, deadline_s=limit_s))

    def _upload_script(self, remote: Remote) -> CommandOutcome | None:
        """Upload the script. Return the failed outcome, or None on success."""
        folder = self._path.rpartition("/")[0]
        made = remote.run(("mkdir", "-p", "-m", "0700", folder), deadline_s=UPLOAD_S)
        if not _has_succeeded(made):
            return made
        put = remote.put(load_recovery_script(), self._path, mode=0o700, deadline_s=UPLOAD_S)
        return None if _has_succeeded(put) else put

    def _drop_connection(self, host: str) -> None:
        remote = self._remotes.pop(host, None)
        self._ready.discard(host)
        if remote is not None:
            remote.close()


def _has_succeeded(outcome: CommandOutcome) -> bool:
    return isinstance(outcome, Completed) and outcome.returncode == 0


def evaluate_step(step: RecoveryStep, outcome: CommandOutcome) -> StepResult:
    """Convert a command outcome into a step result."""
    match outcome:
        case Completed():
            state, detail = _parse_step_output(step, outcome)
            is_unverified_abort = step.action is StepAction.ABORT and state is StepState.UNKNOWN
            other_hosts = _parse_unreachable_other_hosts(outcome) if is_unverified_abort else ()
            return StepResult(step.host, step.action, state, detail, outcome.took_s, other_hosts)
        case TimedOut():
            message = f"timed out after {outcome.after_s:.0f} s"
            return StepResult(step.host, step.action, StepState.UNKNOWN, message, outcome.after_s)
        case Unreachable():
            message = f"{outcome.reason}: {outcome.detail}"
            return StepResult(step.host, step.action, StepState.UNREACHABLE, message)
        case _:
            assert_never(outcome)


def _parse_unverified_abort(outcome: Completed) -> tuple[StepState, str]:
    """Return UNKNOWN if the abort could not check some hosts, and FAILED if it may have seen load survive."""
    if outcome.returncode == ExitCode.USAGE:
        return StepState.UNKNOWN, f"exit 2: {get_last_line(outcome.stderr)}"
    try:
        document = json.loads(outcome.stdout)
        state = StepState.UNKNOWN if document["verdict"] == "unknown" else StepState.FAILED
        hosts = [f"{host['host']} ({host['state']})" for host in document["hosts"] if not host["proven"]]
    except ValueError, KeyError, TypeError:
        return StepState.FAILED, "exit 4"
    return state, f"exit 4: {', '.join(hosts) or 'some hosts could not be checked'}"


def _parse_unreachable_other_hosts(outcome: Completed) -> tuple[str, ...]:
    """Return an abort's unproven hosts, if each of them is unreachable and in no known run."""
    names = []
    try:
        document = json.loads(outcome.stdout)
        other_hosts = document["scope"]["hosts_without_known_run"]
        for host in document["hosts"]:
            if host["proven"]:
                continue
            if host["state"] != HostState.UNREACHABLE or host["host"] not in other_hosts:
                return ()
            names.append(host["host"])
    except ValueError, KeyError, TypeError:
        return ()
    return tuple(names)


def _parse_step_output(step: RecoveryStep, outcome: Completed) -> tuple[StepState, str]:
    """Parse the script's last line, if it belongs to this step. Local steps are evaluated by exit code."""
    if step.action is StepAction.ABORT and outcome.returncode in (ExitCode.UNVERIFIED_HOSTS, ExitCode.USAGE):
        return _parse_unverified_abort(outcome)
    if step.action in (StepAction.ABORT, StepAction.SNAPSHOT):
        if outcome.returncode == 0:
            return StepState.DONE, "exit 0"
        error = get_last_line(outcome.stderr)
        return StepState.FAILED, f"exit {outcome.returncode}{f': {error}' if error else ''}"
    line = get_last_line(outcome.stdout)
    prefix = f"{_PREFIX} {step.argv[3]} {step.action} "
    if not line.startswith(prefix):
        message = get_last_line(outcome.stderr) or "no output"
        return StepState.UNKNOWN, f"exit {outcome.returncode}: {message}"
    reply = line.removeprefix(prefix)
    state, _, detail = reply.partition(" ")
    if state == StepState.DONE and not reply.startswith(step.expects):
        return StepState.UNKNOWN, reply
    valid_states = {member.value for member in StepState}
    return (StepState(state) if state in valid_states else StepState.UNKNOWN), detail
