"""A sandbox host with separate PID, mount and cgroup namespaces.

Its root cgroups are below this process's, and only the hierarchies of its view are mounted, so the guard sees v1, v2 or
hybrid paths. One difference remains: /proc/PID/cgroup still lists unmounted hierarchies, with the path "/".
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import TypeVar

from stressor.guard.protocol import ProofLine, WatchReport, parse
from stressor.guard.script import Shell, guard_argv, kill_argv
from stressor.model import PROVEN, HostState
from tests.guard.client import BOUND, GuardClient
from tests.guard.trees import UNIFIED, cgroup, cmdline, end, eventually, fresh_run, state_of, tree

T = TypeVar("T")
BASES = Path("/sys/fs/cgroup")


class View(StrEnum):
    """The cgroup hierarchies that the sandbox mounts."""

    V1 = "v1"
    V2 = "v2"
    HYBRID = "hybrid"
    NONE = "none"


V1 = ("freezer", "blkio", "pids")
HIERARCHIES = {
    View.V1: V1,
    View.V2: ("unified",),
    View.HYBRID: (*V1, "unified"),
    View.NONE: (*V1, "unified"),
}
"""The hierarchies in which layout directories exist. With NONE they exist but are not mounted."""

HOST = """
mount -t proc proc /proc
umount -l -R /sys/fs/cgroup 2>/dev/null || umount -l /sys/fs/cgroup
mount -t tmpfs none /run
view=$1
mount_v1() {
  mount -t tmpfs none /sys/fs/cgroup
  for one in freezer blkio pids; do
    mkdir "/sys/fs/cgroup/$one"
    mount -t cgroup -o "$one" cgroup "/sys/fs/cgroup/$one"
  done
}
case $view in
v1) mount_v1 ;;
v2) mount -t cgroup2 cgroup2 /sys/fs/cgroup ;;
hybrid) mount_v1; mkdir /sys/fs/cgroup/unified; mount -t cgroup2 cgroup2 /sys/fs/cgroup/unified ;;
esac
touch "$2"
while :; do sleep 1; done
"""

INTO_ROOT = 'while [ "$1" != -- ]; do echo $$ >"$1"; shift; done; shift; exec "$@"'
PROCESS = """
set -e
[ -z "$1" ] || mount --bind "$1" /mnt
exec "$2" 50
"""

NUMBERED = """
echo "$1" >/proc/sys/kernel/ns_last_pid
shift
"$@" &
wait
"""


@dataclass(frozen=True, slots=True)
class LastWord:
    """The first clean report of a command, or else its last. A starved machine may need more than one."""

    proof: ProofLine
    at_once: bool


def last_word(client: GuardClient, sequence: int, until: frozenset[HostState] = PROVEN) -> LastWord:
    """There are reports after a quarter of a second, after 1 s and after 5 s."""
    first = proof = client.proof(sequence, within_s=20)
    while proof.state not in until and proof.took_s < 5:
        proof = client.proof(sequence, within_s=20)
    return LastWord(proof, proof is first)


def looked(client: GuardClient) -> WatchReport:
    """Request a watch report, and retry while a starved machine's scan times out."""
    for sequence in range(20, 28):
        client.ask(f"{sequence} watch")
        report = parse(client.wait_for(f"! watch {sequence} "))
        assert isinstance(report, WatchReport)
        if report.processes is not None:
            return report
    raise AssertionError("the guard does not see")


@dataclass(slots=True)
class Process:
    """A process in the sandbox. `pid` is its PID outside."""

    door: subprocess.Popen[bytes]
    pid: int

    @property
    def inner(self) -> int:
        """Its PID inside the sandbox, or 0 if it is gone."""
        try:
            text = Path(f"/proc/{self.pid}/status").read_text()
        except (FileNotFoundError, ProcessLookupError):
            return 0
        return int(next(x for x in text.splitlines() if x.startswith("NSpid:")).split()[-1])

    @property
    def lives(self) -> bool:
        return state_of(self.pid) not in ("", "Z", "X")

    @property
    def start_ticks(self) -> int:
        """When it started, as /proc has it."""
        return int(Path(f"/proc/{self.pid}/stat").read_text().rpartition(") ")[2].split()[19])

    def end(self) -> None:
        """SIGKILL, and wait until its number is free."""
        end(self.pid)
        self.door.wait(timeout=10)


@dataclass(slots=True)
class PlayedHost:
    """A running sandbox. `roots` are its root cgroups, as seen from outside."""

    view: View
    init: int
    scratch: Path
    roots: Mapping[str, Path]
    doors: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def directory(self, hierarchy: str, path: str) -> Path:
        """The cgroup at `path`, made when missing, as this process sees it."""
        made = self.roots[hierarchy] / path
        made.mkdir(parents=True, exist_ok=True)
        return made

    def inside(self, hierarchy: str, path: str) -> str:
        """Return the cgroup's path inside the sandbox."""
        mount = BASES if self.view is View.V2 else BASES / hierarchy
        return str(mount / path)

    def argv(self, command: Sequence[str], *, at: int = 0) -> list[str]:
        """Wrap `command` to run in the namespaces of the sandbox, or of `target_pid`."""
        into = ["nsenter", f"--target={at or self.init}", "--mount", "--pid", "--cgroup"]
        return [*into, *command]

    def inside_run(self, command: Sequence[str]) -> None:
        """Run `command` on the host, to its end."""
        subprocess.run(self.argv(command), check=True, timeout=20)

    def start(
        self,
        comm: str,
        at: Mapping[str, str],
        *,
        env: Mapping[str, str] | None = None,
        volume: Path | None = None,
        own_namespace: bool = True,
        join: int = 0,
        as_pid: int = 0,
    ) -> Process:
        """Start a process called `comm` in the given cgroups, with the given marks.

        `join` shares that process's mount namespace. `as_pid` requests that PID, if it is free.
        """
        command = ["sh", "-c", PROCESS, "sh", str(volume or ""), self._binary(comm)]
        if own_namespace and not join:
            command = ["unshare", "--mount", "--propagation", "private", *command]
        if as_pid:
            command = ["sh", "-c", NUMBERED, "sh", str(as_pid - 1), *command]
        variables = {"PATH": os.environ["PATH"], **(env or {})}
        door = subprocess.Popen(self.argv(command, at=join), env=variables, start_new_session=True, cwd="/")
        self.doors.append(door)
        assert _soon(lambda: bool(_children(door.pid))), f"could not start {comm}"
        started = Process(door, self._behind(door, deep=bool(as_pid)))
        wanted = f"{self._binary(comm)}\x0050\x00"
        assert _soon(lambda: cmdline(started.pid) == wanted), f"no {comm}"
        self.move(started, at)
        return started

    def start_as(self, number: int, comm: str, at: Mapping[str, str]) -> Process:
        """Start a process with PID `number` in the sandbox, and retry if another process takes it."""
        for _ in range(20):
            started = self.start(comm, at, as_pid=number)
            if started.inner == number:
                return started
            end(started.pid)
        raise AssertionError(f"pid {number} was not to be had")

    def start_outside(self, at: Mapping[str, str]) -> Process:
        """Start a process in the sandbox's cgroups but outside its PID namespace."""
        door = subprocess.Popen(["sleep", "50"], start_new_session=True)
        self.doors.append(door)
        outsider = Process(door, door.pid)
        self.move(outsider, at)
        return outsider

    def _behind(self, door: subprocess.Popen[bytes], *, deep: bool) -> int:
        (pid,) = _children(door.pid)
        if not deep:
            return pid
        assert _soon(lambda: bool(_children(pid))), "no numbered process"
        return _children(pid)[0]

    def move(self, process: Process, at: Mapping[str, str]) -> None:
        """Move only `process`, not its launcher."""
        for hierarchy, path in at.items():
            (self.directory(hierarchy, path) / "cgroup.procs").write_text(str(process.pid))

    def _binary(self, comm: str) -> str:
        # A copy could be "text busy" if another thread forks while it is being written.
        binary = self.scratch / "bin" / comm
        if not binary.exists():
            binary.symlink_to("/bin/sleep")
        return str(binary)

    @contextmanager
    def guard(self, state: Path, shell: Shell, login: str) -> Iterator[GuardClient]:
        """The real guard as a session of the host's sshd, in the cgroup `login`."""
        argv = self._login(login, guard_argv(shell, state_dir=str(state)))
        client = PlayedGuard(state, argv)
        try:
            yield client
        finally:
            client.end()

    @contextmanager
    def cold(self, state: Path, run: str, shell: Shell, login: str) -> Iterator[GuardClient]:
        """Start the real one-shot kill without waiting for it."""
        argv = kill_argv(run, "test", 0, shell=shell, state_dir=str(state))
        client = PlayedGuard(state, self._login(login, argv))
        try:
            yield client
        finally:
            client.end()

    def cold_kill(self, state: Path, run: str, shell: Shell, login: str) -> tuple[int, LastWord]:
        """The real one-shot kill to its end: exit code and last proof."""
        with self.cold(state, run, shell, login) as client:
            word = last_word(client, 0)
            return client.process.wait(timeout=20), word

    def _login(self, login: str, argv: Sequence[str]) -> list[str]:
        names = () if self.view is View.NONE else tuple(self.roots)
        procs = [self.inside(name, login) + "/cgroup.procs" for name in names]
        for name in names:
            self.directory(name, login)
        return [*BOUND, *self.argv(["sh", "-c", INTO_ROOT, "sh", *procs, "--", *argv])]


class PlayedGuard(GuardClient):
    """A guard started with an arbitrary command line."""

    def __init__(self, state: Path, argv: Sequence[str]) -> None:
        self.state = state
        self.said = []
        self._rest = b""
        self.process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)


def undisturbed(play: Callable[[], T]) -> T:
    """Run `scenario`, and repeat it if another test's kill of all runs disturbed it.

    A kill outside reaches into sandboxes but not the reverse, so a dead canary outside shows a disturbance.
    """
    for _ in range(5):
        run = fresh_run()
        with tree(env_run=run, volume_run=run, count=1) as witness:
            before = witness.pids
            try:
                return_value, problem = play(), None
            except AssertionError as error:
                return_value, problem = None, error
            if witness.pids == before:
                break
    else:
        raise AssertionError("another process on this machine keeps killing all runs")
    if problem is not None or return_value is None:
        raise problem or AssertionError("the scenario returned nothing")
    return return_value


def _soon(true: Callable[[], bool]) -> bool:
    return eventually(true, within_s=20, every_s=0.005)


def _children(pid: int) -> list[int]:
    try:
        text = Path(f"/proc/{pid}/task/{pid}/children").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return []
    return [int(one) for one in text.split()]


@contextmanager
def played_host(view: View) -> Iterator[PlayedHost]:
    """Start a sandbox host. It is killed with all its processes afterwards, or after a minute."""
    with ExitStack() as stack:
        scratch = Path(tempfile.mkdtemp(prefix="guardtest-"))
        stack.callback(shutil.rmtree, scratch, ignore_errors=True)
        (scratch / "bin").mkdir()
        roots = {
            name: stack.enter_context(cgroup(UNIFIED if name == "unified" else BASES / name))
            for name in HIERARCHIES[view]
        }
        own = ["unshare", "--mount", "--pid", "--cgroup", "--fork", "--kill-child"]
        host = [*own, "--propagation", "private", "sh", "-c", HOST, "init", view, f"{scratch}/up"]
        procs = [str(root / "cgroup.procs") for root in roots.values()]
        door = subprocess.Popen(
            ["timeout", "-s", "KILL", "60", "sh", "-c", INTO_ROOT, "sh", *procs, "--", *host],
            start_new_session=True,
        )
        stack.callback(_close, door)
        assert _soon((scratch / "up").exists), "the sandbox host did not start"
        (unshare,) = _children(door.pid)
        (init,) = _children(unshare)
        played = PlayedHost(view, init, scratch, roots)
        stack.callback(_close_all, played.doors)
        yield played


def _close_all(doors: Sequence[subprocess.Popen[bytes]]) -> None:
    for door in doors:
        _close(door)


def _close(door: subprocess.Popen[bytes]) -> None:
    for pid in _children(door.pid):
        for grandchild in _children(pid):
            end(grandchild)
        end(pid)
    door.kill()
    door.wait(timeout=10)
