"""Inject faults into the lab and heal them. Each fault is recorded before it is injected."""

import datetime
import json
import math
import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from stressor.base import wire
from stressor.base.common.polling import poll_while
from stressor.lab import (
    cgroups,
    components,
    coredns,
    crowd,
    network,
    pod_network_limits,
    pod_path_faults,
    scratch_volume,
    slow_disk,
    write_faults,
)
from stressor.lab import host as lab_host
from stressor.lab.components import Component, LabNode
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.fault_names import LIMIT_UNITS, LabFault
from stressor.lab.paths import LabHost, LabPaths, select_control_plane
from stressor.lab.process import run_checked, run_unchecked
from stressor.lab.state import LabProcess, LabState, write_atomic

# The expired-certificate fault.

_DAY = datetime.timedelta(days=1)
_SERVER_CERTIFICATE = "server.crt"
"""etcd reloads this file for every new client."""


def make_expired_certificate(certificate_pem: bytes, ca_key_pem: bytes, now: datetime.datetime) -> bytes:
    """Reissue a certificate so that it expired yesterday. Raises LabError for an unsupported CA key."""
    old = x509.load_pem_x509_certificate(certificate_pem)
    key = serialization.load_pem_private_key(ca_key_pem, None)
    if not isinstance(key, (rsa.RSAPrivateKey, ec.EllipticCurvePrivateKey)):
        raise LabError("etcd's CA key is neither RSA nor ECDSA")
    builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key())
    builder = builder.serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(now - 30 * _DAY).not_valid_after(now - _DAY)
    for extension in old.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _get_etcd_pki_dir(node: LabNode) -> Path:
    return node.paths.get_root(node.host) / node.state.layout.pki.lstrip("/") / "etcd"


def expire_certificate(node: LabNode) -> None:
    folder = _get_etcd_pki_dir(node)
    backup, served = folder / f"{_SERVER_CERTIFICATE}.good", folder / _SERVER_CERTIFICATE
    if not backup.exists():
        backup.write_bytes(served.read_bytes())
    now = datetime.datetime.now(tz=datetime.UTC)
    served.write_bytes(make_expired_certificate(backup.read_bytes(), (folder / "ca.key").read_bytes(), now))


def restore_certificate(node: LabNode) -> None:
    """Restore the valid certificate, if it was replaced."""
    folder = _get_etcd_pki_dir(node)
    if (folder / f"{_SERVER_CERTIFICATE}.good").exists():
        (folder / f"{_SERVER_CERTIFICATE}.good").replace(folder / _SERVER_CERTIFICATE)


# Host-level faults. Each revert is idempotent and tolerates an interrupted injection.

_FILL_LIMIT_S = 10.0
_PIPE_FULL_S = 1.0
"""A pipe that accepts nothing for this long is full."""
_FILLER_LINE = b"stressor lab is filling this log pipe until writes block..." + b"." * 60 + b"\n"
_HELPER_LIFETIME_S = "3600"
"""Helper processes exit after an hour, whatever happens to the lab."""
_RESTART_LIMIT_S = 60.0
"""A kubelet starts a static pod 2 to 30 s after its manifest came back."""
_TWIN_UNIT, _LOCK_HOLDER_UNIT = "stressor-lab-twin", "stressor-lab-holder"


@dataclass(frozen=True, slots=True)
class HostFault:
    """How to inject and revert one fault."""

    inject: Callable[[LabNode], object]
    revert: Callable[[LabNode], object]


def _run_on_node(node: LabNode, *argv: str) -> str:
    return lab_host.run_in_host(node.state, node.host, argv)


def _set_host_frozen(node: LabNode, frozen: bool) -> None:
    tree = cgroups.find_freezer(lab_host.list_host_cgroups(node.state, node.host))
    if tree is None:
        raise LabError(f"{node.host.name} has no freezer cgroup")
    cgroups.set_frozen(tree, frozen)


def _freeze_filesystem(node: LabNode) -> None:
    point = node.paths.get_freezable_mount(node.host)
    if not os.path.ismount(point):
        text = f"{node.host.name} has no filesystem to freeze: loop devices do not work here"
        raise LabRefused(text)
    run_checked(["fsfreeze", "--freeze", str(point)], timeout_s=10)


def _thaw_filesystem(node: LabNode) -> None:
    run_unchecked(["fsfreeze", "--unfreeze", str(node.paths.get_freezable_mount(node.host))], timeout_s=10)


def _hang_disk(node: LabNode) -> None:
    """Hang the host's flushes, then issue a write, because etcd looks healthy until its next one."""
    slow_disk.set_flushes_held(node.paths.slow_disk_delay_file, node.host.name, True)
    if node.host.is_control_plane:
        write = (*node.state.layout.etcdctl, "--command-timeout=2s", "del", "stressor-lab-nothing")
        run_unchecked([*lab_host.build_enter_prefix(node.state, node.host), *write], timeout_s=30)


def _set_partitioned(node: LabNode, cut: bool) -> None:
    """Add or remove blackhole routes to the other nodes. The operator can still connect."""
    for other in node.state.record.hosts:
        if other.is_node and other != node.host:
            action = "replace" if cut else "delete"
            route = ["ip", "route", action, "blackhole", f"{other.address}/32"]
            enter = lab_host.build_enter_prefix(node.state, node.host)
            (run_checked if cut else run_unchecked)([*enter, *route], timeout_s=10)


def fill_pipe(handle: int, clock: Callable[[], float] = time.monotonic) -> int:
    """Write to a non-blocking pipe until it accepts nothing for 1 s, and return the bytes written.

    Raises LabError if it is still being drained after 10 s.
    """
    started = last = clock()
    written = 0
    while clock() - last < _PIPE_FULL_S:
        with suppress(BlockingIOError):
            written += os.write(handle, _FILLER_LINE)
            last = clock()
            if last - started > _FILL_LIMIT_S:
                raise LabError("the log pipe did not fill within 10 s: a process is still reading it")
            continue
        time.sleep(0.01)
    return written


def _block_log_pipe(node: LabNode) -> None:
    """Stop the reader of etcd's log and fill the pipe.

    etcd blocks as soon as its raft loop logs, e.g. at an election or after a flush over 1 s (etcd #22326, rke2 #11056).
    """
    node.stop_component(Component.CONTAINERD)
    for member in node.find_processes(Component.ETCD):
        handle = os.open(f"/proc/{member.pid}/fd/2", os.O_WRONLY | os.O_NONBLOCK)
        try:
            fill_pipe(handle)
        finally:
            os.close(handle)


def _unblock_log_pipe(node: LabNode) -> None:
    """Restart the container runtime and drain the pipe."""
    node.start_component(Component.CONTAINERD)
    for member in node.find_processes(Component.ETCD):
        handle = os.open(f"/proc/{member.pid}/fd/2", os.O_RDONLY | os.O_NONBLOCK)
        with suppress(BlockingIOError):
            while os.read(handle, 1 << 16):
                pass
        os.close(handle)


def _raise_nospace_alarm(node: LabNode) -> None:
    argv = [*node.state.layout.etcdctl, "endpoint", "status", "-w", "json"]
    member = json.loads(_run_on_node(node, *argv))[0]["Status"]["header"]["member_id"]
    alarm = json.dumps({"action": "ACTIVATE", "memberID": str(member), "alarm": "NOSPACE"})
    pki = f"{node.state.layout.pki}/etcd"
    client = f"{pki}/healthcheck-client"
    tls = ("--cacert", f"{pki}/ca.crt", "--cert", f"{client}.crt", "--key", f"{client}.key")
    url = f"https://127.0.0.1:{node.state.layout.gateway_port}/v3/maintenance/alarm"
    _run_on_node(node, "curl", "-sSf", "-m", "10", *tls, "-d", alarm, url)


def _disarm_alarms(node: LabNode) -> None:
    _run_on_node(node, *node.state.layout.etcdctl, "alarm", "disarm")


def _start_helper_unit(node: LabNode, unit: str, *argv: str) -> None:
    lifetime = f"--property=RuntimeMaxSec={_HELPER_LIFETIME_S}"
    _run_on_node(node, "systemd-run", "--quiet", "--collect", f"--unit={unit}", lifetime, *argv)


def _kill_helper_unit(node: LabNode, unit: str) -> None:
    enter = lab_host.build_enter_prefix(node.state, node.host)
    run_unchecked([*enter, "systemctl", "kill", "--signal=KILL", f"{unit}.service"], timeout_s=10)


def _start_second_etcd(node: LabNode) -> None:
    """Start a second etcd on the same data directory, where it waits for the first one's lock."""
    client, peer = "http://127.0.0.1:12379", "http://127.0.0.1:12380"
    flags = {
        "data-dir": node.state.layout.etcd_data,
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": f"default={peer}",
    }
    argv = [f"--{name}={value}" for name, value in flags.items()]
    _start_helper_unit(node, _TWIN_UNIT, "/usr/local/bin/etcd", *argv)


def _restart_with_locked_db(node: LabNode) -> None:
    """Restart the member while a process other than etcd holds a lock on its database."""
    node.stop_component(Component.ETCD)
    lock = f"{node.state.layout.etcd_data}/member/snap/db"
    _start_helper_unit(node, _LOCK_HOLDER_UNIT, "flock", "--exclusive", lock, "sleep", _HELPER_LIFETIME_S)
    node.start_component(Component.ETCD)
    if poll_while(lambda: not node.find_processes(Component.ETCD), _RESTART_LIMIT_S, 0.2):
        raise LabError(f"{node.host.name} did not restart etcd within {_RESTART_LIMIT_S:g} s")


POD_START_DELAY_S = 1.0
_CNI_PLUGIN = "/usr/lib/cni/bridge"
_DELAY_PODS_SCRIPT = """\
[ -e "$1.undelayed" ] || ln "$1" "$1.undelayed"
printf '#!/bin/sh\\n[ "$CNI_COMMAND" != ADD ] || sleep %s\\nexec "$0.undelayed"\\n' "$2" >"$1.new"
chmod 755 "$1.new"
mv "$1.new" "$1"
"""
_RESTORE_PLUGIN_SCRIPT = '[ ! -e "$1.undelayed" ] || { mv "$1.undelayed" "$1" || rm "$1.undelayed"; }'
"""mv refuses two links to one file, which an interrupted injection leaves."""


def _delay_pod_starts(node: LabNode) -> None:
    """Wrap the CNI plugin so that every pod's network takes POD_START_DELAY_S longer. The delays run in parallel."""
    _run_on_node(node, "sh", "-euc", _DELAY_PODS_SCRIPT, "sh", _CNI_PLUGIN, f"{POD_START_DELAY_S:g}")


def _restore_cni_plugin(node: LabNode) -> None:
    _run_on_node(node, "sh", "-euc", _RESTORE_PLUGIN_SCRIPT, "sh", _CNI_PLUGIN)


HOST_FAULTS: Mapping[str, HostFault] = frozendict(
    {
        "freeze": HostFault(lambda node: _set_host_frozen(node, True), lambda node: _set_host_frozen(node, False)),
        "cut": HostFault(
            lambda node: network.set_link_state(node.host, False), lambda node: network.set_link_state(node.host, True)
        ),
        "partition": HostFault(lambda node: _set_partitioned(node, True), lambda node: _set_partitioned(node, False)),
        "fsfreeze": HostFault(_freeze_filesystem, _thaw_filesystem),
        "diskhang": HostFault(
            _hang_disk, lambda node: slow_disk.set_flushes_held(node.paths.slow_disk_delay_file, node.host.name, False)
        ),
        "logpipe": HostFault(_block_log_pipe, _unblock_log_pipe),
        "nospace": HostFault(_raise_nospace_alarm, _disarm_alarms),
        "certificate": HostFault(expire_certificate, restore_certificate),
        "podstart": HostFault(_delay_pod_starts, _restore_cni_plugin),
        "twin": HostFault(_start_second_etcd, lambda node: _kill_helper_unit(node, _TWIN_UNIT)),
        "lock": HostFault(_restart_with_locked_db, lambda node: _kill_helper_unit(node, _LOCK_HOLDER_UNIT)),
    }
)


@dataclass(frozen=True, slots=True)
class HostLimit:
    """How to plant a limit on one host, replacing any earlier value, and how to remove it."""

    plant: Callable[[LabNode, float], None]
    remove: Callable[[LabNode], None]


def _get_root(node: LabNode) -> Path:
    return node.paths.get_root(node.host)


HOST_LIMITS: Mapping[LabFault, HostLimit] = frozendict(
    {
        LabFault.PODRATE: HostLimit(
            lambda node, limit: pod_network_limits.limit_pod_rate(_get_root(node), limit),
            lambda node: pod_network_limits.remove_pod_rate_limit(_get_root(node)),
        ),
        LabFault.ADDRESSES: HostLimit(
            lambda node, limit: pod_network_limits.limit_addresses(_get_root(node), node.host.pod_subnet, int(limit)),
            lambda node: pod_network_limits.remove_address_limit(_get_root(node)),
        ),
        LabFault.IOPS: HostLimit(scratch_volume.add_volume, scratch_volume.remove_volume),
    }
)


@dataclass(frozen=True, slots=True)
class PathFault:
    """How to inject and revert a fault in one direction of the path between two nodes' pods."""

    inject: Callable[[LabNode, LabHost], None]
    revert: Callable[[LabNode, LabHost], None]


PATH_FAULTS: Mapping[str, PathFault] = frozendict(
    {
        LabFault.PODCUT: PathFault(pod_path_faults.cut_path, pod_path_faults.restore_path),
        LabFault.PODMTU: PathFault(pod_path_faults.drop_large_packets, pod_path_faults.allow_large_packets),
    }
)


_COMPONENT_FAULTS = frozenset({LabFault.APISERVER, LabFault.ETCD, LabFault.KUBELET, LabFault.CONTAINERD})
_ANY_HOST_FAULTS = frozenset({LabFault.SSHD, LabFault.FREEZE, LabFault.CUT, LabFault.DISKHANG, LabFault.CROWD})
"""Faults that also apply to a host without Kubernetes."""
_WORKER_FAULTS = _ANY_HOST_FAULTS | {
    LabFault.KUBELET,
    LabFault.CONTAINERD,
    LabFault.PARTITION,
    LabFault.FSFREEZE,
    LabFault.PODSTART,
    LabFault.PODRATE,
    LabFault.ADDRESSES,
    LabFault.IOPS,
}
"""Faults that need neither an etcd member nor an API server."""


@wire.names(optional=["limit", "peer"])
@dataclass(frozen=True, slots=True)
class ActiveFault:
    """An injected fault. `frozen` means suspended rather than killed; `processes` are the suspended ones. `limit`
    is the value of a planted limit. `peer` is the second node of a fault on a path."""

    fault: LabFault
    host: str = ""
    processes: tuple[LabProcess, ...] = ()
    frozen: bool = False
    limit: float | None = None
    peer: str = ""

    def __str__(self) -> str:
        if self.peer:
            return f"{self.fault} {self.host} {self.peer}"
        if self.limit is not None:
            return f"{self.fault} {self.host} ({self.limit:g} {LIMIT_UNITS[self.fault]})"
        return f"{self.fault} {self.host}{' (frozen)' if self.frozen else ''}".rstrip()


@dataclass(frozen=True, slots=True)
class RunningLab:
    """The state and paths of a running lab."""

    state: LabState
    paths: LabPaths

    def get_host(self, name: str) -> LabHost:
        """Raises LabRefused for an unknown name."""
        hosts = {host.name: host for host in self.state.record.hosts}
        if name not in hosts:
            raise LabRefused(f"no host {name!r} in the lab: it has {', '.join(hosts)}")
        return hosts[name]


def load_active_faults(path: Path) -> tuple[ActiveFault, ...]:
    """Return the active faults, oldest first."""
    try:
        entries = json.loads(path.read_text())
    except FileNotFoundError:
        return ()
    return tuple(
        ActiveFault(
            LabFault(entry["fault"]),
            entry["host"],
            tuple(wire.from_dict(LabProcess, process) for process in entry["processes"]),
            entry["frozen"],
            entry.get("limit"),
            entry.get("peer", ""),
        )
        for entry in entries
    )


def _save_active_faults(path: Path, active: tuple[ActiveFault, ...]) -> None:
    if active:
        write_atomic(path, json.dumps([wire.to_dict(entry) for entry in active], indent=1) + "\n")
    else:
        path.unlink(missing_ok=True)


def select_fault_targets(lab: RunningLab, fault: LabFault, name: str | None) -> tuple[LabHost, ...]:
    """Return the host `name`, or for `all` every Kubernetes node that the fault applies to. Raises LabRefused."""
    if fault is LabFault.SPINDLE:
        return ()
    if name is None:
        raise LabRefused(f"{fault} needs the name of a host, or `all`")
    if name == "all":
        nodes = tuple(host for host in lab.state.record.hosts if host.is_node)
        return nodes if fault in _WORKER_FAULTS else select_control_plane(nodes)
    host = lab.get_host(name)
    if not host.is_node and fault not in _ANY_HOST_FAULTS:
        raise LabRefused(f"{name} has no {fault}: it runs no Kubernetes")
    if host.worker_only and fault not in _WORKER_FAULTS:
        raise LabRefused(f"{name} is a worker: the fault {fault} needs a control-plane node")
    return (host,)


def _find_sshd_listener(lab: RunningLab, host: LabHost) -> LabProcess:
    """While the listener is suspended, the kernel still accepts connections, but they get no banner."""
    argv = ["systemctl", "show", "--property=MainPID", "--value", "ssh.service"]
    inner_pid = int(lab_host.run_in_host(lab.state, host, argv, timeout_s=10).strip() or 0)
    return lab_host.find_process_by_inner_pid(lab.state, host, inner_pid)


def _get_node(lab: RunningLab, entry: ActiveFault) -> LabNode:
    return LabNode(lab.state, lab.paths, lab.get_host(entry.host))


def _list_directions(lab: RunningLab, entry: ActiveFault) -> list[tuple[LabNode, LabHost]]:
    """Return the sending node and its peer, for both directions of a path."""
    host, peer = lab.get_host(entry.host), lab.get_host(entry.peer)
    return [(LabNode(lab.state, lab.paths, host), peer), (LabNode(lab.state, lab.paths, peer), host)]


def _apply_fault(lab: RunningLab, entry: ActiveFault) -> None:
    if entry.frozen or entry.fault is LabFault.SSHD:
        components.suspend_processes(entry.processes)
    elif entry.fault in _COMPONENT_FAULTS:
        _get_node(lab, entry).stop_component(Component(entry.fault))
    else:
        HOST_FAULTS[entry.fault].inject(_get_node(lab, entry))


def _revert_fault(lab: RunningLab, entry: ActiveFault) -> None:
    """Heal one fault. Idempotent."""
    if entry.fault is LabFault.SPINDLE:
        slow_disk.set_delay_ms(lab.paths.slow_disk_delay_file, lab.state.profile.flush_ms)
    elif entry.frozen or entry.fault is LabFault.SSHD:
        components.resume_processes(entry.processes)
    elif entry.fault in _COMPONENT_FAULTS:
        _get_node(lab, entry).start_component(Component(entry.fault))
    elif entry.fault in write_faults.WRITE_FAULTS:
        write_faults.remove_webhook(lab.state, lab.paths, entry.fault)
    elif entry.fault is LabFault.DNS:
        coredns.start_dns(lab.state, lab.paths)
    elif entry.fault in PATH_FAULTS:
        for node, peer in _list_directions(lab, entry):
            PATH_FAULTS[entry.fault].revert(node, peer)
    elif entry.fault is LabFault.CROWD:
        crowd.remove_crowd(_get_node(lab, entry))
    elif entry.fault in HOST_LIMITS:
        HOST_LIMITS[entry.fault].remove(_get_node(lab, entry))
    else:
        HOST_FAULTS[entry.fault].revert(_get_node(lab, entry))


def _find_processes_to_suspend(lab: RunningLab, fault: LabFault, host: LabHost, frozen: bool) -> tuple[LabProcess, ...]:
    if fault is LabFault.SSHD:
        return (_find_sshd_listener(lab, host),)
    if frozen:
        return LabNode(lab.state, lab.paths, host).find_processes(Component(fault))
    return ()


def _crowd_hosts(lab: RunningLab, hosts: tuple[LabHost, ...], size: crowd.CrowdSize) -> None:
    crowd.require_free_pids(size.processes * len(hosts))
    for host in hosts:
        entry = ActiveFault(LabFault.CROWD, host.name)
        active = load_active_faults(lab.paths.faults_file)
        if entry not in active:
            _save_active_faults(lab.paths.faults_file, (*active, entry))
        crowd.add_crowd(_get_node(lab, entry), size)


def check_limit(fault: str, limit: float | None, time_ms: float | None) -> None:
    """Raise LabRefused unless the fault has a valid `--limit`, or takes none and has none."""
    if fault not in LIMIT_UNITS:
        if limit is not None:
            raise LabRefused(f"--limit applies to {', '.join(LIMIT_UNITS)}, not to {fault}")
        return
    if limit is None or time_ms is not None:
        raise LabRefused(f"{fault} needs --limit, the number of {LIMIT_UNITS[LabFault(fault)]}, and takes no --ms")
    if not math.isfinite(limit) or limit <= 0:
        raise LabRefused(f"--limit must be a number above 0: {limit:g}")
    if fault == LabFault.ADDRESSES and limit != int(limit):
        raise LabRefused(f"--limit must be a whole number of addresses: {limit:g}")


def check_host_arguments(fault: str, name: str | None, peer: str | None) -> None:
    """Raise LabRefused unless a fault on a path has two different hosts, and no other fault has a host too many."""
    if fault in PATH_FAULTS:
        if name is None or peer is None or name == peer:
            raise LabRefused(f"{fault} needs the names of two different nodes")
    elif peer is not None:
        raise LabRefused(f"a second node applies to {', '.join(PATH_FAULTS)}, not to {fault}")
    elif fault == LabFault.DNS and name is not None:
        raise LabRefused(f"dns stops CoreDNS on every node: leave out {name}")


def _stop_dns(lab: RunningLab) -> None:
    if not lab.state.profile.has_addons:
        raise LabRefused(f"the profile {lab.state.record.profile} has no DNS: run `stressor lab up --profile stock`")
    entry, active = ActiveFault(LabFault.DNS), load_active_faults(lab.paths.faults_file)
    if entry not in active:
        _save_active_faults(lab.paths.faults_file, (*active, entry))
    coredns.stop_dns(lab.state, lab.paths)


def _break_path(lab: RunningLab, fault: LabFault, name: str, peer_name: str) -> None:
    # A path is the same in either order.
    first, second = sorted((name, peer_name))
    for host in (lab.get_host(first), lab.get_host(second)):
        if not host.is_node:
            raise LabRefused(f"{host.name} has no pods: name two Kubernetes nodes")
    entry, active = ActiveFault(fault, first, peer=second), load_active_faults(lab.paths.faults_file)
    if entry not in active:
        _save_active_faults(lab.paths.faults_file, (*active, entry))
        for node, peer in _list_directions(lab, entry):
            PATH_FAULTS[fault].inject(node, peer)


def _limit_hosts(lab: RunningLab, fault: LabFault, name: str | None, limit: float) -> None:
    path = lab.paths.faults_file
    for host in select_fault_targets(lab, fault, name):
        active = load_active_faults(path)
        others = tuple(entry for entry in active if (entry.fault, entry.host) != (fault, host.name))
        _save_active_faults(path, (*others, ActiveFault(fault, host.name, limit=limit)))
        try:
            HOST_LIMITS[fault].plant(LabNode(lab.state, lab.paths, host), limit)
        except LabRefused:
            # A refusal changes nothing on the host, so any earlier limit still holds.
            _save_active_faults(path, active)
            raise


def _disturb_writes(
    lab: RunningLab, fault: LabFault, name: str | None, time_ms: float | None, limit: float | None
) -> None:
    rule = write_faults.build_rule(fault, select_fault_targets(lab, fault, name), time_ms, limit)
    active = load_active_faults(lab.paths.faults_file)
    others = tuple(entry for entry in active if entry.fault is not fault)
    _save_active_faults(lab.paths.faults_file, (*others, ActiveFault(fault, name or "", limit=limit)))
    if others != active:
        write_faults.remove_webhook(lab.state, lab.paths, fault)
    write_faults.add_webhook(lab.state, lab.paths, fault, rule)


def inject_fault(
    lab: RunningLab,
    fault: LabFault,
    name: str | None,
    delay_ms: float | None,
    *,
    frozen: bool = False,
    crowd_size: crowd.CrowdSize | None = None,
    limit: float | None = None,
    peer: str | None = None,
) -> None:
    """Inject `fault` on the hosts selected by `name`, skipping those that already have it.

    `frozen` suspends a component instead of killing it. A crowd, a write fault or a limit replaces an earlier one.
    Raises LabRefused for bad arguments, or LabError.
    """
    if frozen and fault not in _COMPONENT_FAULTS:
        raise LabRefused(f"--frozen applies to {', '.join(sorted(_COMPONENT_FAULTS))}, not to {fault}")
    check_limit(fault, limit, delay_ms)
    check_host_arguments(fault, name, peer)
    if fault is LabFault.DNS:
        _stop_dns(lab)
        return
    if name is not None and peer is not None:
        _break_path(lab, fault, name, peer)
        return
    if fault in HOST_LIMITS and limit is not None:
        _limit_hosts(lab, fault, name, limit)
        return
    if fault is LabFault.CROWD:
        _crowd_hosts(lab, select_fault_targets(lab, fault, name), crowd_size or crowd.CrowdSize())
        return
    if fault in write_faults.WRITE_FAULTS:
        _disturb_writes(lab, fault, name, delay_ms, limit)
        return
    path = lab.paths.faults_file
    active = load_active_faults(path)
    if fault is LabFault.SPINDLE:
        if delay_ms is None:
            raise LabRefused("spindle needs --ms, the milliseconds that each flush takes")
        others = tuple(entry for entry in active if entry.fault is not fault)
        differs = delay_ms != lab.state.profile.flush_ms
        _save_active_faults(path, (*others, ActiveFault(fault)) if differs else active)
        slow_disk.set_delay_ms(lab.paths.slow_disk_delay_file, delay_ms)
        if not differs:
            _save_active_faults(path, others)
        return
    for host in select_fault_targets(lab, fault, name):
        if any(entry.fault is fault and entry.host == host.name for entry in active):
            continue
        entry = ActiveFault(fault, host.name, _find_processes_to_suspend(lab, fault, host, frozen), frozen)
        active = (*active, entry)
        _save_active_faults(path, active)
        _apply_fault(lab, entry)


def _get_heal_priority(entry: ActiveFault) -> int:
    """Thaw first, because nothing else can be healed on a frozen host."""
    order = (
        *(LabFault.FSFREEZE, LabFault.FREEZE, LabFault.CUT, LabFault.SPINDLE, LabFault.DISKHANG),
        *(LabFault.PARTITION, LabFault.TWIN, LabFault.LOCK, LabFault.LOGPIPE),
    )
    if entry.fault in write_faults.WRITE_FAULTS:
        return len(order) + 1  # Removing a webhook needs the API.
    if entry.fault is LabFault.DNS:
        return len(order) + 2  # New pods need the API, and that it accepts writes.
    return order.index(entry.fault) if entry.fault in order else len(order)


def heal_faults(lab: RunningLab) -> tuple[ActiveFault, ...]:
    """Heal all active faults and return them. Any that fail stay recorded and are raised as LabError at the end."""
    path = lab.paths.faults_file
    active = load_active_faults(path)
    unhealed: list[ActiveFault] = []
    errors: list[str] = []
    for entry in sorted(active, key=_get_heal_priority):
        try:
            _revert_fault(lab, entry)
        except LabError as error:
            unhealed.append(entry)
            errors.append(f"{entry}: {error}")
    _save_active_faults(path, tuple(unhealed))
    if errors:
        raise LabError("not healed: " + "; ".join(errors))
    return active
