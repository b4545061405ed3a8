"""A separate cgroup tree for each lab host, in every hierarchy, so that kubelets do not share /kubepods.

The trees are below the lab's own cgroup, because its siblings may belong to other software. systemd-nspawn's cgroup
namespace makes each tree the root for its host.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

_NO_PROCESSES_WAIT_S = 5.0
_NSPAWN_CGROUPS = ("payload", "supervisor")
"""`systemd-nspawn --keep-unit` creates these below its caller's cgroup and never removes them."""


@dataclass(frozen=True, slots=True)
class Hierarchy:
    """A mounted cgroup hierarchy. `current` is this process's cgroup in it."""

    controllers: str
    """Comma-separated as in /proc/self/cgroup; empty for version 2."""
    own: Path
    mount: Path

    @property
    def unified(self) -> bool:
        return self.controllers == ""


def parse(cgroup: str, mountinfo: str) -> tuple[Hierarchy, ...]:
    """Parse the contents of /proc/self/cgroup and /proc/self/mountinfo."""
    mounts: dict[str, tuple[Path, str]] = {}
    for line in mountinfo.splitlines():
        head, _, tail = line.partition(" - ")
        kind, _, options = [*tail.split(), "", "", ""][:3]
        root, point = head.split()[3:5]
        if kind == "cgroup2":
            mounts.setdefault("", (Path(point), root))
        elif kind == "cgroup":
            names = [o for o in options.split(",") if o not in {"rw", "ro", "xattr"}]
            mounts.setdefault(",".join(sorted(names)), (Path(point), root))
    found = []
    for line in cgroup.splitlines():
        _, controllers, path = line.split(":", 2)
        place = mounts.get(",".join(sorted(controllers.split(","))) if controllers else "")
        if place:
            inner = os.path.relpath(path, place[1]) if place[1] != "/" else path.lstrip("/")
            found.append(Hierarchy(controllers, place[0] / inner, place[0]))
    return tuple(found)


def hierarchies() -> tuple[Hierarchy, ...]:
    return parse(Path("/proc/self/cgroup").read_text(), Path("/proc/self/mountinfo").read_text())


def legacy(found: tuple[Hierarchy, ...]) -> bool:
    return any(not entry.unified and "=" not in entry.controllers for entry in found)


def folders(found: tuple[Hierarchy, ...], name: str) -> tuple[Path, ...]:
    """Return the path of tree `name` in each hierarchy.

    On pure cgroup v2 it is under /stressor-lab, because a cgroup with processes cannot delegate controllers.
    """
    if legacy(found):
        return tuple(entry.own / name for entry in found)
    return tuple(entry.mount / "stressor-lab" / name for entry in found)


def copies(found: tuple[Hierarchy, ...], name: str) -> tuple[Path, ...]:
    """Return the duplicates of tree `name` that systemd-nspawn creates on cgroup v1.

    It mirrors paths between the unified and the name=systemd hierarchy.
    """
    two = [entry for entry in found if entry.controllers in ("", "name=systemd")]
    if len(two) < 2 or not legacy(found):
        return ()
    one, other = two
    return (
        one.mount / other.own.relative_to(other.mount) / name,
        other.mount / one.own.relative_to(one.mount) / name,
    )


def make(folder: Path) -> None:
    """Create a tree's top cgroup and prepare it to accept processes."""
    if (folder.parent.parent / "cgroup.controllers").exists() and folder.parent.name == ("stressor-lab"):
        folder.parent.mkdir(exist_ok=True)
        for above in (folder.parent.parent, folder.parent):
            names = (above / "cgroup.controllers").read_text().split()
            (above / "cgroup.subtree_control").write_text(" ".join(f"+{n}" for n in names))
    folder.mkdir(exist_ok=True)
    for name in ("cpuset.cpus", "cpuset.mems"):
        # On v1, a new cpuset rejects processes until it has CPUs and memory nodes.
        if (folder / "cgroup.clone_children").exists() and (folder / name).exists():
            (folder / name).write_text((folder.parent / name).read_text())


def place(pid: int, trees: tuple[Path, ...]) -> None:
    for folder in trees:
        (folder / "cgroup.procs").write_text(str(pid))


def limit_memory(trees: tuple[Path, ...], limit_bytes: int) -> None:
    """Cap a host's memory, so that a load in it cannot starve the machine around it."""
    for folder in trees:
        for name in ("memory.limit_in_bytes", "memory.max"):
            with suppress(OSError):
                if (folder / name).exists():
                    (folder / name).write_text(str(limit_bytes))


def pids(folder: Path) -> frozenset[int]:
    """Return every pid in the tree, in this process's pid namespace."""
    found: set[int] = set()
    for where, _, files in os.walk(folder):
        if "cgroup.procs" in files:
            with suppress(OSError):
                found.update(map(int, (Path(where) / "cgroup.procs").read_text().split()))
    return frozenset(found - {0})


def freeze(folder: Path, frozen: bool) -> None:
    """Freeze or thaw the tree if it is a freezer. On v1, a thaw also reaches separately frozen descendants."""
    state, switch = folder / "freezer.state", folder / "cgroup.freeze"
    if state.exists():
        if not frozen:
            for where, _, files in os.walk(folder):
                if "freezer.state" in files:
                    with suppress(OSError):
                        (Path(where) / "freezer.state").write_text("THAWED")
        else:
            state.write_text("FROZEN")
    elif switch.exists():
        switch.write_text("1" if frozen else "0")


def freezer_of(trees: tuple[Path, ...]) -> Path | None:
    """Return the v1 freezer tree, or else the v2 tree."""
    for name in ("freezer.state", "cgroup.freeze"):
        for folder in trees:
            if (folder / name).exists():
                return folder
    return None


def remove_build_leftovers(mounted: tuple[Hierarchy, ...]) -> None:
    """Remove the cgroups that the container of `lab build` leaves below this process's own.

    The kernel refuses to remove one that has a process or a child, so one in use stays.
    """
    for name in _NSPAWN_CGROUPS:
        for folder in (*(entry.own / name for entry in mounted), *copies(mounted, name)):
            with suppress(OSError):
                folder.rmdir()


def remove(folder: Path) -> bool:
    """Delete an empty tree, deepest first. Return whether it is gone."""
    limit = time.monotonic() + _NO_PROCESSES_WAIT_S
    while folder.exists():
        for where, _, _ in os.walk(folder, topdown=False):
            with suppress(OSError):
                Path(where).rmdir()
        if time.monotonic() > limit:
            return False
        time.sleep(0.02)
    return True
