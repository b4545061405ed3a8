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

from stressor.base.model.outcomes import PROVEN, HostState
from stressor.safety.guard.protocol import ProofLine, WatchReport, parse_guard_line
from stressor.safety.guard.script import GuardShell, build_guard_command, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, GuardClient
from tests.safety.guard.trees import (
    UNIFIED,
    eventually,
    kill_pid,
    new_run_id,
    read_cmdline,
    read_process_state,
    start_process_tree,
    temporary_cgroup,
)

BASES = Path("/sys/fs/cgroup")


class CgroupView(StrEnum):
    """The cgroup hierarchies that the sandbox mounts."""

    V1 = "v1"
    V2 = "v2"
    HYBRID = "hybrid"
    NONE = "none"


V1 = ("freezer", "blkio", "pids")
HIERARCHIES = {
    CgroupView.V1: V1,
    CgroupView.V2: ("unified",),
    CgroupView.HYBRID: (*V1, "unified"),
    CgroupView.NONE: (*V1, "unified"),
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
class FinalReport:
    """The first clean report of a command, or else its last. A starved machine may need more than one."""

    proof: ProofLine
    is_first: bool


def wait_for_final_report(client: GuardClient, sequence: int, until: frozenset[HostState] = PROVEN) -> FinalReport:
    """Reports continue until the one at 5 s."""
    first = proof = client.wait_for_proof(sequence, within_s=20)
    while proof.state not in until and proof.took_s < 5:
        proof = client.wait_for_proof(sequence, within_s=20)
    return FinalReport(proof, proof is first)


def watch_load(client: GuardClient) -> WatchReport:
    """Request a watch report, and retry while a starved machine's scan times out."""
    for sequence in range(20, 28):
        client.request(f"{sequence} watch")
        report = parse_guard_line(client.wait_for(f"! watch {sequence} "))
        assert isinstance(report, WatchReport)
        if report.processes is not None:
            return report
    raise AssertionError("the guard does not see")


@dataclass(slots=True)
class SandboxProcess:
    """A process in the sandbox. `pid` is its PID outside."""

    launcher: subprocess.Popen[bytes]
    pid: int

    @property
    def inner_pid(self) -> int:
        """Its PID inside the sandbox, or 0 if it is gone."""
        try:
            text = Path(f"/proc/{self.pid}/status").read_text()
        except FileNotFoundError, ProcessLookupError:
            return 0
        return int(next(x for x in text.splitlines() if x.startswith("NSpid:")).split()[-1])

    @property
    def is_alive(self) -> bool:
        return read_process_state(self.pid) not in ("", "Z", "X")

    @property
    def start_ticks(self) -> int:
        """When it started, as /proc has it."""
        return int(Path(f"/proc/{self.pid}/stat").read_text().rpartition(") ")[2].split()[19])

    def end(self) -> None:
        """SIGKILL, and wait until its number is free."""
        kill_pid(self.pid)
        self.launcher.wait(timeout=10)


@dataclass(slots=True)
class SandboxHost:
    """A running sandbox. `roots` are its root cgroups, as seen from outside."""

    view: CgroupView
    init: int
    scratch: Path
    roots: Mapping[str, Path]
    launchers: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def make_cgroup(self, hierarchy: str, path: str) -> Path:
        """The cgroup at `path`, made when missing, as this process sees it."""
        made = self.roots[hierarchy] / path
        made.mkdir(parents=True, exist_ok=True)
        return made

    def get_inner_path(self, hierarchy: str, path: str) -> str:
        """Return the cgroup's path inside the sandbox."""
        mount = BASES if self.view is CgroupView.V2 else BASES / hierarchy
        return str(mount / path)

    def wrap_command(self, command: Sequence[str], *, target_pid: int = 0) -> list[str]:
        """Wrap `command` to run in the namespaces of the sandbox, or of `target_pid`."""
        into = ["nsenter", f"--target={target_pid or self.init}", "--mount", "--pid", "--cgroup"]
        return [*into, *command]

    def run_inside(self, command: Sequence[str]) -> None:
        """Run `command` on the host, to its end."""
        subprocess.run(self.wrap_command(command), check=True, timeout=20)

    def start(
        self,
        comm: str,
        cgroup_paths: Mapping[str, str],
        *,
        env: Mapping[str, str] | None = None,
        volume: Path | None = None,
        own_namespace: bool = True,
        join: int = 0,
        as_pid: int = 0,
    ) -> SandboxProcess:
        """Start a process called `comm` in the given cgroups, with the given marks.

        `join` shares that process's mount namespace. `as_pid` requests that PID, if it is free.
        """
        command = ["sh", "-c", PROCESS, "sh", str(volume or ""), self._link_binary(comm)]
        if own_namespace and not join:
            command = ["unshare", "--mount", "--propagation", "private", *command]
        if as_pid:
            command = ["sh", "-c", NUMBERED, "sh", str(as_pid - 1), *command]
        variables = {"PATH": os.environ["PATH"], **(env or {})}
        launcher = subprocess.Popen(
            self.wrap_command(command, target_pid=join), env=variables, start_new_session=True, cwd="/"
        )
        self.launchers.append(launcher)
        assert _wait_until(lambda: bool(_list_children(launcher.pid))), f"could not start {comm}"
        started = SandboxProcess(launcher, self._find_inner_child(launcher, deep=bool(as_pid)))
        wanted = f"{self._link_binary(comm)}\x0050\x00"
        assert _wait_until(lambda: read_cmdline(started.pid) == wanted), f"no {comm}"
        self.move(started, cgroup_paths)
        return started

    def start_as(self, number: int, comm: str, cgroup_paths: Mapping[str, str]) -> SandboxProcess:
        """Start a process with PID `number` in the sandbox, and retry if another process takes it."""
        for _ in range(20):
            started = self.start(comm, cgroup_paths, as_pid=number)
            if started.inner_pid == number:
                return started
            kill_pid(started.pid)
        raise AssertionError(f"pid {number} was not to be had")

    def start_outside(self, cgroup_paths: Mapping[str, str]) -> SandboxProcess:
        """Start a process in the sandbox's cgroups but outside its PID namespace."""
        launcher = subprocess.Popen(["sleep", "50"], start_new_session=True)
        self.launchers.append(launcher)
        outsider = SandboxProcess(launcher, launcher.pid)
        self.move(outsider, cgroup_paths)
        return outsider

    def _find_inner_child(self, launcher: subprocess.Popen[bytes], *, deep: bool) -> int:
        (pid,) = _list_children(launcher.pid)
        if not deep:
            return pid
        assert _wait_until(lambda: bool(_list_children(pid))), "no numbered process"
        return _list_children(pid)[0]

    def move(self, process: SandboxProcess, cgroup_paths: Mapping[str, str]) -> None:
        """Move only `process`, not its launcher."""
        for hierarchy, path in cgroup_paths.items():
            (self.make_cgroup(hierarchy, path) / "cgroup.procs").write_text(str(process.pid))

    def _link_binary(self, comm: str) -> str:
        # A copy could be "text busy" if another thread forks while it is being written.
        binary = self.scratch / "bin" / comm
        if not binary.exists():
            binary.symlink_to("/bin/sleep")
        return str(binary)

    @contextmanager
    def start_guard(self, state: Path, shell: GuardShell, login: str) -> Iterator[GuardClient]:
        """The real guard as a session of the host's sshd, in the cgroup `login`."""
        argv = self._wrap_login(login, build_guard_command(shell, state_dir=str(state)))
        client = SandboxGuard(state, argv)
        try:
            yield client
        finally:
            client.terminate()

    @contextmanager
    def start_one_shot_kill(self, state: Path, run: str, shell: GuardShell, login: str) -> Iterator[GuardClient]:
        """Start the real one-shot kill without waiting for it."""
        argv = build_kill_command(run, "test", 0, shell=shell, state_dir=str(state))
        client = SandboxGuard(state, self._wrap_login(login, argv))
        try:
            yield client
        finally:
            client.terminate()

    def run_one_shot_kill(self, state: Path, run: str, shell: GuardShell, login: str) -> tuple[int, FinalReport]:
        """The real one-shot kill to its end: exit code and last proof."""
        with self.start_one_shot_kill(state, run, shell, login) as client:
            report = wait_for_final_report(client, 0)
            return client.process.wait(timeout=20), report

    def _wrap_login(self, login: str, argv: Sequence[str]) -> list[str]:
        names = () if self.view is CgroupView.NONE else tuple(self.roots)
        procs = [self.get_inner_path(name, login) + "/cgroup.procs" for name in names]
        for name in names:
            self.make_cgroup(name, login)
        return [*TIME_LIMIT, *self.wrap_command(["sh", "-c", INTO_ROOT, "sh", *procs, "--", *argv])]


class SandboxGuard(GuardClient):
    """A guard started with an arbitrary command line."""

    def __init__(self, state: Path, argv: Sequence[str]) -> None:
        self.state = state
        self.lines = []
        self._rest = b""
        self.process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)


def retry_if_disturbed[T](scenario: Callable[[], T]) -> T:
    """Run `scenario`, and repeat it if another test's kill of all runs disturbed it.

    A kill outside reaches into sandboxes but not the reverse, so a dead canary outside shows a disturbance.
    """
    for _ in range(5):
        run = new_run_id()
        with start_process_tree(env_run=run, volume_run=run, count=1) as canary:
            before = canary.pids
            try:
                return_value, problem = scenario(), None
            except AssertionError as error:
                return_value, problem = None, error
            if canary.pids == before:
                break
    else:
        raise AssertionError("another process on this machine keeps killing all runs")
    if problem is not None or return_value is None:
        raise problem or AssertionError("the scenario returned nothing")
    return return_value


def _wait_until(condition: Callable[[], bool]) -> bool:
    return eventually(condition, within_s=20, every_s=0.005)


def _list_children(pid: int) -> list[int]:
    try:
        text = Path(f"/proc/{pid}/task/{pid}/children").read_text()
    except FileNotFoundError, ProcessLookupError:
        return []
    return [int(item) for item in text.split()]


@contextmanager
def start_sandbox_host(view: CgroupView) -> Iterator[SandboxHost]:
    """Start a sandbox host. It is killed with all its processes afterwards, or after a minute."""
    with ExitStack() as stack:
        scratch = Path(tempfile.mkdtemp(prefix="guardtest-"))
        stack.callback(shutil.rmtree, scratch, ignore_errors=True)
        (scratch / "bin").mkdir()
        roots = {
            name: stack.enter_context(temporary_cgroup(UNIFIED if name == "unified" else BASES / name))
            for name in HIERARCHIES[view]
        }
        unshare_command = ["unshare", "--mount", "--pid", "--cgroup", "--fork", "--kill-child"]
        host = [*unshare_command, "--propagation", "private", "sh", "-c", HOST, "init", view, f"{scratch}/up"]
        procs = [str(root / "cgroup.procs") for root in roots.values()]
        launcher = subprocess.Popen(
            ["timeout", "-s", "KILL", "60", "sh", "-c", INTO_ROOT, "sh", *procs, "--", *host], start_new_session=True
        )
        stack.callback(_kill_launcher, launcher)
        assert _wait_until((scratch / "up").exists), "the sandbox host did not start"
        (unshare,) = _list_children(launcher.pid)
        (init,) = _list_children(unshare)
        sandbox = SandboxHost(view, init, scratch, roots)
        stack.callback(_kill_launchers, sandbox.launchers)
        yield sandbox


def _kill_launchers(launchers: Sequence[subprocess.Popen[bytes]]) -> None:
    for launcher in launchers:
        _kill_launcher(launcher)


def _kill_launcher(launcher: subprocess.Popen[bytes]) -> None:
    for pid in _list_children(launcher.pid):
        for grandchild in _list_children(pid):
            kill_pid(grandchild)
        kill_pid(pid)
    launcher.kill()
    launcher.wait(timeout=10)
