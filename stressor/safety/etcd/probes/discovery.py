"""Identify the etcd member on a host: its installation, distribution, processes, ports and certificates.

A host may run several etcds: another cluster's, one in a pod network, or a leftover. A process is the member if it
uses the member's data directory or ports in the host network, or if it holds the lock on the member's db. Without a
data directory in the inventory, the member is the etcd in which the API server stores its objects.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from urllib.parse import SplitResult

from stressor.base.common.framing import ScriptFacts, parse_facts, parse_int, parse_unsigned_int
from stressor.engine.controller.etcd_coverage import EtcdProcess
from stressor.safety.etcd.model.readings import ClientFiles, Distro, Gateway, Listener, RuntimeSocket
from stressor.safety.etcd.probes.datastore import ApiDatastore, parse_api_datastore, select_api_etcds
from stressor.safety.etcd.probes.flags import EtcdFlags, parse_etcd_args, parse_etcd_config
from stressor.safety.etcd.probes.host import DataDirInfo, ProcessScan, ScannedEtcd
from stressor.safety.etcd.probes.start_config import FORCE_NEW_CLUSTER
from stressor.safety.etcd.versions import get_image_tag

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
    """How etcd is installed on a host, from installation.sh.

    `flags` come from the manifest or else etcd's unit and environment file, and apply when no process runs.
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
    api_server_args: tuple[str, ...] = ()
    """The etcd flags in the API server's manifest."""
    host_paths: Mapping[str, str] = field(default_factory=dict)
    """The `hostPath` of each volume in etcd's manifest, by the path at which the pod mounts it."""
    image: str = ""
    """The first image in etcd's manifest."""
    unit_version: str = ""
    """The version of the program that etcd.service starts."""
    are_units_unread: bool = False
    """True if systemctl did not answer, so that `units` proves nothing."""

    def get_installed_version(self, distro: Distro | None, unit: str | None) -> str:
        """Return the version of the member's next start. RKE2 rewrites its manifest first, so its tag says nothing."""
        if distro is Distro.KUBEADM:
            return get_image_tag(self.image)
        return self.unit_version if unit == DISTRO_UNITS[Distro.SYSTEMD] else ""

    def resolve_host_path(self, pod_path: str) -> str:
        """Return where the host has a path of etcd's pod. A path outside the pod's volumes is returned unchanged."""
        for mount_path in sorted(self.host_paths, key=len, reverse=True):
            if f"{pod_path}/".startswith(f"{mount_path}/"):
                return self.host_paths[mount_path] + pod_path.removeprefix(mount_path)
        return pod_path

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
    """Parse the output of installation.sh. Return None if it is incomplete."""
    facts = parse_facts("installation", text)
    if facts is None or facts.get_last("asked") is None:
        return None
    system = dict(line.partition("=")[::2] for line in facts.get_all("os"))
    return EtcdInstallation(
        system.get("ID", "").strip("\"'"),
        "OPENSHIFT_VERSION" in system,
        frozenset(facts.get_all("there")),
        facts.get_all("manifest")[0] if facts.get_all("manifest") else None,
        parse_etcd_args(facts.get_all("flag") or facts.get_all("unit-flag"), facts.get_all("env")),
        _parse_units(facts.get_all("unit")),
        facts.get_all("socket"),
        frozenset(path for flags, path in _parse_unix_sockets(facts.get_all("unix")) if flags & _SO_ACCEPTCON),
        dict(line.partition("=")[::2] for line in facts.get_all("setting")),
        facts.get_all("api-flag"),
        _parse_host_paths(facts.get_all("volume")),
        next(iter(facts.get_all("image")), "").strip(),
        facts.get_last("version") or "",
        bool(facts.get_last("are_units_unread")),
    )


def _parse_host_paths(lines: Iterable[str]) -> dict[str, str]:
    """Join a manifest's `volumeMounts` and `volumes` by name. Emergency commands have no YAML parser."""
    items: list[dict[str, str]] = [{}]
    for line in lines:
        if line.startswith("-"):
            items.append({})
        key, _, value = line.lstrip("- ").partition(":")
        # A second `name` belongs to the enclosing container.
        items[-1].setdefault(key, value.partition(" #")[0].strip(" \"'"))
    paths_by_name = {item.get("name"): item["path"] for item in items if "hostPath" in item and "path" in item}
    host_paths: dict[str, str] = {}
    for item in items:
        if "mountPath" in item and item.get("name") in paths_by_name:
            host_path = os.path.join(paths_by_name[item.get("name")], item.get("subPath", ""))
            host_paths.setdefault(item["mountPath"].rstrip("/"), host_path.rstrip("/"))
    return host_paths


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
    indicators = _list_distro_indicators(installation or EtcdInstallation(), process, data_dir or "")
    matches = [(distro, text) for distro, is_true, text in indicators if is_true]
    first = matches[0][0] if matches else None
    return first, tuple(text for distro, text in matches if distro is first)


def _list_distro_indicators(
    installation: EtcdInstallation, process: ScannedEtcd | None, data_dir: str
) -> Iterator[tuple[Distro, bool, str]]:
    """Yield a distribution, whether the indicator for it is present, and its description, in order of precedence."""
    service, manifest, is_down = get_service_name(process), installation.manifest, process is None
    exe = "" if process is None else process.info.exe
    units = {distro for distro, unit in DISTRO_UNITS.items() if unit in installation.units}
    yield Distro.TALOS, installation.system == "talos", "os-release says talos"
    yield Distro.OPENSHIFT, installation.openshift, "os-release has an OPENSHIFT_VERSION"
    yield Distro.OPENSHIFT, manifest == OPENSHIFT_MANIFEST, f"its manifest is {OPENSHIFT_MANIFEST}"
    yield Distro.K3S, exe.rpartition("/")[2].startswith("k3s"), f"etcd runs inside {exe}"
    yield Distro.K3S, data_dir.startswith(_K3S), f"its data is in {data_dir}"
    yield Distro.K3S, is_down and _K3S + _K3S_ETCD in installation.existing_paths, f"{_K3S}{_K3S_ETCD} exists"
    has_k3s_layout = Distro.K3S in units and data_dir.rstrip("/").endswith(_K3S_ETCD) and not data_dir.startswith(_RKE2)
    yield Distro.K3S, is_down and has_k3s_layout, f"there is a unit k3s, and its data is in {data_dir}"
    yield Distro.RKE2, data_dir.startswith(_RKE2), f"its data is in {data_dir}"
    yield Distro.RKE2, manifest == RKE2_MANIFEST, f"its manifest is {RKE2_MANIFEST}"
    yield Distro.RKE2, Distro.RKE2 in units and not service, "there is a unit rke2-server"
    yield Distro.KUBEADM, manifest is not None and not service, f"manifest {manifest}"
    yield Distro.SYSTEMD, bool(service), f"it runs in the unit {service}"
    yield Distro.SYSTEMD, is_down and Distro.SYSTEMD in units, "there is a unit etcd"


CLIENT_PORT, PEER_PORT = 2379, 2380
_K3S_ETCD = "/server/db/etcd"
_K3S_EXECUTABLE = re.compile(r"(/.+)/data/[^/]+/bin/k3s[^/]*")
_LOOPBACK = "127.0.0.1"
_LOCAL_ADDRESSES = (_LOOPBACK, "localhost", "0.0.0.0", "::")
"""Addresses that are reachable on loopback, best first."""


@dataclass(frozen=True, slots=True)
class DiscoveredMember:
    """The member's processes and configuration.

    `etcds` has several entries if a process was left over, and is None if unknown. `flags` are those of the first
    process, or else of the manifest.
    """

    etcds: tuple[ScannedEtcd, ...] | None
    flags: EtcdFlags
    data_dir: str | None
    lock_owner: int | None = None
    other_data_dir: str | None = None
    """The data directory of the etcd on the member's ports, if no etcd uses the expected one. Either the inventory is
    out of date, or the member is down and another etcd has its ports."""
    api_datastore: ApiDatastore = field(default_factory=ApiDatastore)
    other_etcd_ports: tuple[int, ...] = ()
    """The client ports of the host's other etcd clusters, if the API server's flags selected the member."""
    pod_data_dir: str | None = None
    """etcd's `--data-dir`, if the pod has the host's `data_dir` at this other path."""

    @property
    def main(self) -> ScannedEtcd | None:
        """The process that holds the db lock, or else the first."""
        processes = self.etcds or ()
        owners = [process for process in processes if process.info.pid == self.lock_owner]
        return next(iter((*owners, *processes)), None)

    @property
    def client_port(self) -> int:
        """The client port; etcd's default if unknown."""
        return _get_ports(self.flags)[0]

    @property
    def peer_port(self) -> int:
        """The peer port; etcd's default if unknown."""
        return _get_ports(self.flags)[1]

    @property
    def root(self) -> str:
        """The root directory of the main process. Paths in its flags may exist only there."""
        return "" if self.main is None else f"/proc/{self.main.info.pid}/root"


def identify_member(
    scan: ProcessScan | None,
    installation: EtcdInstallation | None,
    configs: Mapping[str, EtcdFlags],
    data_dir: str | None,
    data_dir_info: DataDirInfo | None = None,
    metrics_port: int | None = None,
) -> DiscoveredMember:
    """Identify the member by `data_dir`; without one, by the API server's flags, the default ports or as the only etcd.

    `configs` holds parsed configuration files by path. `data_dir_info` locates the db lock. `metrics_port` comes from
    the inventory.
    """
    installed_flags = _get_installed_flags(installation, configs)
    installed_dir = installed_flags.get("data-dir")
    expected_dir = data_dir or installed_dir or None
    # The inventory may name the volume's path on the host, but a process names the path in its pod.
    if installation is not None and installed_dir and data_dir == installation.resolve_host_path(installed_dir):
        expected_dir = installed_dir
    if scan is None:
        return DiscoveredMember(None, installed_flags, expected_dir)
    host_etcds = [process for process in scan.etcds if process.in_host_network is not False]
    flags_by_process = [(process, get_process_flags(process, configs, data_dir)) for process in host_etcds]
    datastore = parse_api_datastore(scan, () if installation is None else installation.api_server_args)
    # A manifest or environment file for the API server's port names the member better than the port alone does.
    is_installed_for_api = expected_dir is not None and _get_ports(installed_flags)[0] in datastore.ports
    if data_dir is None and not is_installed_for_api:
        api_etcds = select_api_etcds(datastore, scan, flags_by_process)
        if api_etcds or (api_etcds is not None and expected_dir is None):
            return _describe_api_member(scan, api_etcds, flags_by_process, data_dir_info, datastore)
    matches = [
        process
        for process, flags in flags_by_process
        if _is_member_process(process, flags, expected_dir, scan, len(host_etcds))
    ]
    owner = find_lock_owner(scan, data_dir_info, [process.info.pid for process in matches])
    matches += [process for process in scan.etcds if process.info.pid == owner and process not in matches]
    matches.sort(key=lambda process: (process.info.pid != owner, process.info.start_ticks))
    flags = get_process_flags(matches[0], configs, data_dir) if matches else installed_flags
    if matches and not flags and not matches[0].info.argv:
        # In a crash loop, etcd may exit before its command line is read.
        flags = installed_flags
    # If several processes are indistinguishable, or one could not be read, any of them may be the member.
    has_all_argv = all(process.info.argv for process in host_etcds)
    is_absent = scan.sees_all and has_all_argv and (expected_dir is not None or not host_etcds)
    rivals = [] if matches else _filter_by_ports(scan, host_etcds, {*_get_ports(installed_flags), metrics_port})
    processes = tuple(matches) if matches or (is_absent and not rivals) else None
    folders = (
        get_process_flags(process, configs, data_dir).get("data-dir") for process in rivals if expected_dir is not None
    )
    other = next((folder for folder in folders if folder), None)
    return DiscoveredMember(processes, flags, expected_dir or flags.get("data-dir") or None, owner, other, datastore)


def locate_data_dir(
    scan: ProcessScan | None, installation: EtcdInstallation | None, member: DiscoveredMember
) -> DiscoveredMember:
    """Return the member with the path that its data directory has on the host."""
    if installation is None:
        return member
    if member.data_dir is not None:
        host_dir = installation.resolve_host_path(member.data_dir)
        return (
            member if host_dir == member.data_dir else replace(member, data_dir=host_dir, pod_data_dir=member.data_dir)
        )
    if member.etcds != () or detect_other_datastore(scan, installation, member) is not None:
        return member
    return replace(member, data_dir=_find_server_data_dir(installation))


def _find_server_data_dir(installation: EtcdInstallation) -> str | None:
    """Return where a stopped RKE2 or k3s server has etcd's data."""
    for distro, default_dir in ((Distro.RKE2, _RKE2), (Distro.K3S, _K3S)):
        is_disabled = installation.get_server_setting(distro, "disable-etcd").lower() == "true"
        if DISTRO_UNITS[distro] not in installation.units or is_disabled:
            continue
        if configured_dir := installation.get_server_setting(distro, "data-dir"):
            return configured_dir.rstrip("/") + _K3S_ETCD
        # Without the server's other files, its unit may name another directory. The default would look wiped.
        if f"{default_dir}/server" in installation.existing_paths:
            return default_dir + _K3S_ETCD
    return None


def _describe_api_member(
    scan: ProcessScan,
    api_etcds: Sequence[ScannedEtcd],
    flags_by_process: Sequence[tuple[ScannedEtcd, EtcdFlags]],
    data_dir_info: DataDirInfo | None,
    datastore: ApiDatastore,
) -> DiscoveredMember:
    """Return the member that consists of `api_etcds`. Without any, it is down."""
    owner = find_lock_owner(scan, data_dir_info, [process.info.pid for process in api_etcds])
    etcds = sorted(api_etcds, key=lambda process: (process.info.pid != owner, process.info.start_ticks))
    member_flags, other_ports = EtcdFlags(), set()
    for process, flags in flags_by_process:
        if process not in etcds:
            other_ports.add(_get_ports(flags)[0])
        elif process is etcds[0]:
            member_flags = flags
    processes = tuple(etcds) if etcds or scan.sees_all else None
    data_dir = member_flags.get("data-dir") or None
    return DiscoveredMember(processes, member_flags, data_dir, owner, None, datastore, tuple(sorted(other_ports)))


def _filter_by_ports(scan: ProcessScan, etcds: Iterable[ScannedEtcd], ports: set[int | None]) -> list[ScannedEtcd]:
    inodes = {socket.inode for socket in scan.sockets if socket.port in ports}
    return [process for process in etcds if process.inodes & inodes]


def _get_installed_flags(installation: EtcdInstallation | None, configs: Mapping[str, EtcdFlags]) -> EtcdFlags:
    flags = EtcdFlags() if installation is None else installation.flags
    return configs.get(flags.get("config-file"), flags)


def _is_member_process(
    process: ScannedEtcd, flags: EtcdFlags, expected_dir: str | None, scan: ProcessScan, count: int
) -> bool:
    process_dir = flags.get("data-dir")
    if expected_dir is not None and process_dir:
        return os.path.normpath(process_dir) == os.path.normpath(expected_dir)
    default_port_inodes = {s.inode for s in scan.sockets if s.port in (CLIENT_PORT, PEER_PORT)}
    return count == 1 or bool(process.inodes & default_port_inodes)


def _list_config_candidates(process: ScannedEtcd, data_dir: str | None) -> tuple[str, ...]:
    """Return where the configuration file of a process may be, the most reliable path first.

    k3s writes one into etcd's data directory. It overwrites its own arguments, so a custom
    `data-dir` usually shows only in its open db, the path of its executable or the inventory (`data_dir`).
    """
    flags = parse_etcd_args(process.info.argv, process.environment)
    if process.info.exe.rpartition("/")[2] == "etcd":
        return (flags.get("config-file"),) if flags.get("config-file") else ()
    if process.open_data_dir:
        # At each start, k3s reads a copy of its data with force-new-cluster on. That copy is not the member.
        is_temporary_copy = process.open_data_dir.endswith(f"{_K3S_ETCD}-tmp")
        member_dir = process.open_data_dir.removesuffix("-tmp") if is_temporary_copy else process.open_data_dir
        return (f"{member_dir}/config",)
    if k3s_dir := flags.get("data-dir") or flags.get("d"):
        return (f"{k3s_dir}{_K3S_ETCD}/config",)
    unpacked = _K3S_EXECUTABLE.fullmatch(process.info.exe)
    k3s_dirs = [unpacked[1]] if unpacked and unpacked[1] != _K3S else []
    if data_dir and os.path.normpath(data_dir).endswith(_K3S_ETCD):
        k3s_dirs.append(os.path.normpath(data_dir).removesuffix(_K3S_ETCD))
    paths = (f"{directory}{_K3S_ETCD}/config" for directory in (*k3s_dirs, _K3S))
    return tuple(dict.fromkeys(paths))


def list_config_paths(
    scan: ProcessScan | None, installation: EtcdInstallation | None, data_dir: str | None
) -> dict[str, str]:
    """Return the configuration files of all processes that may be the member, each with the root
    of the process that sees it. If none runs, return the file that the manifest names."""
    etcds = () if scan is None else scan.etcds
    host_etcds = [candidate for candidate in etcds if candidate.in_host_network is not False]
    if not host_etcds:
        path = "" if installation is None else installation.flags.get("config-file")
        return {path: ""} if path else {}
    return {
        path: f"/proc/{process.info.pid}/root"
        for process in host_etcds
        for path in _list_config_candidates(process, data_dir)
    }


def get_process_flags(process: ScannedEtcd, configs: Mapping[str, EtcdFlags], data_dir: str | None) -> EtcdFlags:
    """Return the flags of a process. If it has a configuration file that is not read yet, they are unknown."""
    paths = _list_config_candidates(process, data_dir)
    if paths:
        return next((configs[path] for path in paths if configs.get(path)), EtcdFlags())
    return parse_etcd_args(process.info.argv, process.environment)


def detect_other_datastore(
    scan: ProcessScan | None, installation: EtcdInstallation | None, member: DiscoveredMember
) -> str | None:
    """Return what a k3s server uses instead of embedded etcd. None if it has etcd, or may have."""
    if scan is None or not scan.sees_all or any(map(scan.is_serving_etcd, scan.etcds)):
        return None
    if any(process.info.exe.rpartition("/")[2] == "etcd" for process in member.etcds or ()):
        return None
    if scan.has_sqlite_k3s:
        return "SQLite"
    if installation is None or DISTRO_UNITS[Distro.K3S] not in installation.units:
        return None
    # k3s starts etcd whenever its data exists, whatever else is configured (pkg/cluster/managed.go).
    paths = installation.existing_paths
    if member.flags or member.data_dir is not None or f"{_K3S}{_K3S_ETCD}/member" in paths:
        return None
    if installation.get_server_setting(Distro.K3S, "datastore-endpoint"):
        return "an external datastore"
    if installation.get_server_setting(Distro.K3S, "disable-etcd").lower() == "true":
        return "the etcd of other servers"
    if f"{_K3S}/server/db/state.db" in paths:
        return "SQLite"
    # kine offers etcd's API on top of a SQL database.
    has_kine = any(path.endswith("kine.sock") for path in installation.listening_sockets or ())
    return "a SQL database" if has_kine else None


def find_lock_owner(
    scan: ProcessScan, data_dir_info: DataDirInfo | None, member_pids: Sequence[int] = ()
) -> int | None:
    """Return the pid that holds the lock on the db.

    Some file systems report different devices in /proc/locks and in stat. The inode alone then decides, but only for
    `member_pids`, because another etcd's db may have the same inode number on another disk.
    """
    if data_dir_info is None or data_dir_info.db is None:
        return None
    device, inode = data_dir_info.db
    same = [lock for lock in scan.locks if lock.inode == inode]
    exact = [candidate.pid for candidate in same if candidate.device == (os.major(device), os.minor(device))]
    return next(iter((*exact, *(candidate.pid for candidate in same if candidate.pid in member_pids))), None)


def list_member_listeners(scan: ProcessScan, identity: DiscoveredMember) -> tuple[Listener, ...]:
    """Return the listeners on the member's ports, once per port and owner.

    Sockets of another etcd are excluded. Those with an unknown owner are included.
    """
    owners = {inode: process.info.pid for process in scan.etcds for inode in process.inodes}
    member_pids = {process.info.pid for process in identity.etcds or ()}
    queued: dict[tuple[int, int | None], int] = {}
    for socket in scan.sockets:
        pid = owners.get(socket.inode)
        if socket.port in (identity.client_port, identity.peer_port) and pid in {None, *member_pids}:
            queued[socket.port, pid] = queued.get((socket.port, pid), 0) + socket.queued
    entries = sorted(queued.items(), key=lambda entry: entry[0][0])
    return tuple(Listener(port, count, pid) for (port, pid), count in entries)


def choose_url(flags: EtcdFlags, *names: str) -> SplitResult | None:
    """Return the URL of the first flag that is set, preferring loopback addresses."""
    urls = next((flag_urls for name in names if (flag_urls := flags.get_urls(name))), ())
    ranked = sorted(urls, key=lambda url: _rank_address(url.hostname or ""))
    return ranked[0] if ranked else None


def find_gateway(flags: EtcdFlags) -> Gateway | None:
    """Return the JSON gateway's address as seen from the host. It may have a separate port, as on RKE2."""
    url = choose_url(flags, "listen-client-http-urls", "listen-client-urls")
    if url is None or url.port is None:
        return None
    address = url.hostname or ""
    return Gateway(_LOOPBACK if address in (*_LOCAL_ADDRESSES, "") else address, url.port)


def _rank_address(address: str) -> int:
    return _LOCAL_ADDRESSES.index(address) if address in _LOCAL_ADDRESSES else len(_LOCAL_ADDRESSES)


def _get_ports(flags: EtcdFlags) -> tuple[int, int]:
    """Return the client port and the peer port."""
    client = _get_port(flags, "listen-client-urls", CLIENT_PORT)
    return client, _get_port(flags, "listen-peer-urls", PEER_PORT)


def _get_port(flags: EtcdFlags, name: str, default: int) -> int:
    urls = flags.get_urls(name)
    return urls[0].port or default if urls else default


def list_client_certificates(flags: EtcdFlags) -> tuple[ClientFiles, ...]:
    """Return candidate client certificates, best first.

    These are kubeadm's health-check certificate, the client certificate of RKE2 and k3s, and the server's, which etcd's
    gateway itself uses as a client.
    """
    server_files = ClientFiles(flags.get("trusted-ca-file"), flags.get("cert-file"), flags.get("key-file"))
    if not server_files.cert:
        return ()
    folder = server_files.cert.rpartition("/")[0]
    kubeadm = (f"{folder}/healthcheck-client.crt", f"{folder}/healthcheck-client.key")
    rancher = (f"{folder}/client.crt", f"{folder}/client.key")
    return (ClientFiles(server_files.ca, *kubeadm), ClientFiles(server_files.ca, *rancher), server_files)


_FLAGS = ("data-dir", "listen-metrics-urls")


def parse_etcd_servers(facts: ScriptFacts) -> tuple[EtcdProcess, ...] | None:
    """Parse the output of etcd_discovery.sh. Return None if no server was seen in an incomplete process list."""
    pids = [parse_unsigned_int(value) for value in facts.get_all("pid")]
    servers = tuple(
        _parse_process(facts, pid) for pid in pids if pid is not None and facts.get_last(f"other:{pid}") is None
    )
    is_complete = facts.get_last("complete") is not None and None not in pids
    return servers if servers or is_complete else None


def _parse_process(facts: ScriptFacts, pid: int) -> EtcdProcess:
    flags = _parse_flags(facts, pid)
    urls = (url.strip() for url in flags.get("listen-metrics-urls").split(","))
    network, host_network = facts.get_last(f"net:{pid}"), facts.get_last("net")
    in_host_network = network is None or host_network is None or network == host_network
    has_flag = flags.is_enabled(FORCE_NEW_CLUSTER)
    return EtcdProcess(pid, flags.get("data-dir"), tuple(filter(None, urls)), in_host_network, has_flag)


def _parse_flags(facts: ScriptFacts, pid: int) -> EtcdFlags:
    """etcd ignores its flags and environment when it has a configuration file."""
    if facts.get_last(f"config-file:{pid}") is not None:
        return parse_etcd_config("\n".join(facts.get_all(f"config:{pid}")))
    argv = [f"--{name}={value}" for name in _FLAGS if (value := facts.get_last(f"{name}:{pid}"))]
    argv += facts.get_all(f"flag:{pid}")
    return parse_etcd_args(argv, filter(None, facts.get_all(f"env:{pid}")))
