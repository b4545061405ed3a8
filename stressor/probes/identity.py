"""A host may run several etcds: another cluster's, one in a pod network, or a leftover. A process is the member if it
uses the member's data directory or ports in the host network, or if it holds the lock on the member's db."""

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import SplitResult

from stressor.core.member import ClientFiles, Gateway, Listener
from stressor.probes.etcd_flags import EtcdFlags, of_words
from stressor.probes.papers import Place
from stressor.probes.processes import Look, Seen
from stressor.probes.site import Site

CLIENT_PORT, PEER_PORT = 2379, 2380
_K3S_DATA = "/var/lib/rancher/k3s"
_K3S_ETCD = "/server/db/etcd"
_K3S_EXECUTABLE = re.compile(r"(/.+)/data/[^/]+/bin/k3s[^/]*")
_LOOPBACK = "127.0.0.1"
_PLACES = (_LOOPBACK, "localhost", "0.0.0.0", "::")
"""Addresses that are reachable on loopback, best first."""


@dataclass(frozen=True, slots=True)
class Identity:
    """The member's processes and configuration.

    `etcds` has several entries if a process was left over, and is None if unknown. `flags` are those of the first
    process, or else of the manifest.
    """

    etcds: tuple[Seen, ...] | None
    flags: EtcdFlags
    data_dir: str | None
    lock_owner: int | None = None
    other_data_dir: str | None = None
    """The data directory of the etcd on the member's ports, if no etcd uses the expected one. Either the inventory is
    out of date, or the member is down and another etcd has its ports."""

    @property
    def main(self) -> Seen | None:
        """The process that holds the db lock, or else the first."""
        found = self.etcds or ()
        owners = [one for one in found if one.run.pid == self.lock_owner]
        return next(iter((*owners, *found)), None)

    @property
    def client_port(self) -> int:
        """The client port; etcd's default if unknown."""
        return _ports(self.flags)[0]

    @property
    def peer_port(self) -> int:
        """The peer port; etcd's default if unknown."""
        return _ports(self.flags)[1]

    @property
    def root(self) -> str:
        """The root directory of the main process. Paths in its flags may exist only there."""
        return "" if self.main is None else f"/proc/{self.main.run.pid}/root"


def identify(
    look: Look | None,
    site: Site | None,
    configs: Mapping[str, EtcdFlags],
    data_dir: str | None,
    place: Place | None = None,
    metrics_port: int | None = None,
) -> Identity:
    """Identify the member by `data_dir`; without one, by the default ports or as the only etcd.

    `configs` holds parsed configuration files by path. `data_dir_info` locates the db lock. `metrics_port` comes from
    the inventory.
    """
    left = _left_behind(site, configs)
    wanted = data_dir or left.get("data-dir") or None
    if look is None:
        return Identity(None, left, wanted)
    near = [one for one in look.etcds if one.in_host_network is not False]
    mine = [one for one in near if _fits(one, flags_of(one, configs, data_dir), wanted, look, len(near))]
    owner = lock_owner(look, place, [one.run.pid for one in mine])
    mine += [one for one in look.etcds if one.run.pid == owner and one not in mine]
    mine.sort(key=lambda one: (one.run.pid != owner, one.run.start_ticks))
    flags = flags_of(mine[0], configs, data_dir) if mine else left
    # If several processes are indistinguishable, or one could not be read, any of them may be the member.
    read = all(one.run.argv for one in near)
    none = look.sees_all and read and (wanted is not None or not near)
    rivals = [] if mine else _on_ports(look, near, {*_ports(left), metrics_port})
    known = tuple(mine) if mine or (none and not rivals) else None
    folders = (flags_of(one, configs, data_dir).get("data-dir") for one in rivals if wanted is not None)
    other = next((folder for folder in folders if folder), None)
    return Identity(known, flags, wanted or flags.get("data-dir") or None, owner, other)


def _on_ports(look: Look, etcds: Iterable[Seen], ports: set[int | None]) -> list[Seen]:
    taken = {socket.inode for socket in look.sockets if socket.port in ports}
    return [one for one in etcds if one.inodes & taken]


def _left_behind(site: Site | None, configs: Mapping[str, EtcdFlags]) -> EtcdFlags:
    flags = EtcdFlags() if site is None else site.flags
    return configs.get(flags.get("config-file"), flags)


def _fits(one: Seen, flags: EtcdFlags, wanted: str | None, look: Look, count: int) -> bool:
    own = flags.get("data-dir")
    if wanted is not None and own:
        return os.path.normpath(own) == os.path.normpath(wanted)
    usual = {s.inode for s in look.sockets if s.port in (CLIENT_PORT, PEER_PORT)}
    return count == 1 or bool(one.inodes & usual)


def _list_config_candidates(process: Seen, data_dir: str | None) -> tuple[str, ...]:
    """Return where the configuration file of a process may be, the most reliable path first.

    k3s writes one into etcd's data directory. It overwrites its own arguments, so a custom
    `data-dir` usually shows only in the path of its executable or in the inventory (`data_dir`).
    """
    flags = of_words(process.run.argv, process.environment)
    if process.run.exe.rpartition("/")[2] == "etcd":
        return (flags.get("config-file"),) if flags.get("config-file") else ()
    if k3s_dir := flags.get("data-dir") or flags.get("d"):
        return (f"{k3s_dir}{_K3S_ETCD}/config",)
    unpacked = _K3S_EXECUTABLE.fullmatch(process.run.exe)
    k3s_dirs = [unpacked[1]] if unpacked and unpacked[1] != _K3S_DATA else []
    if data_dir and os.path.normpath(data_dir).endswith(_K3S_ETCD):
        k3s_dirs.append(os.path.normpath(data_dir).removesuffix(_K3S_ETCD))
    paths = (f"{directory}{_K3S_ETCD}/config" for directory in (*k3s_dirs, _K3S_DATA))
    return tuple(dict.fromkeys(paths))


def config_paths(look: Look | None, site: Site | None, data_dir: str | None) -> dict[str, str]:
    """Return the configuration files of all processes that may be the member, each with the root
    of the process that sees it. If none runs, return the file that the manifest names."""
    etcds = () if look is None else look.etcds
    near = [one for one in etcds if one.in_host_network is not False]
    if not near:
        path = "" if site is None else site.flags.get("config-file")
        return {path: ""} if path else {}
    return {
        path: f"/proc/{process.run.pid}/root" for process in near for path in _list_config_candidates(process, data_dir)
    }


def flags_of(one: Seen, configs: Mapping[str, EtcdFlags], data_dir: str | None) -> EtcdFlags:
    """Return the flags of a process. If it has a configuration file that is not read yet, they are unknown."""
    paths = _list_config_candidates(one, data_dir)
    if paths:
        return next((configs[path] for path in paths if configs.get(path)), EtcdFlags())
    return of_words(one.run.argv, one.environment)


def lock_owner(look: Look, place: Place | None, mine: Sequence[int] = ()) -> int | None:
    """Return the pid that holds the lock on the db.

    Some file systems report different devices in /proc/locks and in stat. The inode alone then decides, but only for
    `member_pids`, because another etcd's db may have the same inode number on another disk.
    """
    if place is None or place.db is None:
        return None
    device, inode = place.db
    same = [lock for lock in look.locks if lock.inode == inode]
    exact = [one.pid for one in same if one.device == (os.major(device), os.minor(device))]
    return next(iter((*exact, *(one.pid for one in same if one.pid in mine))), None)


def listeners(look: Look, identity: Identity) -> tuple[Listener, ...]:
    """Return the listeners on the member's ports, once per port and owner.

    Sockets of another etcd are excluded. Those with an unknown owner are included.
    """
    owners = {inode: one.run.pid for one in look.etcds for inode in one.inodes}
    mine = {one.run.pid for one in identity.etcds or ()}
    queued: dict[tuple[int, int | None], int] = {}
    for socket in look.sockets:
        pid = owners.get(socket.inode)
        if socket.port in (identity.client_port, identity.peer_port) and pid in {None, *mine}:
            queued[socket.port, pid] = queued.get((socket.port, pid), 0) + socket.queued
    found = sorted(queued.items(), key=lambda one: one[0][0])
    return tuple(Listener(port, count, pid) for (port, pid), count in found)


def best_url(flags: EtcdFlags, *names: str) -> SplitResult | None:
    """Return the URL of the first flag that is set, preferring loopback addresses."""
    urls = next((found for name in names if (found := flags.urls(name))), ())
    ranked = sorted(urls, key=lambda url: _rank(url.hostname or ""))
    return ranked[0] if ranked else None


def gateway(flags: EtcdFlags) -> Gateway | None:
    """Return the JSON gateway's address as seen from the host. It may have a separate port, as on RKE2."""
    url = best_url(flags, "listen-client-http-urls", "listen-client-urls")
    if url is None or url.port is None:
        return None
    address = url.hostname or ""
    return Gateway(_LOOPBACK if address in (*_PLACES, "") else address, url.port)


def _rank(address: str) -> int:
    return _PLACES.index(address) if address in _PLACES else len(_PLACES)


def _ports(flags: EtcdFlags) -> tuple[int, int]:
    """Return the client port and the peer port."""
    client = _port(flags, "listen-client-urls", CLIENT_PORT)
    return client, _port(flags, "listen-peer-urls", PEER_PORT)


def _port(flags: EtcdFlags, name: str, default: int) -> int:
    urls = flags.urls(name)
    return urls[0].port or default if urls else default


def client_files(flags: EtcdFlags) -> tuple[ClientFiles, ...]:
    """Return candidate client certificates, best first.

    These are kubeadm's health-check certificate, the client certificate of RKE2 and k3s, and the server's, which etcd's
    gateway itself uses as a client.
    """
    own = ClientFiles(flags.get("trusted-ca-file"), flags.get("cert-file"), flags.get("key-file"))
    if not own.cert:
        return ()
    folder = own.cert.rpartition("/")[0]
    kubeadm = (f"{folder}/healthcheck-client.crt", f"{folder}/healthcheck-client.key")
    rancher = (f"{folder}/client.crt", f"{folder}/client.key")
    return (ClientFiles(own.ca, *kubeadm), ClientFiles(own.ca, *rancher), own)
