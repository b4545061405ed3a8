"""Process helpers, and a log of everything that the benchmark starts.

After an interrupted run, `clean_up` kills the logged processes (by pid and start time, never by name) and removes the
logged cgroups.
"""

import contextlib
import json
import os
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

_GONE = (FileNotFoundError, ProcessLookupError)


@dataclass(frozen=True, slots=True)
class ProcessHandle:
    """A pid and its start time (field 22 of /proc/PID/stat)."""

    pid: int
    start_ticks: int

    @classmethod
    def from_pid(cls, pid: int) -> ProcessHandle:
        """Raises FileNotFoundError or ProcessLookupError when it is gone."""
        return cls(pid, int(_read_stat(pid)[19]))

    def signal(self, number: int) -> None:
        """Signal it, if it is still the same process."""
        with contextlib.suppress(*_GONE):
            if ProcessHandle.from_pid(self.pid) == self:
                os.kill(self.pid, number)


def _read_stat(pid: int) -> list[str]:
    text = Path(f"/proc/{pid}/stat").read_text(errors="replace")
    return text.rpartition(") ")[2].split()


def prioritize_client(pid: int) -> None:
    """Raise a client's autogroup priority (sched(7)). A real client shares no CPU with the hosts' guards."""
    with contextlib.suppress(OSError):
        Path(f"/proc/{pid}/autogroup").write_text("-20")


def list_descendants(pid: int) -> tuple[int, ...]:
    """The pids below `pid`, at any depth, parents first."""
    direct: list[int] = []
    with contextlib.suppress(*_GONE):
        for task in Path(f"/proc/{pid}/task").iterdir():
            direct += map(int, (task / "children").read_text().split())
    return tuple(descendant for child in direct for descendant in (child, *list_descendants(child)))


def read_cpu_s(pid: int) -> float:
    """CPU seconds of a process so far, its reaped children included; 0 when it is gone."""
    with contextlib.suppress(*_GONE):
        return sum(map(int, _read_stat(pid)[11:15])) / os.sysconf("SC_CLK_TCK")
    return 0.0


def read_pss_mib(pid: int) -> float:
    """Proportional set size (/proc/PID/smaps_rollup), MiB; 0 when it is gone."""
    with contextlib.suppress(*_GONE):
        for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
            if line.startswith("Pss:"):
                return int(line.split()[1]) / 1024
    return 0.0


def poll_until(condition: Callable[[], bool], *, within_s: float, every_s: float = 0.01) -> bool:
    """Return whether `condition` becomes true within the time."""
    until = time.monotonic() + within_s
    while time.monotonic() < until:
        if condition():
            return True
        time.sleep(every_s)
    return condition()


@dataclass(frozen=True, slots=True)
class ResourceLog:
    """The processes and cgroups that were created, one JSON line each."""

    folder: Path

    @property
    def path(self) -> Path:
        return self.folder / "ledger"

    def record_process(self, started: ProcessHandle) -> None:
        self._append_entry({"pid": started.pid, "start_ticks": started.start_ticks})

    def create_cgroup(self, path: Path) -> None:
        """Record a cgroup, then create it."""
        self._append_entry({"cgroup": str(path)})
        path.mkdir(parents=True, exist_ok=True)

    def read_entries(self) -> Iterator[dict[str, int | str]]:
        """Yield the entries, skipping a truncated last line."""
        if not self.path.exists():
            return
        for line in self.path.read_text().splitlines():
            with contextlib.suppress(json.JSONDecodeError):
                yield json.loads(line)

    def _append_entry(self, entry: dict[str, int | str]) -> None:
        with self.path.open("a") as file:
            file.write(json.dumps(entry) + "\n")


def clean_up(folder: Path) -> tuple[str, ...]:
    """Kill the logged processes and remove the cgroups and `folder`. Return the cgroups that remain."""
    if not folder.exists():
        return ()
    entries = tuple(ResourceLog(folder).read_entries())
    for entry in reversed(entries):
        if "pid" in entry:
            ProcessHandle(int(entry["pid"]), int(entry["start_ticks"])).signal(signal.SIGKILL)
    groups = dict.fromkeys(Path(str(e["cgroup"])) for e in entries if "cgroup" in e)
    ordered = sorted(groups, key=lambda path: len(path.parts), reverse=True)
    remaining = tuple(str(path) for path in ordered if not remove_cgroup(path))
    if not remaining:
        shutil.rmtree(folder, ignore_errors=True)
    return remaining


def remove_cgroup(path: Path, *, within_s: float = 10.0) -> bool:
    """Kill what is in a cgroup of the bench, and remove it; false when it stays."""

    def try_remove() -> bool:
        with contextlib.suppress(*_GONE):
            for pid in (path / "cgroup.procs").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
        with contextlib.suppress(OSError):
            path.rmdir()
        return not path.exists()

    return poll_until(try_remove, within_s=within_s)
