"""The virtual machine as a host under load: real SSH, real markers, and cgroups with limits."""

import select
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from stressor.guard.protocol import ProofLine, parse_guard_line
from stressor.guard.script import GuardShell, build_guard_command
from stressor.model import PROVEN, Host
from stressor.remote.base import Channel, Completed, Remote, TimedOut, Unreachable
from stressor.remote.connect import connect
from tests.guard.trees import new_run_id

LOADS = "/sys/fs/cgroup/kubepods"
ANSWER_S = 40.0
"""Under emulation, forking a shell takes tens of milliseconds."""

# Arguments: run, cgroup, script. Like a container, it gets a separate cgroup and mount namespace. Any other process in
# the cgroup would prevent killing it as a whole.
_START = """
mkdir -p "$2"
echo '+io +cpu +pids' >/sys/fs/cgroup/cgroup.subtree_control
echo '+io +cpu +pids' >"${2%/*}/cgroup.subtree_control"
export STRESSOR_RUN="$1"
setsid sh -c 'echo $$ >"$1/cgroup.procs" && exec unshare --mount --propagation private \\
    timeout -s KILL 200 sh -c "$2"' sh "$2" "$3" </dev/null >/dev/null 2>&1 &
until grep -q "populated 1" "$2/cgroup.events"; do sleep 0.1; done
"""

# Arguments: cgroup, run. Also stops the process that a kill leaves to watch for late starters.
_CLEAR = """
rmdir "$1"
read -r late start <"/run/stressor/$2/late.pid" && kill -9 "$late"
rm -rf "/run/stressor/$2"
"""

# Arguments: cgroup, and optionally "kill". Prints when the cgroup is empty, and after how many seconds.
_EMPTY = """
import select, sys, time
began = time.monotonic()
if sys.argv[2:]:
    open(sys.argv[1] + "/cgroup.kill", "w").write("1")
print("watching", flush=True)
with open(sys.argv[1] + "/cgroup.events") as events:
    poll = select.poll()
    poll.register(events, select.POLLPRI)
    while "populated 0" not in events.read():
        poll.poll(1000)
        events.seek(0)
print("empty", round(time.monotonic() - began, 3), flush=True)
"""


@dataclass(frozen=True, slots=True)
class Load:
    """A marked process tree in `cgroup`."""

    run: str
    cgroup: str


class Line:
    """A line-oriented process in the machine. `received` has all lines read so far."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._waiting: list[str] = []
        self.said: list[str] = []

    def wait_for(self, start: str, *, within_s: float = ANSWER_S) -> str:
        """Return the next line that begins with `start`."""
        until_s = time.monotonic() + within_s
        while time.monotonic() < until_s:
            while self._waiting:
                self.said.append(self._waiting.pop(0))
                if self.said[-1].startswith(start):
                    return self.said[-1]
            select.select([self._channel], [], [], 0.2)
            self._waiting.extend(self._channel.receive())
        raise AssertionError(f"no {start!r} in {within_s} s, but {self.said}")

    def send(self, line: str) -> None:
        self._channel.send(line)

    def ask(self, line: str) -> str:
        """Send a command and return its response."""
        self.send(line)
        return self.wait_for(f"{line.split()[0]} ")

    def remember(self) -> None:
        """Make the guard scan until it knows the load's cgroup.

        On two busy emulated cores, a scan may exceed the 2 s that the guard waits for it.
        """
        for sequence in range(100, 110):
            self.ask(f"{sequence} watch")
            if " cgroups=1 " in self.wait_for(f"! watch {sequence} "):
                return
        raise AssertionError(f"it found no load: {self.said}")

    def verdict(self, sequence: int) -> ProofLine:
        """Wait for the proof that the load is dead. Earlier lines may report dying processes or a slow scan."""
        for again in range(200, 210):
            line = parse_guard_line(self.wait_for(f"! proof {sequence} "))
            assert isinstance(line, ProofLine)
            if line.state in PROVEN:
                return line
            if line.took_s >= 1:
                sequence = again
                self.ask(f"{sequence} prove")
        raise AssertionError(f"no proof: {self.said}")


class Guest:
    """Runs commands, guards and load in the machine."""

    def __init__(self, host: Host) -> None:
        self._remote: Remote = connect(host)

    def run(self, script: str, *words: str, within_s: float = ANSWER_S) -> str:
        """Run `script` under sh with `args`, and return its output."""
        return self.call(("sh", "-c", script, "sh", *words), within_s=within_s)

    def call(self, argv: Sequence[str], *, within_s: float = ANSWER_S) -> str:
        done = self._remote.run(argv, deadline_s=within_s)
        assert isinstance(done, Completed), done
        assert done.returncode == 0, done
        return done.stdout.decode()

    def outcome(self, argv: Sequence[str], *, within_s: float = ANSWER_S) -> Completed:
        """Like `run_checked`, but the command may fail."""
        done = self._remote.run(argv, deadline_s=within_s)
        assert isinstance(done, Completed), done
        return done

    @contextmanager
    def line(self, argv: Sequence[str]) -> Iterator[Line]:
        channel = self._remote.open_channel(argv, deadline_s=ANSWER_S)
        assert not isinstance(channel, Unreachable | TimedOut), channel
        try:
            yield Line(channel)
        finally:
            channel.close()

    @contextmanager
    def guard(self, shell: GuardShell = GuardShell.AUTO) -> Iterator[Line]:
        """Start a guard, and tell it to quit afterwards; otherwise it watches for late starters until its deadline."""
        with self.line(build_guard_command(shell)) as line:
            yield line
            assert line.ask("99 quit").startswith("99 ok quit")

    @contextmanager
    def load(self, script: str, *, run: str = "") -> Iterator[Load]:
        """Run `script` as marked load in a separate cgroup, and remove all of it afterwards."""
        load = Load(run or new_run_id(), f"{LOADS}/{new_run_id()}")
        self.run(_START, load.run, load.cgroup, script)
        try:
            yield load
        finally:
            self.kill_plainly(load)
            self.run(_CLEAR, load.cgroup, load.run)

    def kill_plainly(self, load: Load) -> float:
        """Write to cgroup.kill and return the seconds until the cgroup is empty."""
        said = self.call(("python3", "-c", _EMPTY, load.cgroup, "kill"), within_s=60)
        return float(said.split()[-1])

    @contextmanager
    def until_empty(self, load: Load) -> Iterator[Line]:
        """Yield a process that prints `empty` as soon as the load's cgroup is."""
        with self.line(("python3", "-c", _EMPTY, load.cgroup)) as line:
            line.wait_for("watching")
            yield line
