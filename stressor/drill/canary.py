"""Building blocks of a drill: the canary process, the worker threads and a single guard.

A canary is a harmless `sleep` that carries the marks of load. Like all load outside a pod, it runs under `timeout` and
in a transient systemd scope with RuntimeMaxSec (I2), so it expires whatever happens to the drill.
"""

import selectors
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from enum import StrEnum
from queue import Empty, SimpleQueue
from typing import TypeVar

from stressor.common.checks import build_script_argv, parse_facts
from stressor.common.clock import Clock
from stressor.errors import ChannelClosed
from stressor.guard import protocol
from stressor.guard.pool import ARM_DEADLINE_S
from stressor.guard.script import build_guard_command
from stressor.model import PROVEN, Host, HostProof, HostState, Survivor
from stressor.ssh.base import Channel, CommandOutcome, Completed, Remote, TimedOut, Unreachable

CANARY_LIFETIME_S = 60
"""Longer than the slowest path from a drill's first canary to its kill."""
COMMAND_DEADLINE_S = 20.0
"""Login, plus 5 s for a hung systemd, plus 5 s for the canary to appear."""

# The guard requires load outside a pod to be in a scope named after the run. The scope is tried on `true` first:
# systemd before 244 has no RuntimeMaxSec for scopes, and a hung systemd must not fail every drill. Without a scope, the
# mark counts in a separate mount namespace. timeout(1) stays the parent of sleep, except on busybox, where it execs it.
_START_SCRIPT = """\
run=$1 seconds=$2 part=$3 apart='' place=namespace
command -v setsid >/dev/null 2>&1 && apart=setsid
if ! command -v systemd-run >/dev/null 2>&1; then
    echo 'scope=no systemd-run'
elif said=$(timeout -s KILL 5 systemd-run --quiet --collect --scope \\
    --property=RuntimeMaxSec="$seconds" true 2>&1 </dev/null); then
    place=scope
else
    echo "scope=systemd-run: $(printf '%s\\n' "${said:-no answer}" | tail -n 1)"
fi
set -- env STRESSOR_RUN="$run" timeout -s KILL "$seconds" sleep "$seconds"
if [ "$place" = scope ]; then
    $apart systemd-run --quiet --collect --scope --unit="stressor-$run$part" \\
        --property=RuntimeMaxSec="$seconds" "$@" >/dev/null 2>&1 </dev/null &
else
    $apart unshare -m "$@" >/dev/null 2>&1 </dev/null &
fi
child=$! tries=0 pid=''
while [ "$tries" -lt 50 ] && [ -z "$pid" ]; do
    sleep 0.1
    tries=$((tries + 1))
    read -r stat 2>/dev/null <"/proc/$child/stat" || break
    case $stat in
    *') Z '*) break ;;
    *' (timeout) '* | *' (sleep) '*) pid=$child ;;
    esac
done
[ -n "$pid" ] || echo "problem=sleep did not start in a new $place"
echo "place=$place"
echo "pid=$pid"
echo "start=$(cut -d' ' -f22 "/proc/${pid:-none}/stat" 2>/dev/null)"
"""
_CHECK_SCRIPT = """\
now=$(cut -d' ' -f22 "/proc/$1/stat" 2>/dev/null)
state=$(cut -d' ' -f3 "/proc/$1/stat" 2>/dev/null)
if [ -z "$now" ] && [ -e "/proc/$1/stat" ]; then echo sleep=unknown
elif [ "$now" = "$2" ] && [ "$state" != Z ]; then echo sleep=alive
else echo sleep=gone
fi
"""
# The canary has its own session (setsid), and timeout(1) leads a process group in any case.
_KILL_SCRIPT = (
    """\
now=$(cut -d' ' -f22 "/proc/$1/stat" 2>/dev/null)
if [ "$now" = "$2" ]; then
    kill -KILL "-$1" 2>/dev/null
    kill -KILL "$1" 2>/dev/null
    sleep 0.1
fi
"""
    + _CHECK_SCRIPT
)


class CanaryIsolation(StrEnum):
    """Whether the canary runs in a transient scope or only in a mount namespace."""

    SCOPE = "scope"
    NAMESPACE = "namespace"


@dataclass(frozen=True, slots=True)
class Canary:
    """A running canary. `start` is its start time (proc(5), field 22)."""

    host: Host
    run: str
    pid: int
    start: str
    isolation: CanaryIsolation = CanaryIsolation.SCOPE


def start_canary(
    remote: Remote, run: str, *, seconds: int = CANARY_LIFETIME_S, is_second: bool = False
) -> Canary | str:
    """Start a canary that expires after `seconds`, or return the error message.

    `is_second` uses another unit name, because systemd may not have collected the first canary's scope yet.
    """
    unit_suffix = "_again" if is_second else ""
    facts = _run_script(remote, build_script_argv("drill", _START_SCRIPT, run, str(seconds), unit_suffix))
    pid, start, isolation = (facts.get(key, "") for key in ("pid", "start", "place"))
    if not pid.isdecimal() or not start.isdecimal() or isolation not in tuple(CanaryIsolation):
        problems = [facts[key] for key in ("scope", "problem") if facts.get(key)]
        return f"the canary could not be started: {', '.join(problems) or 'it exited immediately'}"
    return Canary(remote.host, run, int(pid), start, CanaryIsolation(isolation))


def is_canary_gone(remote: Remote, canary: Canary) -> bool | None:
    """Check /proc on the host, independently of the guard. Return None if the host did not answer."""
    facts = _run_script(remote, build_script_argv("drill", _CHECK_SCRIPT, str(canary.pid), canary.start))
    return {"gone": True, "alive": False}.get(facts.get("sleep", ""))


def kill_canary(remote: Remote, canary: Canary) -> bool | None:
    """Kill by pid and start time, skipping the scan for marks, which can be slow. Returns as `is_canary_gone`."""
    facts = _run_script(remote, build_script_argv("drill", _KILL_SCRIPT, str(canary.pid), canary.start))
    return {"gone": True, "alive": False}.get(facts.get("sleep", ""))


def _run_script(remote: Remote, argv: tuple[str, ...]) -> dict[str, str]:
    outcome = remote.run(argv, deadline_s=COMMAND_DEADLINE_S)
    if not isinstance(outcome, Completed):
        return {"problem": _describe_failure(outcome)}
    facts = parse_facts("drill", outcome.stdout.decode("utf-8", "replace"))
    if facts is None:
        return {"problem": "the output was truncated"}
    return {key: facts.get_last(key) or "" for key in facts.values}


def _describe_failure(outcome: CommandOutcome) -> str:
    match outcome:
        case TimedOut():
            return f"no answer within {outcome.after_s:.0f} s"
        case Unreachable():
            return f"{outcome.reason}: {outcome.detail}"
        case Completed():
            return f"exit code {outcome.returncode}"


# Worker threads. Standard library pools are joined at exit, so a hung host would block Ctrl-C; these threads are
# daemons. Each canary is registered before it starts, so that an interrupt knows what to kill.

MAX_PARALLEL_LOGINS = 32
"""The same limit as an abort uses to protect a jump host."""
STOP_WAIT_S = 10.0
"""A kill takes up to 8 s per route, and an operator who interrupts will not wait much longer."""
LATE_KILL_WINDOW_S = 10.0
"""A canary that an in-flight login starts within this time after the kill is killed too."""

INTERRUPTED_DETAIL = "the drill was interrupted"

T = TypeVar("T")
A = TypeVar("A")
KillByMarks = Callable[[Host, str, str, float], HostProof]
KillByPid = Callable[[Canary], bool | None]


class DrillWorkers:
    """Runs drill tasks in daemon threads and tracks what they start. Thread-safe."""

    def __init__(self) -> None:
        self._slots = threading.Semaphore(MAX_PARALLEL_LOGINS)
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        self._remotes: set[Remote] = set()
        self._active_runs: dict[tuple[str, str], Host] = {}
        self._canaries: dict[tuple[str, str], Canary] = {}

    @property
    def is_stopping(self) -> bool:
        """Whether the drill was interrupted."""
        return self._stopping.is_set()

    def spawn_task(self, work: Callable[[], T]) -> "Future[T]":
        """Run `work` in a new thread immediately."""
        future: Future[T] = Future()
        thread = threading.Thread(target=_run_into_future, args=(future, work), name="drill", daemon=True)
        thread.start()
        return future

    def submit_task(self, work: Callable[[], T]) -> "Future[T]":
        """Run `work` once fewer than MAX_PARALLEL_LOGINS submitted tasks are running."""

        def run_in_slot() -> T:
            with self._slots:
                return work()

        return self.spawn_task(run_in_slot)

    def map_items(self, work: Callable[[A], T], items: Iterable[A]) -> tuple[T, ...]:
        """Apply `work` to all items concurrently and return the results in order."""
        futures = [self.submit_task(_bind_item(work, item)) for item in items]
        return tuple(future.result() for future in futures)

    def stream_results(self, work: Callable[[A], Iterable[T]], items: Sequence[A]) -> Iterator[T]:
        """Yield what `work` yields for any item, as it arrives. Exceptions propagate."""
        results: SimpleQueue[T | Future[None]] = SimpleQueue()

        def forward_results(item: A) -> None:
            for result in work(item):
                results.put(result)

        futures = [self.submit_task(_bind_item(forward_results, item)) for item in items]
        for future in futures:
            future.add_done_callback(results.put)
        pending = len(futures)
        while pending:
            result = results.get()
            if isinstance(result, Future):
                result.result()
                pending -= 1
            else:
                yield result

    @contextmanager
    def track_remote(self, remote: Remote) -> Iterator[Remote]:
        """Close `remote` on exit, or when the drill is interrupted."""
        with self._lock:
            self._remotes.add(remote)
        try:
            yield remote
        finally:
            with self._lock:
                self._remotes.discard(remote)
            remote.close()

    def register_run(self, host: Host, run: str) -> bool:
        """Record that `run` may have processes on `host`. Return False after an interrupt: start nothing then."""
        with self._lock:
            if self.is_stopping:
                return False
            self._active_runs[host.name, run] = host
            return True

    def register_canary(self, canary: Canary) -> None:
        """Record a started canary, so that it can be killed by pid."""
        with self._lock:
            self._canaries[canary.host.name, canary.run] = canary

    def unregister_run(self, host: Host, run: str) -> None:
        """Record that `host` has shown that nothing of `run` is left."""
        with self._lock:
            self._active_runs.pop((host.name, run), None)
            self._canaries.pop((host.name, run), None)

    def interrupt_all(
        self, kill: KillByMarks, end: KillByPid, wait_s: float = STOP_WAIT_S
    ) -> tuple[tuple[str, HostProof | None], ...]:
        """Kill everything still registered, on all hosts at once, waiting at most `wait_s`.

        Canaries are killed by pid, with a kill by marks as the fallback. Return the host name and proof for each host
        and run; the proof is None on timeout.
        """
        with self._lock:
            self._stopping.set()
            remotes, active_runs, canaries = tuple(self._remotes), dict(self._active_runs), dict(self._canaries)
        for remote in remotes:
            # Closing may wait for a lock that a hanging call holds.
            self.spawn_task(remote.close)
        results: SimpleQueue[tuple[tuple[str, str], HostProof]] = SimpleQueue()

        def kill_run(key: tuple[str, str]) -> None:
            canary = canaries.get(key)
            if canary is not None and end(canary):
                results.put((key, HostProof(key[0], HostState.STOPPED, 1)))
            else:
                results.put((key, kill(active_runs[key], key[1], "interrupted", LATE_KILL_WINDOW_S)))

        for key in active_runs:
            # Bypass the slots: hung tasks may hold all of them.
            self.spawn_task(_bind_item(kill_run, key))
        proofs: dict[tuple[str, str], HostProof | None] = dict.fromkeys(active_runs)
        until_s = time.monotonic() + wait_s
        while None in proofs.values() and (remaining_s := until_s - time.monotonic()) > 0:
            with suppress(Empty):
                key, proof = results.get(timeout=remaining_s)
                proofs[key] = proof
        return tuple((host, proof) for (host, _), proof in proofs.items())


def _bind_item(work: Callable[[A], T], item: A) -> Callable[[], T]:
    return lambda: work(item)


def _run_into_future(future: "Future[T]", work: Callable[[], T]) -> None:
    try:
        future.set_result(work())
    except BaseException as error:  # noqa: BLE001 - re-raised by future.result()
        future.set_exception(error)


# A single guard on its own channel, driven synchronously.

DETECT_TIMEOUT_S = 6.0
"""Three scans. A guard answers each within 2 s."""
RESCAN_INTERVAL_S = 2.0
HEARTBEAT_TIMEOUT_S = 60.0
"""Drills send no heartbeats, and only the mechanism under test may trip the guard."""


class NotTestedError(Exception):
    """A mechanism could not be tested, so it is unknown whether it works."""


@dataclass(slots=True)
class DrillGuard:
    """An armed guard. `facts` come from its acknowledgement; `deadline_s` is on the local clock."""

    host: str
    channel: Channel
    clock: Clock
    deadline_s: float
    facts: tuple[str, ...] = ()
    tripped: str | None = None
    _sequence: int = 1
    _inbox: deque[protocol.GuardMessage] = field(default_factory=deque)

    def send_command(self, command: str) -> None:
        """Raises NotTestedError if the channel is closed."""
        self._sequence += 1
        try:
            self.channel.send(f"{self._sequence} {command}")
        except ChannelClosed as error:
            raise NotTestedError(f"the guard was lost: {error}") from error

    def wait_for_canary(self, wait_s: float = DETECT_TIMEOUT_S) -> None:
        """Wait until the guard sees a process of its run. Raises NotTestedError on timeout."""
        until_s = self.clock.now_s() + wait_s
        while self.clock.now_s() < until_s:
            self.send_command("watch")
            for message in self.read_messages(min(until_s, self.clock.now_s() + RESCAN_INTERVAL_S)):
                if isinstance(message, protocol.WatchReport) and (message.processes or 0) > 0:
                    return
        raise NotTestedError("the guard did not see the canary")

    def wait_for_proof(self, until_s: float) -> HostProof | None:
        """Return the first proof of death, or else the last report before `until_s`, if any."""
        survivors: list[Survivor] = []
        last = None
        for message in self.read_messages(until_s):
            if isinstance(message, protocol.SurvivorLine):
                survivors.append(message.survivor)
            if isinstance(message, protocol.ProofLine):
                last = protocol.build_host_proof(self.host, message, tuple(survivors))
                survivors = []
                if last.state in PROVEN:
                    break
        return last

    def read_messages(self, until_s: float) -> Iterator[protocol.GuardMessage]:
        """Yield messages until `until_s` or channel close, always including buffered ones. Unread messages stay
        queued."""
        with selectors.DefaultSelector() as selector:
            selector.register(self.channel.fileno(), selectors.EVENT_READ)
            expired = False
            while not expired:
                remaining_s = until_s - self.clock.now_s()
                expired = remaining_s <= 0
                if not self._inbox and selector.select(max(0.0, remaining_s)):
                    try:
                        self._parse_lines(self.channel.receive())
                    except ChannelClosed:
                        return
                while self._inbox:
                    yield self._inbox.popleft()

    def _parse_lines(self, lines: tuple[str, ...]) -> None:
        for message in map(protocol.parse_guard_line, lines):
            if isinstance(message, protocol.Tripped):
                self.tripped = message.reason
            self._inbox.append(message)

    def quit(self) -> None:
        """Ask the guard to exit, ignoring a closed channel."""
        try:
            self.send_command("quit")
        except NotTestedError:
            return


def arm_drill_guard(
    remote: Remote, run: str, lifetime_s: float, holder: str, clock: Clock, wait_s: float
) -> DrillGuard:
    """Start a guard and arm it for `lifetime_s`. Raises NotTestedError."""
    channel = remote.open_channel(build_guard_command(), deadline_s=ARM_DEADLINE_S)
    if isinstance(channel, Unreachable):
        raise NotTestedError(f"no guard: {channel.reason}: {channel.detail}")
    if isinstance(channel, TimedOut):
        raise NotTestedError(f"no guard within {channel.after_s:.0f} s")
    began_s = clock.now_s()
    guard = DrillGuard(remote.host.name, channel, clock, began_s + lifetime_s)
    try:
        channel.send(f"1 arm {run} {lifetime_s:.0f} {HEARTBEAT_TIMEOUT_S:.0f} {holder}")
        guard.facts = _wait_until_armed(guard, began_s + wait_s)
    except ChannelClosed as error:
        raise NotTestedError(f"the guard was lost: {error}") from error
    except NotTestedError:
        channel.close()
        raise
    return guard


def _wait_until_armed(guard: DrillGuard, until_s: float) -> tuple[str, ...]:
    for message in guard.read_messages(until_s):
        if isinstance(message, protocol.Ack) and message.command == "arm":
            return message.facts
        if isinstance(message, protocol.GuardRefusal) and message.command == "arm":
            raise NotTestedError(f"the guard refused: {message.reason}")
    raise NotTestedError("the guard did not arm in time")
