"""Crossover benchmarks are load: real guards, scopes and kills on the lab's hosts."""

import queue
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.cli.clusters import open_cluster
from stressor.cli.wiring_etcd import connect_host, create_diagnoser
from stressor.cli.wiring_ssh import create_ssh_killer
from stressor.core import events as ev
from stressor.engine.fleet import GuardPool
from stressor.engine.maintenance.course import Halted, RealCourse
from stressor.engine.maintenance.guarded import Guarded
from stressor.engine.maintenance.mandate import Mandate
from stressor.engine.maintenance.site import RealSite, output
from stressor.engine.tidy import clean_up_host
from stressor.guard.script import build_guard_command
from stressor.model import Host, StopReason
from stressor.remote.connect import connect_with_fallback
from stressor.testing.kube import FakeKube
from tests.guard.trees import new_run_id
from tests.lab.bed import LabHarness, wait_for
from tests.maintenance.test_seams import a_course

pytestmark = [pytest.mark.lab, pytest.mark.timeout(180)]


@pytest.fixture
def guarded(bed: LabHarness, tmp_path: Path) -> Iterator[Guarded]:
    """On node1 and node2."""
    hosts, killer, run = bed.inventory.hosts[:2], create_ssh_killer(), new_run_id()
    kube = open_cluster(bed.inventory)
    site = RealSite(hosts, connect_host, kube, create_diagnoser(False).diagnose, "")
    with a_course(tmp_path) as course:
        ways = (connect_with_fallback, killer.verify_abort_route, build_guard_command())
        fleet = GuardPool(run, course.clock, queue.SimpleQueue(), *ways)
        yield Guarded(fleet, killer, site, course, hosts, ())
    for host in hosts:
        with closing(connect_with_fallback(host)) as remote:
            clean_up_host(remote, host, run)


def sleeps(bed: LabHarness, host: Host) -> str:
    """Return the pids of these tests' load, found without its markers."""
    return bed.ssh(host.name, "pgrep", "-fx", "sleep 53")


@pytest.mark.ci
def test_i5_what_a_benchmark_leaves_is_killed_and_it_can_be_armed_again(bed: LabHarness, guarded: Guarded) -> None:
    host, leaves = guarded.hosts[0], ("sh", "-c", "setsid sleep 53 >/dev/null 2>&1 & echo 7")
    again = replace(guarded, fleet=replace(guarded.fleet, events=queue.SimpleQueue()))
    for one in (guarded, again):
        assert [output(ended[host]) for ended in one.run([host], [leaves] * 2)] == ["7\n"] * 2
        assert sleeps(bed, host) == ""


@pytest.mark.parametrize(("by", "code"), [("signal", 130), ("another machine", 99)])
@pytest.mark.ci
def test_i3_a_stop_kills_a_benchmark_and_no_next_one_begins(
    bed: LabHarness, guarded: Guarded, by: str, code: int
) -> None:
    (host, other), run = guarded.hosts, guarded.fleet.run
    assert isinstance(guarded.course, RealCourse)
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(guarded.run, [host], [("sleep", "53")] * 2)
        wait_for(lambda: sleeps(bed, host) or None, 40.0, str)
        if by == "signal":
            guarded.course.stops.put(ev.StopRequested(0.0, StopReason.OPERATOR, "SIGINT"))
        else:
            create_ssh_killer().kill(other, run, "abort", 0.0)
        with pytest.raises(Halted) as halted:
            running.result(40.0)
    assert (halted.value.exit_code, sleeps(bed, host)) == (code, "")


def test_i1_no_benchmark_where_one_guard_is_missing(bed: LabHarness, guarded: Guarded) -> None:
    (host, other), trace = guarded.hosts, f"/tmp/{guarded.fleet.run}"
    closed = replace(other, routes=(replace(other.routes[0], port=1),))
    with pytest.raises(Halted, match=f"no guard on {other.name}"):
        replace(guarded, hosts=(host, closed)).run([host], [("touch", trace)])
    assert bed.ssh(host.name, "ls", trace) == ""


@pytest.mark.parametrize("named", [True, False])
def test_an_abort_from_another_machine_is_noticed_without_a_guard(guarded: Guarded, named: bool) -> None:
    (plane, host), run, site = guarded.hosts, guarded.fleet.run, guarded.site
    aborted = run if named else "all"
    mandate = Mandate(run, "me", FakeKube(), site, (plane,), print)
    try:
        create_ssh_killer().kill(plane, aborted, "earlier", 0.0)
        mandate.take([host])
        assert mandate.doubts([host]) == []
        mandate.release()
        with pytest.raises(Halted, match="lock was removed or taken"):
            mandate.doubts([host])
        create_ssh_killer().kill(plane, aborted, "abort", 0.0)
        with pytest.raises(Halted, match=f"abort was run on {plane.name}"):
            mandate.doubts([host])
    finally:
        mandate.release()
        with closing(connect_with_fallback(plane)) as remote:
            clean_up_host(remote, plane, aborted)


def test_a_real_node_is_known_by_its_boot(guarded: Guarded) -> None:
    host = guarded.hosts[1]
    boot = guarded.site.boot(host)
    assert not isinstance(boot, str), boot
    assert (boot.container, boot.kubelet, boot.etcds, boot.root) == (True, True, 1, True)
    node = guarded.site.cluster().node_of(boot)
    assert node is not None
    assert (node.name, node.control_plane) == (host.name, True)
