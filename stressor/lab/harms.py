"""Host-level faults. Each revert is idempotent and tolerates an interrupted injection."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from types import MappingProxyType

from stressor.lab import cgroups, network, papers, spindle
from stressor.lab import host as hosting
from stressor.lab.components import Component, LabNode
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.shell import run_checked, run_unchecked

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
    return hosting.run_in_host(node.state, node.host, argv)


def _set_host_frozen(node: LabNode, frozen: bool) -> None:
    tree = cgroups.find_freezer(hosting.list_host_cgroups(node.state, node.host))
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
    spindle.set_flushes_held(node.paths.slow_disk_delay_file, node.host.name, True)
    if node.host.is_control_plane:
        write = (*node.state.layout.etcdctl, "--command-timeout=2s", "del", "stressor-lab-nothing")
        run_unchecked([*hosting.build_enter_prefix(node.state, node.host), *write], timeout_s=30)


def _set_partitioned(node: LabNode, cut: bool) -> None:
    """Add or remove blackhole routes to the other nodes. The operator can still connect."""
    for other in node.state.record.hosts:
        if other.is_node and other != node.host:
            action = "replace" if cut else "delete"
            route = ["ip", "route", action, "blackhole", f"{other.address}/32"]
            enter = hosting.build_enter_prefix(node.state, node.host)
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
    enter = hosting.build_enter_prefix(node.state, node.host)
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
    until_s = time.monotonic() + _RESTART_LIMIT_S
    while not node.find_processes(Component.ETCD):
        if time.monotonic() > until_s:
            raise LabError(f"{node.host.name} did not restart etcd within {_RESTART_LIMIT_S:g} s")
        time.sleep(0.2)


HOST_FAULTS: Mapping[str, HostFault] = MappingProxyType(
    {
        "freeze": HostFault(lambda node: _set_host_frozen(node, True), lambda node: _set_host_frozen(node, False)),
        "cut": HostFault(
            lambda node: network.set_link_state(node.host, False), lambda node: network.set_link_state(node.host, True)
        ),
        "partition": HostFault(lambda node: _set_partitioned(node, True), lambda node: _set_partitioned(node, False)),
        "fsfreeze": HostFault(_freeze_filesystem, _thaw_filesystem),
        "diskhang": HostFault(
            _hang_disk, lambda node: spindle.set_flushes_held(node.paths.slow_disk_delay_file, node.host.name, False)
        ),
        "logpipe": HostFault(_block_log_pipe, _unblock_log_pipe),
        "nospace": HostFault(_raise_nospace_alarm, _disarm_alarms),
        "certificate": HostFault(papers.expire_certificate, papers.restore_certificate),
        "twin": HostFault(_start_second_etcd, lambda node: _kill_helper_unit(node, _TWIN_UNIT)),
        "lock": HostFault(_restart_with_locked_db, lambda node: _kill_helper_unit(node, _LOCK_HOLDER_UNIT)),
    }
)
