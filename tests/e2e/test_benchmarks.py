"""Crossover benchmarks are load: real guards, scopes and kills on the lab's hosts."""

import queue
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import StopReason
from stressor.engine.controller import events as ev
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.cluster.connect import open_cluster
from stressor.safety.etcd.diagnose.collector import connect_host, create_diagnoser
from stressor.safety.guard.cleanup import clean_up_host
from stressor.safety.guard.pool import GuardPool
from stressor.safety.guard.script import build_guard_command
from stressor.track.psi.crossover.runner import GuardedBenchmarks
from stressor.track.psi.reboot.session import (
    JournaledSession,
    MaintenanceHalted,
    MaintenancePermit,
    SshHostOperations,
    get_stdout,
)
from tests.e2e.harness import LabHarness, wait_for
from tests.safety.guard.trees import new_run_id
from tests.support.fake_kube import FakeKube
from tests.track.psi.reboot.test_integration import open_session

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture
def guarded(bed: LabHarness, tmp_path: Path) -> Iterator[GuardedBenchmarks]:
    """On node1 and node2."""
    hosts, killer, run = bed.inventory.hosts[:2], create_ssh_killer(), new_run_id()
    kube = open_cluster(bed.inventory)
    host_ops = SshHostOperations(hosts, connect_host, kube, create_diagnoser(False).diagnose, "")
    with open_session(tmp_path) as session:
        transports = (connect_with_fallback, killer.verify_abort_route, build_guard_command())
        guard_pool = GuardPool(run, session.clock, queue.SimpleQueue(), *transports)
        yield GuardedBenchmarks(guard_pool, killer, host_ops, session, hosts, ())
    for host in hosts:
        with closing(connect_with_fallback(host)) as remote:
            clean_up_host(remote, host, run)


def find_sleep_pids(bed: LabHarness, host: Host) -> str:
    """Return the pids of these tests' load, found without its markers."""
    return bed.ssh(host.name, "pgrep", "-fx", "sleep 53")


@pytest.mark.ci
def test_i5_benchmark_leftovers_are_killed_and_guards_can_rearm(bed: LabHarness, guarded: GuardedBenchmarks) -> None:
    host, leaves = guarded.hosts[0], ("sh", "-c", "setsid sleep 53 >/dev/null 2>&1 & echo 7")
    again = replace(guarded, guard_pool=replace(guarded.guard_pool, events=queue.SimpleQueue()))
    for runner in (guarded, again):
        assert [get_stdout(outcomes[host]) for outcomes in runner.run([host], [leaves] * 2)] == ["7\n"] * 2
        assert find_sleep_pids(bed, host) == ""


@pytest.mark.parametrize(("by", "code"), [("signal", 130), ("another machine", 99)])
@pytest.mark.ci
def test_i3_a_stop_kills_a_benchmark_and_no_next_one_begins(
    bed: LabHarness, guarded: GuardedBenchmarks, by: str, code: int
) -> None:
    (host, other), run = guarded.hosts, guarded.guard_pool.run
    assert isinstance(guarded.session, JournaledSession)
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(guarded.run, [host], [("sleep", "53")] * 2)
        wait_for(lambda: find_sleep_pids(bed, host) or None, 40.0, str)
        if by == "signal":
            guarded.session.stops.put(ev.StopRequested(0.0, StopReason.OPERATOR, "SIGINT"))
        else:
            create_ssh_killer().kill(other, run, "abort", 0.0)
        with pytest.raises(MaintenanceHalted) as halted:
            running.result(40.0)
    assert (halted.value.exit_code, find_sleep_pids(bed, host)) == (code, "")


def test_i1_no_benchmark_runs_if_one_guard_is_missing(bed: LabHarness, guarded: GuardedBenchmarks) -> None:
    (host, other), trace = guarded.hosts, f"/tmp/{guarded.guard_pool.run}"
    closed = replace(other, routes=(replace(other.routes[0], port=1),))
    with pytest.raises(MaintenanceHalted, match=f"no guard on {other.name}"):
        replace(guarded, hosts=(host, closed)).run([host], [("touch", trace)])
    assert bed.ssh(host.name, "ls", trace) == ""


@pytest.mark.parametrize("named", [True, False])
def test_an_abort_from_another_machine_is_noticed_without_a_guard(guarded: GuardedBenchmarks, named: bool) -> None:
    (control_plane, host), run, host_ops = guarded.hosts, guarded.guard_pool.run, guarded.host_ops
    aborted = run if named else "all"
    permit = MaintenancePermit(run, "me", FakeKube(), host_ops, (control_plane,), print)
    try:
        create_ssh_killer().kill(control_plane, aborted, "earlier", 0.0)
        permit.acquire([host])
        assert permit.check_permit([host]) == []
        permit.release()
        with pytest.raises(MaintenanceHalted, match="lock was removed or taken"):
            permit.check_permit([host])
        create_ssh_killer().kill(control_plane, aborted, "abort", 0.0)
        with pytest.raises(MaintenanceHalted, match=f"abort was run on {control_plane.name}"):
            permit.check_permit([host])
    finally:
        permit.release()
        with closing(connect_with_fallback(control_plane)) as remote:
            clean_up_host(remote, control_plane, aborted)


def test_real_node_is_identified_by_its_boot_id(guarded: GuardedBenchmarks) -> None:
    host = guarded.hosts[1]
    boot = guarded.host_ops.read_boot_state(host)
    assert not isinstance(boot, str), boot
    assert (boot.container, boot.kubelet, boot.etcd_count, boot.root) == (True, True, 1, True)
    node = guarded.host_ops.snapshot_cluster().find_node(boot)
    assert node is not None
    assert (node.name, node.control_plane) == (host.name, True)
