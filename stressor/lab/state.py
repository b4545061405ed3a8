"""`lab.json`: a write-ahead record of everything that the lab creates.

Each resource is recorded before it is created, so `down` finds every process, mount, namespace, interface and cgroup
however `up` ended. Removing a resource that was never created succeeds.
"""

import fcntl
import json
import os
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from stressor.base import wire
from stressor.lab.errors import LabError
from stressor.lab.paths import LabHost
from stressor.lab.presets import FlavourLayout, LabProfile, ProfileName, get_layout, get_profile
from stressor.lab.versions import DEFAULT_RELEASES, LabReleases

SCHEMA_VERSION = 1


@wire.names()
@dataclass(frozen=True, slots=True)
class LabProcess:
    """A process of the lab. The start time guards against pid reuse."""

    role: str
    pid: int
    start_time: int
    """Field 22 of /proc/PID/stat: clock ticks after boot."""


@wire.names(optional=["original_limits", "root_controllers"])
@dataclass(frozen=True, slots=True)
class LabRecord:
    """The contents of lab.json."""

    boot_id: str
    phase: str
    """`starting` until the lab is first healthy, then `up`, and `down` during teardown."""
    nodes: int = 0
    """Control-plane nodes; the profile adds workers or a bystander."""
    flavour: str = ""
    profile: str = ProfileName.PLAIN.value
    processes: tuple[LabProcess, ...] = ()
    namespaces: tuple[str, ...] = ()
    interfaces: tuple[str, ...] = ()
    """Interfaces in the root namespace. The others are deleted with their namespaces."""
    mounts: tuple[str, ...] = ()
    """Mount points in the order in which they were mounted."""
    cgroups: tuple[str, ...] = ()
    """Top folders of the hosts' cgroup trees, in every hierarchy."""
    cgroup_copies: tuple[str, ...] = ()
    """Mirror cgroups that systemd-nspawn may create."""
    folders: tuple[str, ...] = ()
    """Folders that `down` deletes after the mounts are gone."""
    facts: Mapping[str, Any] = field(default_factory=dict)
    """Versions, addresses, image names and paths, for other tools to read."""
    original_limits: Mapping[str, int] = field(default_factory=dict)
    """The machine's kernel limits that the lab raised, with their values before, by sysctl name."""
    root_controllers: tuple[str, ...] = ()
    """The controllers that the lab enabled in the root of cgroup v2."""

    @property
    def hosts(self) -> tuple[LabHost, ...]:
        return get_profile(self.profile).list_hosts(self.nodes)

    @property
    def releases(self) -> LabReleases:
        kubernetes = self.facts.get("kubernetes", DEFAULT_RELEASES.kubernetes)
        etcd = self.facts.get("etcd", DEFAULT_RELEASES.etcd)
        return LabReleases(kubernetes, etcd)

    @property
    def cgroups_to_empty(self) -> tuple[Path, ...]:
        """All cgroups that `down` empties and removes."""
        return tuple(map(Path, (*self.cgroups, *self.cgroup_copies)))


def read_boot_id() -> str:
    """Return the kernel's boot ID. Process start times are comparable only within one boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def read_start_time(pid: int) -> int | None:
    """Start time of `pid` in clock ticks after boot, or None when there is no such process."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return None
    fields = text.rpartition(")")[2].split()
    return None if fields[0] in "ZX" else int(fields[19])


def is_alive(process: LabProcess) -> bool:
    """Return whether the recorded process is running. A zombie is not."""
    return read_start_time(process.pid) == process.start_time


def write_atomic(path: Path, text: str, mode: int = 0o644) -> None:
    """Replace `path` atomically, with an fsync before the rename."""
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_name(f".{path.name}.{os.getpid()}.{threading.get_ident()}")
    descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode)
    with os.fdopen(descriptor, "w") as handle:
        handle.write(text)
        handle.flush()
        os.fsync(handle.fileno())
    partial.replace(path)


def encode_record(record: LabRecord) -> str:
    return json.dumps({"schema_version": SCHEMA_VERSION, **wire.to_dict(record)}, indent=1) + "\n"


def decode_record(text: str) -> LabRecord:
    """Raises LabError on anything but a record of this schema version."""
    try:
        data = json.loads(text)
        if data.pop("schema_version") != SCHEMA_VERSION:
            raise LabError("lab.json was written by another version of stressor")
        # A lab that release 0.4 started must still be found, so that it can be shut down.
        if data.get("profile") == "report-003":
            data["profile"] = "storage-bound"
        processes = tuple(wire.from_dict(LabProcess, entry) for entry in data.pop("processes"))
        lists: dict[str, Any] = {
            name: tuple(value) if isinstance(value, list) else value for name, value in data.items()
        }
        return wire.from_dict(LabRecord, {**lists, "processes": processes})
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise LabError(f"lab.json cannot be read: {error}") from error


class LabState:
    """The lab's state file. Thread-safe."""

    def __init__(self, path: Path, record: LabRecord) -> None:
        self._path = path
        self._record = record
        self._lock = threading.Lock()

    @classmethod
    def load(cls, path: Path) -> LabState | None:
        """Load the state file, or return None if it does not exist."""
        try:
            text = path.read_text()
        except FileNotFoundError:
            return None
        return cls(path, decode_record(text))

    @property
    def record(self) -> LabRecord:
        return self._record

    @property
    def layout(self) -> FlavourLayout:
        return get_layout(self._record.flavour)

    @property
    def profile(self) -> LabProfile:
        return get_profile(self._record.profile)

    def update(self, **changes: Any) -> None:
        """Replace the values of these keys of lab.json."""
        with self._lock:
            self._record = replace(self._record, **wire.to_arguments(LabRecord, changes))
            write_atomic(self._path, encode_record(self._record))

    def append(self, kind: str, *names: str) -> None:
        """Add the new `names` to the list `kind`. Call this before creating them."""
        with self._lock:
            existing: tuple[str, ...] = wire.to_shallow_dict(self._record).get(kind, ())
            new = tuple(name for name in names if name not in existing)
            changes = wire.to_arguments(LabRecord, {kind: existing + new})
            self._record = replace(self._record, **changes)
            write_atomic(self._path, encode_record(self._record))

    def add_process(self, process: LabProcess) -> None:
        with self._lock:
            entries = (*self._record.processes, process)
            self._record = replace(self._record, processes=entries)
            write_atomic(self._path, encode_record(self._record))

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)

    def find_process(self, role: str) -> LabProcess | None:
        """Return the newest process recorded with `role`, running or not."""
        matches = [entry for entry in self._record.processes if entry.role == role]
        return matches[-1] if matches else None


@contextmanager
def hold_lab_lock(state: Path) -> Iterator[None]:
    """Hold the lab's lock file: one `up`, `down`, `break` or `heal` at a time.

    Raises LabError when another process holds it.
    """
    state.mkdir(parents=True, exist_ok=True)
    with (state / "lock").open("w") as handle:
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise LabError(f"another lab command is running (it holds {state}/lock)") from error
        yield
