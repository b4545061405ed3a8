"""Real process trees with a run's marks, for tests on Linux as root.

Every process runs under `timeout` and is killed by PID. Like a container, a tree has a separate mount namespace.
"""

import os
import shutil
import signal
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

FREEZER = Path("/sys/fs/cgroup/freezer")
UNIFIED = Path("/sys/fs/cgroup/unified")
PIDS = Path("/sys/fs/cgroup/pids")
BOUND_S = "60"


def new_run_id() -> str:
    """A run identity that no other test has."""
    return f"t{uuid.uuid4().hex[:10]}"


def read_process_state(pid: int) -> str:
    """The state letter of a process, "" when there is none."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return ""
    return text.rpartition(") ")[2].split()[0]


def is_alive(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    return read_process_state(pid) not in ("", "Z", "X")


def read_cmdline(pid: int) -> str:
    """Return the command line, or "" for a zombie or a missing process."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return ""


def eventually(condition: object, *, within_s: float = 5.0, every_s: float = 0.02) -> bool:
    """Return whether `condition()` becomes true in time."""
    assert callable(condition)
    until = time.monotonic() + within_s
    while time.monotonic() < until:
        if condition():
            return True
        time.sleep(every_s)
    return bool(condition())


def kill_pid(pid: int) -> None:
    """SIGKILL to one pid, gone or not."""
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


@contextmanager
def temporary_cgroup(hierarchy: Path, name: str = "") -> Iterator[Path]:
    """A cgroup below the one that this process is in, removed with everything in it afterwards."""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    here = "/"
    for line in lines:
        _, controllers, path = line.split(":", 2)
        wanted = "" if hierarchy == UNIFIED else hierarchy.name
        if controllers == wanted:
            here = path
    directory = hierarchy / here.lstrip("/") / (name or f"guardtest-{uuid.uuid4().hex[:8]}")
    directory.mkdir()
    try:
        yield directory
    finally:
        _remove_cgroup_tree(directory)


def _remove_cgroup_tree(directory: Path) -> None:
    def try_remove() -> bool:
        for sub in sorted(directory.rglob("*/"), reverse=True) if directory.exists() else []:
            _remove_cgroup(sub)
        return _remove_cgroup(directory)

    eventually(try_remove, within_s=5)


def _remove_cgroup(directory: Path) -> bool:
    state = directory / "freezer.state"
    if state.exists():
        state.write_text("THAWED")
    for pid in _list_members(directory):
        kill_pid(pid)
    try:
        directory.rmdir()
    except FileNotFoundError:
        return True
    except OSError:
        return False
    return True


def _list_members(directory: Path) -> list[int]:
    """The processes of a cgroup; none of a threaded one, which names them in its domain alone."""
    try:
        return [int(pid) for pid in (directory / "cgroup.procs").read_text().split()]
    except OSError:
        return []


@dataclass
class ProcessTree:
    """A started tree: `leader` is our child; `pids` everything in its session."""

    leader: subprocess.Popen[bytes]
    scratch: Path | None = None
    extra: list[int] = field(default_factory=list)

    @property
    def pids(self) -> list[int]:
        """The living processes of the tree's session."""
        pids = []
        for entry in Path("/proc").iterdir():
            if not entry.name.isdigit():
                continue
            try:
                text = (entry / "stat").read_text(errors="replace")
            except FileNotFoundError, ProcessLookupError:
                continue
            fields = text.rpartition(") ")[2].split()
            if int(fields[3]) == self.leader.pid and fields[0] not in ("Z", "X"):
                pids.append(int(entry.name))
        return pids

    def was_killed(self) -> bool:
        """Return whether all processes are gone and the leader ended by SIGKILL, its own or its command's."""
        return self.leader.poll() in (-signal.SIGKILL, 128 + signal.SIGKILL) and not self.pids


SLEEPERS = "for i in $(seq {n}); do timeout 60 sleep 50 & done; wait"
START_S = 20.0
"""Startup allowance for a busy machine."""


def _count_sleepers(tree: ProcessTree) -> int:
    """Once all sleepers run, the tree's PIDs are stable."""
    return sum(read_cmdline(pid).startswith("sleep\0") for pid in tree.pids)


def get_volume_path(root: Path, run: str) -> Path:
    """A folder with the path shape of an emptyDir volume of `run`."""
    return root / f"pods/0-1-2/volumes/kubernetes.io~empty-dir/stressor-{run}"


@contextmanager
def start_process_tree(
    *,
    env_run: str | None = None,
    volume_run: str | None = None,
    own_namespace: bool = True,
    cgroups: Sequence[Path] = (),
    script: str = "",
    count: int = 3,
    env: Mapping[str, str] | None = None,
    image_root: Path | None = None,
) -> Iterator[ProcessTree]:
    """Start sleepers (or `script`, in sh; $SCRATCH is the volume) with the marks asked for.

    With `image_root`, the script runs the programs of that unpacked image.
    Nothing may kill the tree while it starts. For a run that was already killed, use `start_late_load`.
    """
    scratch = Path(tempfile.mkdtemp(prefix="guardtest-"))
    variables = {"PATH": os.environ["PATH"], "SCRATCH": str(scratch / "scratch"), **(env or {})}
    if env_run is not None:
        variables["STRESSOR_RUN"] = env_run
    (scratch / "scratch").mkdir()
    lines = []
    if volume_run is not None:
        volume = get_volume_path(scratch, volume_run)
        volume.mkdir(parents=True)
        lines.append(f"mount --bind {volume} {scratch}/scratch")
    if image_root is not None:
        assert own_namespace
        # The machine's /etc/ld.so.cache could lead to libraries of its own.
        lines += [f"mount --bind {image_root}/{name} /{name}" for name in ("etc", "usr")]
        lines.append("PATH=/usr/bin")
    lines += [f"touch {scratch}/ready", script or SLEEPERS.format(n=count)]
    argv = ["timeout", BOUND_S, "sh", "-ec", "\n".join(lines)]
    if own_namespace:
        argv = ["unshare", "--mount", "--propagation", "private", *argv]
    # Join first, or the leader would count towards the tests' cgroup.
    joins = "".join(f"echo $$ > {group}/cgroup.procs; " for group in cgroups)
    argv = ["sh", "-ec", f'{joins}exec "$@"', "sh", *argv]
    process = subprocess.Popen(argv, env=variables, start_new_session=True, cwd="/")
    started = ProcessTree(process, scratch)
    try:
        assert eventually((scratch / "ready").exists, within_s=START_S), "the tree did not start"
        if not script:
            assert eventually(lambda: _count_sleepers(started) == count, within_s=START_S)
        yield started
    finally:
        for _ in range(3):
            for pid in [*started.pids, *started.extra]:
                kill_pid(pid)
        process.kill()
        process.wait(timeout=10)
        shutil.rmtree(scratch, ignore_errors=True)


@contextmanager
def start_late_load(run: str) -> Iterator[ProcessTree]:
    """Start load of a run that was already killed. It gets its mark after start-up, and may die at once."""
    with start_process_tree(script='exec env STRESSOR_RUN="$LATE_RUN" sleep 50', env={"LATE_RUN": run}) as tree:
        yield tree
