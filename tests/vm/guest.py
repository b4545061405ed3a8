"""The virtual machine as a host under load: real SSH, real markers, and cgroups with limits."""

import select
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from stressor.access.ssh.base import Channel, Completed, Remote, TimedOut, Unreachable
from stressor.access.ssh.connect import connect
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN
from stressor.safety.guard.protocol import ProofLine, parse_guard_line
from stressor.safety.guard.script import GuardShell, build_guard_command
from tests.safety.guard.trees import new_run_id

LOADS = "/sys/fs/cgroup/kubepods"
RESPONSE_TIMEOUT_S = 40.0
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


class LineProcess:
    """A line-oriented process in the machine. `received` has all lines read so far."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._waiting: list[str] = []
        self.received: list[str] = []

    def wait_for(self, start: str, *, within_s: float = RESPONSE_TIMEOUT_S) -> str:
        """Return the next line that begins with `start`."""
        until_s = time.monotonic() + within_s
        while time.monotonic() < until_s:
            while self._waiting:
                self.received.append(self._waiting.pop(0))
                if self.received[-1].startswith(start):
                    return self.received[-1]
            select.select([self._channel], [], [], 0.2)
            self._waiting.extend(self._channel.receive())
        raise AssertionError(f"no {start!r} in {within_s} s, but {self.received}")

    def send(self, line: str) -> None:
        self._channel.send(line)

    def send_command(self, line: str) -> str:
        """Send a command and return its response."""
        self.send(line)
        return self.wait_for(f"{line.split()[0]} ")

    def wait_for_cgroup(self) -> None:
        """Make the guard scan until it knows the load's cgroup."""
        for sequence in range(100, 110):
            self.send_command(f"{sequence} watch")
            if " cgroups=1 " in self.wait_for(f"! watch {sequence} "):
                return
        raise AssertionError(f"it found no load: {self.received}")

    def wait_for_proof(self, sequence: int) -> ProofLine:
        """Wait for the proof that the load is dead. Earlier lines may report dying processes or a slow scan."""
        for next_sequence in range(200, 210):
            line = parse_guard_line(self.wait_for(f"! proof {sequence} "))
            assert isinstance(line, ProofLine)
            if line.state in PROVEN:
                return line
            if line.took_s >= 1:
                sequence = next_sequence
                self.send_command(f"{sequence} prove")
        raise AssertionError(f"no proof: {self.received}")


class Guest:
    """Runs commands, guards and load in the machine."""

    def __init__(self, host: Host) -> None:
        self._remote: Remote = connect(host)

    def run(self, script: str, *args: str, within_s: float = RESPONSE_TIMEOUT_S) -> str:
        """Run `script` under sh with `args`, and return its output."""
        return self.run_checked(("sh", "-c", script, "sh", *args), within_s=within_s)

    def run_checked(self, argv: Sequence[str], *, within_s: float = RESPONSE_TIMEOUT_S) -> str:
        result = self._remote.run(argv, deadline_s=within_s)
        assert isinstance(result, Completed), result
        assert result.returncode == 0, result
        return result.stdout.decode()

    def run_unchecked(self, argv: Sequence[str], *, within_s: float = RESPONSE_TIMEOUT_S) -> Completed:
        """Like `run_checked`, but the command may fail."""
        result = self._remote.run(argv, deadline_s=within_s)
        assert isinstance(result, Completed), result
        return result

    @contextmanager
    def start_process(self, argv: Sequence[str]) -> Iterator[LineProcess]:
        channel = self._remote.open_channel(argv, deadline_s=RESPONSE_TIMEOUT_S)
        assert not isinstance(channel, Unreachable | TimedOut), channel
        try:
            yield LineProcess(channel)
        finally:
            channel.close()

    @contextmanager
    def start_guard(self, shell: GuardShell = GuardShell.AUTO) -> Iterator[LineProcess]:
        """Start a guard, and tell it to quit afterwards; otherwise it watches for late starters until its deadline."""
        with self.start_process(build_guard_command(shell)) as line:
            yield line
            assert line.send_command("99 quit").startswith("99 ok quit")

    @contextmanager
    def start_load(self, script: str, *, run: str = "") -> Iterator[Load]:
        """Run `script` as marked load in a separate cgroup, and remove all of it afterwards."""
        load = Load(run or new_run_id(), f"{LOADS}/{new_run_id()}")
        self.run(_START, load.run, load.cgroup, script)
        try:
            yield load
        finally:
            self.kill_cgroup(load)
            self.run(_CLEAR, load.cgroup, load.run)

    def kill_cgroup(self, load: Load) -> float:
        """Write to cgroup.kill and return the seconds until the cgroup is empty."""
        output = self.run_checked(("python3", "-c", _EMPTY, load.cgroup, "kill"), within_s=60)
        return float(output.split()[-1])

    @contextmanager
    def watch_until_empty(self, load: Load) -> Iterator[LineProcess]:
        """Yield a process that prints `empty` as soon as the load's cgroup is."""
        with self.start_process(("python3", "-c", _EMPTY, load.cgroup)) as line:
            line.wait_for("watching")
            yield line
