"""cgroup layouts from layouts.yaml, applied to a sandbox host."""

import hashlib
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from stressor.guard.script import Shell
from tests.guard.played import PlayedHost, Process, View

LOAD = "fio"
"""The name shared by the load, its neighbours and the look-alikes."""


@dataclass(frozen=True, slots=True)
class Layout:
    """One entry of layouts.yaml, which explains the fields."""

    name: str
    source: str
    view: View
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

    def plays(self) -> tuple[Shell, ...]:
        """Return all shells, or one chosen by a hash of the name."""
        every = (Shell.DASH, Shell.BUSYBOX, Shell.BASH)
        if self.shells == "all":
            return every
        return (every[hashlib.sha256(self.name.encode()).digest()[0] % 3],)


def layouts() -> tuple[Layout, ...]:
    """Load all layouts. An unknown key raises TypeError."""
    text = Path(__file__).with_name("layouts.yaml").read_text(encoding="utf-8")
    return tuple(_layout(entry) for entry in yaml.safe_load(text))


def _layout(entry: dict[str, Any]) -> Layout:
    load = entry.get("load")
    inside = tuple(entry.get("inside", ("", "")))
    changed: dict[str, Any] = {"view": View(entry["view"]), "inside": inside}
    if isinstance(load, str):
        changed["load"] = {"*": load}
    return Layout(**{**entry, **changed})


@dataclass(frozen=True, slots=True)
class Load:
    """One run's load on a sandbox host, and the other processes in its pod."""

    run: str
    volume: Path
    processes: tuple[Process, ...]
    neighbours: Mapping[str, Process]
    cgroups: frozenset[str]
    """In the guard's format, "v1:/sys/fs/…". Empty if they must not be killed as a whole."""
    twin: Path | None


def put_load(host: PlayedHost, layout: Layout, run: str, volumes: Path) -> Load:
    """Start the pod of `run`: load, pause, and a sidecar that looks like the load."""
    uid, names = _uid(run), _names(run, "load")
    at = {h: _path(layout, h).format(**names) for h in host.roots}
    volume = volumes / f"pods/{uid}/volumes/kubernetes.io~empty-dir/stressor-{run}"
    volume.mkdir(parents=True)
    processes: list[Process] = []
    for sub in layout.inside:
        where = {h: f"{path}/{sub}".strip("/") for h, path in at.items()}
        _prepare(host, layout, where)
        processes.append(
            host.start(
                LOAD,
                where,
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
        _neighbours(host, layout, run, names),
        _cgroups(host, layout, at),
        _twin(host, layout, names),
    )


def put_bystanders(host: PlayedHost, layout: Layout) -> Mapping[str, Process]:
    """Daemons of the host, another tenant's pod that looks like the load, and a static pod, whose
    UID is a hash without hyphens."""
    found = {
        comm: host.start(comm, dict.fromkeys(host.roots, path), own_namespace=False)
        for comm, path in layout.services.items()
    }
    static = hashlib.md5(layout.name.encode(), usedforsecurity=False).hexdigest()
    tenant = _names(layout.name, "tenant")
    for who, comm, names in (
        ("tenant", LOAD, tenant),
        ("static", "etcd", {**tenant, "uid": static, "uid_": static}),
    ):
        path = layout.container.format(**names)
        found[who] = host.start(comm, dict.fromkeys(host.roots, path))
    return found


def _neighbours(host: PlayedHost, layout: Layout, run: str, names: Mapping[str, str]) -> Mapping[str, Process]:
    found = {
        comm: host.start(comm, dict.fromkeys(host.roots, path.format(**names)), own_namespace=False)
        for comm, path in layout.beside.items()
    }
    for who, comm in (("pause", "pause"), ("sidecar", LOAD)):
        path = layout.container.format(**_names(run, who))
        found[who] = host.start(comm, dict.fromkeys(host.roots, path))
    return found


def _path(layout: Layout, hierarchy: str) -> str:
    load = layout.load or {"*": layout.container}
    return load.get(hierarchy, load["*"])


def _uid(text: str) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_OID, text))


def _names(pod: str, container: str) -> dict[str, str]:
    uid = _uid(pod)
    made = hashlib.sha256(f"{pod} {container}".encode()).hexdigest()
    return {"uid": uid, "uid_": uid.replace("-", "_"), "id": made}


def _prepare(host: PlayedHost, layout: Layout, where: Mapping[str, str]) -> None:
    for hierarchy, path in where.items():
        made = host.directory(hierarchy, path)
        if layout.threaded and hierarchy == "unified":
            (made / "cgroup.type").write_text("threaded")


def _cgroups(host: PlayedHost, layout: Layout, at: Mapping[str, str]) -> frozenset[str]:
    if layout.killed == "alone":
        return frozenset()
    by_freezer = bool(at.get("freezer"))
    kind, hierarchy = ("v1", "freezer") if by_freezer else ("v2", "unified")
    paths = {f"{at[hierarchy]}/{sub}".rstrip("/") for sub in layout.inside}
    return frozenset(f"{kind}:{host.inside(hierarchy, path)}" for path in paths)


def _twin(host: PlayedHost, layout: Layout, names: Mapping[str, str]) -> Path | None:
    if layout.twin is None:
        return None
    made = [host.directory(hierarchy, layout.twin.format(**names)) for hierarchy in host.roots]
    return made[0]
