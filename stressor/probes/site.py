import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from stressor.common.framing import parse_facts, parse_int
from stressor.core.member import Distro, RuntimeSocket
from stressor.probes.etcd_flags import EtcdFlags, parse_etcd_args
from stressor.probes.processes import ScannedEtcd

RKE2_MANIFEST = "/var/lib/rancher/rke2/agent/pod-manifests/etcd.yaml"
OPENSHIFT_MANIFEST = "/etc/kubernetes/manifests/etcd-pod.yaml"
API_MANIFESTS = frozenset(
    {"/etc/kubernetes/manifests/kube-apiserver.yaml", "/var/lib/rancher/rke2/agent/pod-manifests/kube-apiserver.yaml"}
)
_RKE2, _K3S = "/var/lib/rancher/rke2", "/var/lib/rancher/k3s"
DISTRO_UNITS: Mapping[Distro, str] = {
    Distro.RKE2: "rke2-server.service",
    Distro.K3S: "k3s.service",
    Distro.KUBEADM: "kubelet.service",
    Distro.OPENSHIFT: "kubelet.service",
    Distro.SYSTEMD: "etcd.service",
}
"""The unit that starts etcd or its container."""
_SERVICE = re.compile(r"([^/]+\.service)(?:$|/)")
_SO_ACCEPTCON = 0x10000
"""__SO_ACCEPTCON in the flags of /proc/net/unix: the socket is listening (proc(5))."""


@dataclass(frozen=True, slots=True)
class SystemdUnit:
    """A systemd unit. `state` is its ActiveState and `restarts` its NRestarts."""

    name: str
    state: str
    kill_mode: str | None = None
    restarts: int | None = None


@dataclass(frozen=True, slots=True)
class EtcdInstallation:
    """How etcd is installed on a host, from site.sh.

    `flags` come from the manifest or else etcd's environment file, and apply when no process runs.
    """

    system: str = ""
    openshift: bool = False
    existing_paths: frozenset[str] = frozenset()
    manifest: str | None = None
    flags: EtcdFlags = field(default_factory=EtcdFlags)
    units: Mapping[str, SystemdUnit] = field(default_factory=dict)
    sockets: tuple[str, ...] = ()
    listening_sockets: frozenset[str] | None = None
    server_settings: Mapping[str, str] = field(default_factory=dict)
    """Settings of RKE2 and k3s, by "DISTRIBUTION KEY"."""

    def get_server_setting(self, distro: Distro | None, key: str) -> str:
        """The effective value in config.yaml and config.yaml.d; empty if it is not set."""
        return self.server_settings.get(f"{distro} {key}", "")

    def get_runtime_socket(self, shim_socket: str | None) -> RuntimeSocket | None:
        """Return the container runtime socket: the one that etcd's shim uses, or else the first."""
        path = shim_socket or (self.sockets[0] if self.sockets else None)
        if path is None:
            return None
        return RuntimeSocket(path, None if self.listening_sockets is None else path in self.listening_sockets)


def parse_installation(text: str) -> EtcdInstallation | None:
    """Parse the output of site.sh. Return None if it is incomplete."""
    facts = parse_facts("site", text)
    if facts is None or facts.get_last("asked") is None:
        return None
    system = dict(line.partition("=")[::2] for line in facts.get_all("os"))
    return EtcdInstallation(
        system.get("ID", "").strip("\"'"),
        "OPENSHIFT_VERSION" in system,
        frozenset(facts.get_all("there")),
        facts.get_all("manifest")[0] if facts.get_all("manifest") else None,
        parse_etcd_args(facts.get_all("flag"), facts.get_all("env")),
        _parse_units(facts.get_all("unit")),
        facts.get_all("socket"),
        frozenset(path for flags, path in _parse_unix_sockets(facts.get_all("unix")) if flags & _SO_ACCEPTCON),
        dict(line.partition("=")[::2] for line in facts.get_all("setting")),
    )


def _parse_unix_sockets(rows: Iterable[str]) -> Iterable[tuple[int, str]]:
    for row in rows:
        columns = row.split()
        if len(columns) >= 8 and re.fullmatch("[0-9A-Fa-f]+", columns[3]):
            yield int(columns[3], 16), columns[7]


def _parse_units(lines: Iterable[str]) -> dict[str, SystemdUnit]:
    """Parse `systemctl show` blocks, which are separated by empty lines."""
    units: dict[str, SystemdUnit] = {}
    block: dict[str, str] = {}
    for line in (*lines, ""):
        if line:
            name, _, value = line.partition("=")
            block[name] = value
            continue
        if "Id" in block and block.get("LoadState") not in ("not-found", None):
            units[block["Id"]] = SystemdUnit(
                block["Id"],
                block.get("ActiveState", "unknown"),
                block.get("KillMode") or None,
                parse_int(block.get("NRestarts", "")),
            )
        block = {}
    return units


def get_service_name(process: ScannedEtcd | None) -> str:
    """Return the systemd service of a process from its cgroup; empty for a container."""
    if process is None or process.shim is not None or "kubepods" in process.info.cgroup:
        return ""
    services = _SERVICE.findall(process.info.cgroup)
    return services[-1] if services else ""


def detect_distro(
    installation: EtcdInstallation | None, process: ScannedEtcd | None, data_dir: str | None
) -> tuple[Distro | None, tuple[str, ...]]:
    """Return the first distribution that matches, with the evidence for it."""
    installation = installation or EtcdInstallation()
    exe = "" if process is None else process.info.exe
    for distro, indicators in _list_distro_indicators(installation, process, exe, data_dir or ""):
        evidence = tuple(text for is_true, text in indicators if is_true)
        if evidence:
            return distro, evidence
    return None, ()


_Indicators = Iterable[tuple[bool, str]]


def _list_distro_indicators(
    installation: EtcdInstallation, process: ScannedEtcd | None, exe: str, data_dir: str
) -> Iterable[tuple[Distro, _Indicators]]:
    service, has_no_process = get_service_name(process), process is None
    has_only_k3s = (
        DISTRO_UNITS[Distro.K3S] in installation.units and DISTRO_UNITS[Distro.RKE2] not in installation.units
    )
    has_k3s_layout = has_only_k3s and data_dir.rstrip("/").endswith("/server/db/etcd")
    yield Distro.TALOS, ((installation.system == "talos", "os-release says talos"),)
    yield (
        Distro.OPENSHIFT,
        (
            (installation.openshift, "os-release has an OPENSHIFT_VERSION"),
            (installation.manifest == OPENSHIFT_MANIFEST, f"its manifest is {OPENSHIFT_MANIFEST}"),
        ),
    )
    yield (
        Distro.K3S,
        (
            (exe.rpartition("/")[2].startswith("k3s"), f"etcd runs inside {exe}"),
            (data_dir.startswith(_K3S), f"its data is in {data_dir}"),
            (
                has_no_process and f"{_K3S}/server/db/etcd" in installation.existing_paths,
                f"{_K3S}/server/db/etcd exists",
            ),
            (has_no_process and has_k3s_layout, f"there is a unit k3s, and its data is in {data_dir}"),
            (
                has_no_process
                and DISTRO_UNITS[Distro.K3S] in installation.units
                and data_dir.endswith("/server/db/etcd"),
                "there is a unit k3s",
            ),
        ),
    )
    yield (
        Distro.RKE2,
        (
            (data_dir.startswith(_RKE2), f"its data is in {data_dir}"),
            (installation.manifest == RKE2_MANIFEST, f"its manifest is {RKE2_MANIFEST}"),
            (DISTRO_UNITS[Distro.RKE2] in installation.units and not service, "there is a unit rke2-server"),
        ),
    )
    in_pod = process is None or not service
    yield Distro.KUBEADM, ((installation.manifest is not None and in_pod, f"manifest {installation.manifest}"),)
    yield (
        Distro.SYSTEMD,
        (
            (bool(service), f"it runs in the unit {service}"),
            (has_no_process and DISTRO_UNITS[Distro.SYSTEMD] in installation.units, "there is a unit etcd"),
        ),
    )
