import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from stressor.core.member import Distro, RuntimeSocket
from stressor.framing import parse_facts, whole
from stressor.probes.etcd_flags import EtcdFlags, of_words
from stressor.probes.processes import Seen

RKE2_MANIFEST = "/var/lib/rancher/rke2/agent/pod-manifests/etcd.yaml"
OPENSHIFT_MANIFEST = "/etc/kubernetes/manifests/etcd-pod.yaml"
API_MANIFESTS = frozenset(
    {
        "/etc/kubernetes/manifests/kube-apiserver.yaml",
        "/var/lib/rancher/rke2/agent/pod-manifests/kube-apiserver.yaml",
    }
)
_RKE2, _K3S = "/var/lib/rancher/rke2", "/var/lib/rancher/k3s"
UNITS: Mapping[Distro, str] = {
    Distro.RKE2: "rke2-server.service",
    Distro.K3S: "k3s.service",
    Distro.KUBEADM: "kubelet.service",
    Distro.OPENSHIFT: "kubelet.service",
    Distro.SYSTEMD: "etcd.service",
}
"""The unit that starts etcd or its container."""
_SERVICE = re.compile(r"([^/]+\.service)(?:$|/)")
_ACCEPTS = 0x10000
"""__SO_ACCEPTCON in the flags of /proc/net/unix: the socket is listening (proc(5))."""


@dataclass(frozen=True, slots=True)
class Unit:
    """A systemd unit. `state` is its ActiveState and `restarts` its NRestarts."""

    name: str
    state: str
    kill_mode: str | None = None
    restarts: int | None = None


@dataclass(frozen=True, slots=True)
class Site:
    """How etcd is installed on a host, from site.sh.

    `flags` come from the manifest or else etcd's environment file, and apply when no process runs.
    """

    system: str = ""
    openshift: bool = False
    places: frozenset[str] = frozenset()
    manifest: str | None = None
    flags: EtcdFlags = field(default_factory=EtcdFlags)
    units: Mapping[str, Unit] = field(default_factory=dict)
    sockets: tuple[str, ...] = ()
    served: frozenset[str] | None = None
    server_settings: Mapping[str, str] = field(default_factory=dict)
    """Settings of RKE2 and k3s, by "DISTRIBUTION KEY"."""

    def get_server_setting(self, distro: Distro | None, key: str) -> str:
        """The effective value in config.yaml and config.yaml.d; empty if it is not set."""
        return self.server_settings.get(f"{distro} {key}", "")

    def runtime(self, named: str | None) -> RuntimeSocket | None:
        """Return the container runtime socket: the one that etcd's shim uses, or else the first."""
        path = named or (self.sockets[0] if self.sockets else None)
        if path is None:
            return None
        return RuntimeSocket(path, None if self.served is None else path in self.served)


def parse(text: str) -> Site | None:
    """Parse the output of site.sh. Return None if it is incomplete."""
    facts = parse_facts("site", text)
    if facts is None or facts.one("asked") is None:
        return None
    system = dict(line.partition("=")[::2] for line in facts.all("os"))
    return Site(
        system.get("ID", "").strip("\"'"),
        "OPENSHIFT_VERSION" in system,
        frozenset(facts.all("there")),
        facts.all("manifest")[0] if facts.all("manifest") else None,
        of_words(facts.all("flag"), facts.all("env")),
        _units(facts.all("unit")),
        facts.all("socket"),
        frozenset(path for flags, path in _bound(facts.all("unix")) if flags & _ACCEPTS),
        dict(line.partition("=")[::2] for line in facts.all("setting")),
    )


def _bound(rows: Iterable[str]) -> Iterable[tuple[int, str]]:
    for row in rows:
        words = row.split()
        if len(words) >= 8 and re.fullmatch("[0-9A-Fa-f]+", words[3]):
            yield int(words[3], 16), words[7]


def _units(lines: Iterable[str]) -> dict[str, Unit]:
    """Parse `systemctl show` blocks, which are separated by empty lines."""
    found: dict[str, Unit] = {}
    block: dict[str, str] = {}
    for line in (*lines, ""):
        if line:
            name, _, value = line.partition("=")
            block[name] = value
            continue
        if "Id" in block and block.get("LoadState") not in ("not-found", None):
            found[block["Id"]] = Unit(
                block["Id"],
                block.get("ActiveState", "unknown"),
                block.get("KillMode") or None,
                whole(block.get("NRestarts", "")),
            )
        block = {}
    return found


def service_of(seen: Seen | None) -> str:
    """Return the systemd service of a process from its cgroup; empty for a container."""
    if seen is None or seen.shim is not None or "kubepods" in seen.run.cgroup:
        return ""
    found = _SERVICE.findall(seen.run.cgroup)
    return found[-1] if found else ""


def distro_of(site: Site | None, seen: Seen | None, data_dir: str | None) -> tuple[Distro | None, tuple[str, ...]]:
    """Return the first distribution that matches, with the evidence for it."""
    site = site or Site()
    exe = "" if seen is None else seen.run.exe
    for distro, facts in _signs(site, seen, exe, data_dir or ""):
        said = tuple(text for true, text in facts if true)
        if said:
            return distro, said
    return None, ()


_Signs = Iterable[tuple[bool, str]]


def _signs(site: Site, seen: Seen | None, exe: str, data_dir: str) -> Iterable[tuple[Distro, _Signs]]:
    service, idle = service_of(seen), seen is None
    has_only_k3s = UNITS[Distro.K3S] in site.units and UNITS[Distro.RKE2] not in site.units
    has_k3s_layout = has_only_k3s and data_dir.rstrip("/").endswith("/server/db/etcd")
    yield Distro.TALOS, ((site.system == "talos", "os-release says talos"),)
    yield (
        Distro.OPENSHIFT,
        (
            (site.openshift, "os-release has an OPENSHIFT_VERSION"),
            (site.manifest == OPENSHIFT_MANIFEST, f"its manifest is {OPENSHIFT_MANIFEST}"),
        ),
    )
    yield (
        Distro.K3S,
        (
            (exe.rpartition("/")[2].startswith("k3s"), f"etcd runs inside {exe}"),
            (data_dir.startswith(_K3S), f"its data is in {data_dir}"),
            (idle and f"{_K3S}/server/db/etcd" in site.places, f"{_K3S}/server/db/etcd exists"),
            (idle and has_k3s_layout, f"there is a unit k3s, and its data is in {data_dir}"),
            (
                idle and UNITS[Distro.K3S] in site.units and data_dir.endswith("/server/db/etcd"),
                "there is a unit k3s",
            ),
        ),
    )
    yield (
        Distro.RKE2,
        (
            (data_dir.startswith(_RKE2), f"its data is in {data_dir}"),
            (site.manifest == RKE2_MANIFEST, f"its manifest is {RKE2_MANIFEST}"),
            (UNITS[Distro.RKE2] in site.units and not service, "there is a unit rke2-server"),
        ),
    )
    in_pod = seen is None or not service
    yield Distro.KUBEADM, ((site.manifest is not None and in_pod, f"manifest {site.manifest}"),)
    yield (
        Distro.SYSTEMD,
        (
            (bool(service), f"it runs in the unit {service}"),
            (idle and UNITS[Distro.SYSTEMD] in site.units, "there is a unit etcd"),
        ),
    )
