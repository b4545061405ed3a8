"""cgroup layouts from layouts.yaml, applied to a sandbox host."""

import hashlib
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from stressor.safety.guard.script import GuardShell
from tests.safety.guard.sandbox import CgroupView, SandboxHost, SandboxProcess

LOAD = "fio"
"""The name shared by the load, its neighbours and the look-alikes."""


@dataclass(frozen=True, slots=True)
class Layout:
    """One entry of layouts.yaml, which explains the fields."""

    name: str
    source: str
    view: CgroupView
    login: str
    services: Mapping[str, str]
    container: str
    killed: str
    load: Mapping[str, str] | None = None
    inside: tuple[str, ...] = ("", "")
    threaded: bool = False
    beside: Mapping[str, str] = field(default_factory=dict)
    twin: str | None = None
    marks: str = "both"
    shells: str = "one"

    def list_shells(self) -> tuple[GuardShell, ...]:
        """Return all shells, or one chosen by a hash of the name."""
        every = (GuardShell.DASH, GuardShell.BUSYBOX, GuardShell.BASH)
        if self.shells == "all":
            return every
        return (every[hashlib.sha256(self.name.encode()).digest()[0] % 3],)


def load_layouts() -> tuple[Layout, ...]:
    """Load all layouts. An unknown key raises TypeError."""
    text = Path(__file__).with_name("layouts.yaml").read_text(encoding="utf-8")
    return tuple(_parse_layout(entry) for entry in yaml.safe_load(text))


def _parse_layout(entry: dict[str, Any]) -> Layout:
    load = entry.get("load")
    inside = tuple(entry.get("inside", ("", "")))
    changed: dict[str, Any] = {"view": CgroupView(entry["view"]), "inside": inside}
    if isinstance(load, str):
        changed["load"] = {"*": load}
    return Layout(**{**entry, **changed})


@dataclass(frozen=True, slots=True)
class Load:
    """One run's load on a sandbox host, and the other processes in its pod."""

    run: str
    volume: Path
    processes: tuple[SandboxProcess, ...]
    neighbours: Mapping[str, SandboxProcess]
    cgroups: frozenset[str]
    """In the guard's format, "v1:/sys/fs/…". Empty if they must not be killed as a whole."""
    twin: Path | None


def start_load(host: SandboxHost, layout: Layout, run: str, volumes: Path) -> Load:
    """Start the pod of `run`: load, pause, and a sidecar that looks like the load."""
    uid, names = _make_uid(run), _make_names(run, "load")
    cgroup_paths = {h: _get_load_path(layout, h).format(**names) for h in host.roots}
    volume = volumes / f"pods/{uid}/volumes/kubernetes.io~empty-dir/stressor-{run}"
    volume.mkdir(parents=True)
    processes: list[SandboxProcess] = []
    for sub in layout.inside:
        sub_paths = {h: f"{path}/{sub}".strip("/") for h, path in cgroup_paths.items()}
        _create_cgroups(host, layout, sub_paths)
        processes.append(
            host.start(
                LOAD,
                sub_paths,
                env={"STRESSOR_RUN": run} if layout.marks in ("both", "env") else {},
                volume=None if layout.marks == "env" else volume,
                join=processes[0].pid if processes else 0,
            )
        )
    if layout.marks == "deleted":
        volume.rmdir()
    return Load(
        run,
        volume,
        tuple(processes),
        _start_neighbours(host, layout, run, names),
        _list_expected_cgroups(host, layout, cgroup_paths),
        _create_twin(host, layout, names),
    )


def start_bystanders(host: SandboxHost, layout: Layout) -> Mapping[str, SandboxProcess]:
    """Daemons of the host, another tenant's pod that looks like the load, and a static pod, whose
    UID is a hash without hyphens."""
    processes = {
        comm: host.start(comm, dict.fromkeys(host.roots, path), own_namespace=False)
        for comm, path in layout.services.items()
    }
    static = hashlib.md5(layout.name.encode(), usedforsecurity=False).hexdigest()
    tenant = _make_names(layout.name, "tenant")
    for role, comm, names in (("tenant", LOAD, tenant), ("static", "etcd", {**tenant, "uid": static, "uid_": static})):
        path = layout.container.format(**names)
        processes[role] = host.start(comm, dict.fromkeys(host.roots, path))
    return processes


def _start_neighbours(
    host: SandboxHost, layout: Layout, run: str, names: Mapping[str, str]
) -> Mapping[str, SandboxProcess]:
    processes = {
        comm: host.start(comm, dict.fromkeys(host.roots, path.format(**names)), own_namespace=False)
        for comm, path in layout.beside.items()
    }
    for role, comm in (("pause", "pause"), ("sidecar", LOAD)):
        path = layout.container.format(**_make_names(run, role))
        processes[role] = host.start(comm, dict.fromkeys(host.roots, path))
    return processes


def _get_load_path(layout: Layout, hierarchy: str) -> str:
    load = layout.load or {"*": layout.container}
    return load.get(hierarchy, load["*"])


def _make_uid(text: str) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_OID, text))


def _make_names(pod: str, container: str) -> dict[str, str]:
    uid = _make_uid(pod)
    made = hashlib.sha256(f"{pod} {container}".encode()).hexdigest()
    return {"uid": uid, "uid_": uid.replace("-", "_"), "id": made}


def _create_cgroups(host: SandboxHost, layout: Layout, sub_paths: Mapping[str, str]) -> None:
    for hierarchy, path in sub_paths.items():
        made = host.make_cgroup(hierarchy, path)
        if layout.threaded and hierarchy == "unified":
            (made / "cgroup.type").write_text("threaded")


def _list_expected_cgroups(host: SandboxHost, layout: Layout, cgroup_paths: Mapping[str, str]) -> frozenset[str]:
    if layout.killed == "alone":
        return frozenset()
    by_freezer = bool(cgroup_paths.get("freezer"))
    kind, hierarchy = ("v1", "freezer") if by_freezer else ("v2", "unified")
    paths = {f"{cgroup_paths[hierarchy]}/{sub}".rstrip("/") for sub in layout.inside}
    return frozenset(f"{kind}:{host.get_inner_path(hierarchy, path)}" for path in paths)


def _create_twin(host: SandboxHost, layout: Layout, names: Mapping[str, str]) -> Path | None:
    if layout.twin is None:
        return None
    made = [host.make_cgroup(hierarchy, layout.twin.format(**names)) for hierarchy in host.roots]
    return made[0]
