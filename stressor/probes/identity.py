"""A host may run several etcds: another cluster's, one in a pod network, or a leftover. A process is the member if it
uses the member's data directory or ports in the host network, or if it holds the lock on the member's db."""

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import SplitResult

from stressor.core.member import ClientFiles, Gateway, Listener
from stressor.probes.etcd_flags import EtcdFlags, parse_etcd_args
from stressor.probes.papers import DataDirInfo
from stressor.probes.processes import ProcessScan, ScannedEtcd
from stressor.probes.site import EtcdInstallation

CLIENT_PORT, PEER_PORT = 2379, 2380
_K3S_DATA = "/var/lib/rancher/k3s"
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
    """Identify the member by `data_dir`; without one, by the default ports or as the only etcd.

    `configs` holds parsed configuration files by path. `data_dir_info` locates the db lock. `metrics_port` comes from
    the inventory.
    """
    installed_flags = _get_installed_flags(installation, configs)
    expected_dir = data_dir or installed_flags.get("data-dir") or None
    if scan is None:
        return DiscoveredMember(None, installed_flags, expected_dir)
    host_etcds = [process for process in scan.etcds if process.in_host_network is not False]
    matches = [
        process
        for process in host_etcds
        if _is_member_process(
            process, get_process_flags(process, configs, data_dir), expected_dir, scan, len(host_etcds)
        )
    ]
    owner = find_lock_owner(scan, data_dir_info, [process.info.pid for process in matches])
    matches += [process for process in scan.etcds if process.info.pid == owner and process not in matches]
    matches.sort(key=lambda process: (process.info.pid != owner, process.info.start_ticks))
    flags = get_process_flags(matches[0], configs, data_dir) if matches else installed_flags
    # If several processes are indistinguishable, or one could not be read, any of them may be the member.
    has_all_argv = all(process.info.argv for process in host_etcds)
    is_absent = scan.sees_all and has_all_argv and (expected_dir is not None or not host_etcds)
    rivals = [] if matches else _filter_by_ports(scan, host_etcds, {*_get_ports(installed_flags), metrics_port})
    processes = tuple(matches) if matches or (is_absent and not rivals) else None
    folders = (
        get_process_flags(process, configs, data_dir).get("data-dir") for process in rivals if expected_dir is not None
    )
    other = next((folder for folder in folders if folder), None)
    return DiscoveredMember(processes, flags, expected_dir or flags.get("data-dir") or None, owner, other)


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
    `data-dir` usually shows only in the path of its executable or in the inventory (`data_dir`).
    """
    flags = parse_etcd_args(process.info.argv, process.environment)
    if process.info.exe.rpartition("/")[2] == "etcd":
        return (flags.get("config-file"),) if flags.get("config-file") else ()
    if k3s_dir := flags.get("data-dir") or flags.get("d"):
        return (f"{k3s_dir}{_K3S_ETCD}/config",)
    unpacked = _K3S_EXECUTABLE.fullmatch(process.info.exe)
    k3s_dirs = [unpacked[1]] if unpacked and unpacked[1] != _K3S_DATA else []
    if data_dir and os.path.normpath(data_dir).endswith(_K3S_ETCD):
        k3s_dirs.append(os.path.normpath(data_dir).removesuffix(_K3S_ETCD))
    paths = (f"{directory}{_K3S_ETCD}/config" for directory in (*k3s_dirs, _K3S_DATA))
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
