"""A separate cgroup tree for each lab host, in every hierarchy, so that kubelets do not share /kubepods.

The trees are below the lab's own cgroup, because its siblings may belong to other software. systemd-nspawn's cgroup
namespace makes each tree the root for its host.
"""

import os
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

_NO_PROCESSES_WAIT_S = 5.0
_NSPAWN_CGROUPS = ("payload", "supervisor")
"""`systemd-nspawn --keep-unit` creates these below its caller's cgroup and never removes them."""


@dataclass(frozen=True, slots=True)
class CgroupHierarchy:
    """A mounted cgroup hierarchy. `current` is this process's cgroup in it."""

    controllers: str
    """Comma-separated as in /proc/self/cgroup; empty for version 2."""
    current: Path
    mount: Path

    @property
    def is_unified(self) -> bool:
        return self.controllers == ""


def parse_hierarchies(cgroup: str, mountinfo: str) -> tuple[CgroupHierarchy, ...]:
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
    result = []
    for line in cgroup.splitlines():
        _, controllers, path = line.split(":", 2)
        mount = mounts.get(",".join(sorted(controllers.split(","))) if controllers else "")
        if mount:
            inner = os.path.relpath(path, mount[1]) if mount[1] != "/" else path.lstrip("/")
            result.append(CgroupHierarchy(controllers, mount[0] / inner, mount[0]))
    return tuple(result)


def read_hierarchies() -> tuple[CgroupHierarchy, ...]:
    return parse_hierarchies(Path("/proc/self/cgroup").read_text(), Path("/proc/self/mountinfo").read_text())


def is_cgroup_v1(mounted: tuple[CgroupHierarchy, ...]) -> bool:
    return any(not entry.is_unified and "=" not in entry.controllers for entry in mounted)


def list_tree_paths(mounted: tuple[CgroupHierarchy, ...], name: str) -> tuple[Path, ...]:
    """Return the path of tree `name` in each hierarchy.

    On pure cgroup v2 it is under /stressor-lab, because a cgroup with processes cannot delegate controllers.
    """
    if is_cgroup_v1(mounted):
        return tuple(entry.current / name for entry in mounted)
    return tuple(entry.mount / "stressor-lab" / name for entry in mounted)


def list_mirror_paths(mounted: tuple[CgroupHierarchy, ...], name: str) -> tuple[Path, ...]:
    """Return the duplicates of tree `name` that systemd-nspawn creates on cgroup v1.

    It mirrors paths between the unified and the name=systemd hierarchy.
    """
    systemd_hierarchies = [entry for entry in mounted if entry.controllers in ("", "name=systemd")]
    if len(systemd_hierarchies) < 2 or not is_cgroup_v1(mounted):
        return ()
    first, second = systemd_hierarchies
    return (
        first.mount / second.current.relative_to(second.mount) / name,
        second.mount / first.current.relative_to(first.mount) / name,
    )


def _find_unified_root(mounted: tuple[CgroupHierarchy, ...]) -> Path:
    return next(entry.mount for entry in mounted if entry.is_unified)


def list_disabled_root_controllers(mounted: tuple[CgroupHierarchy, ...]) -> tuple[str, ...]:
    """Return the controllers that `create_tree` would enable for the whole machine. On cgroup v1 there are none."""
    if is_cgroup_v1(mounted):
        return ()
    root = _find_unified_root(mounted)
    enabled = (root / "cgroup.subtree_control").read_text().split()
    return tuple(name for name in (root / "cgroup.controllers").read_text().split() if name not in enabled)


def disable_root_controllers(mounted: tuple[CgroupHierarchy, ...], names: tuple[str, ...]) -> None:
    for name in names:
        # The kernel refuses while another program's cgroup uses the controller, and then it must stay.
        with suppress(OSError):
            (_find_unified_root(mounted) / "cgroup.subtree_control").write_text(f"-{name}")


def create_tree(folder: Path) -> None:
    """Create a tree's top cgroup and prepare it to accept processes."""
    if (folder.parent.parent / "cgroup.controllers").exists() and folder.parent.name == ("stressor-lab"):
        folder.parent.mkdir(exist_ok=True)
        for ancestor in (folder.parent.parent, folder.parent):
            names = (ancestor / "cgroup.controllers").read_text().split()
            (ancestor / "cgroup.subtree_control").write_text(" ".join(f"+{n}" for n in names))
    folder.mkdir(exist_ok=True)
    for name in ("cpuset.cpus", "cpuset.mems"):
        # On v1, a new cpuset rejects processes until it has CPUs and memory nodes.
        if (folder / "cgroup.clone_children").exists() and (folder / name).exists():
            (folder / name).write_text((folder.parent / name).read_text())


def add_process(pid: int, trees: tuple[Path, ...]) -> None:
    for folder in trees:
        (folder / "cgroup.procs").write_text(str(pid))


def limit_memory(trees: tuple[Path, ...], limit_bytes: int) -> None:
    """Cap a host's memory, so that a load in it cannot starve the machine around it."""
    for folder in trees:
        for name in ("memory.limit_in_bytes", "memory.max"):
            with suppress(OSError):
                if (folder / name).exists():
                    (folder / name).write_text(str(limit_bytes))


def list_pids(folder: Path) -> frozenset[int]:
    """Return every pid in the tree, in this process's pid namespace."""
    result: set[int] = set()
    for parent, _, files in os.walk(folder):
        if "cgroup.procs" in files:
            with suppress(OSError):
                result.update(map(int, (Path(parent) / "cgroup.procs").read_text().split()))
    return frozenset(result - {0})


def set_frozen(folder: Path, frozen: bool) -> None:
    """Freeze or thaw the tree if it is a freezer. On v1, a thaw also reaches separately frozen descendants."""
    state, switch = folder / "freezer.state", folder / "cgroup.freeze"
    if state.exists():
        if not frozen:
            for parent, _, files in os.walk(folder):
                if "freezer.state" in files:
                    with suppress(OSError):
                        (Path(parent) / "freezer.state").write_text("THAWED")
        else:
            state.write_text("FROZEN")
    elif switch.exists():
        switch.write_text("1" if frozen else "0")


def find_freezer(trees: tuple[Path, ...]) -> Path | None:
    """Return the v1 freezer tree, or else the v2 tree."""
    for name in ("freezer.state", "cgroup.freeze"):
        for folder in trees:
            if (folder / name).exists():
                return folder
    return None


def remove_build_leftovers(mounted: tuple[CgroupHierarchy, ...]) -> None:
    """Remove the cgroups that the container of `lab build` leaves below this process's own.

    The kernel refuses to remove one that has a process or a child, so one in use stays.
    """
    for name in _NSPAWN_CGROUPS:
        for folder in (*(entry.current / name for entry in mounted), *list_mirror_paths(mounted, name)):
            with suppress(OSError):
                folder.rmdir()


def remove_tree(folder: Path) -> bool:
    """Delete an empty tree, deepest first. Return whether it is gone."""
    deadline = time.monotonic() + _NO_PROCESSES_WAIT_S
    while folder.exists():
        for parent, _, _ in os.walk(folder, topdown=False):
            with suppress(OSError):
                Path(parent).rmdir()
        if time.monotonic() > deadline:
            return False
        time.sleep(0.02)
    return True
