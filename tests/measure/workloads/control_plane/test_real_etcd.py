"""Write load and key cleanup against a real three-member etcd."""

import queue
import threading
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.simulation.scenarios import make_plan
from stressor.measure.workloads.control_plane import gateway_driver
from stressor.measure.workloads.control_plane.etcdctl_driver import (
    Etcdctl,
    EtcdctlLoadDriver,
    delete_keys,
    locate_etcdctl,
)
from stressor.measure.workloads.control_plane.gateway_driver import GatewayLoadDriver
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from tests.measure.workloads.control_plane.test_etcdctl_driver import STEP
from tests.support.etcd_cluster import EtcdCluster, find_etcd_binary, running_etcds
from tests.support.fake_clock import ManualClock
from tests.support.fake_member_host import EXEC_AFTER_OPTIONS, make_local_runner, write_fake_program
from tests.support.fake_ssh import FakeHost, FakeRemote
from tests.support.recovery_cluster import RecoveryCluster

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]


@pytest.fixture
def etcds(tmp_path: Path) -> Iterator[EtcdCluster]:
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcds") as cluster:
        yield cluster


@pytest.fixture
def machine(etcds: EtcdCluster, tmp_path: Path) -> FakeHost:
    """The host of the first member, with a guard for run r1."""
    (tmp_path / "r1").mkdir()
    (tmp_path / "r1" / "guard.pid").write_text("1 1\n")
    (tmp_path / "etcdctl").symlink_to(etcds.program.with_name("etcdctl"))
    write_fake_program(tmp_path, "systemd-run", EXEC_AFTER_OPTIONS)
    run = make_local_runner(tmp_path)
    return FakeHost(RecoveryCluster.build_host(etcds.members[0]), {("sh",): run, ("env",): run, ("systemd-run",): run})


def find_etcdctl(machine: FakeHost) -> Etcdctl:
    (member,) = EtcdDiagnoser(lambda host, route: connect(host, route=route)).collect_facts([machine.host])
    ctl = locate_etcdctl(FakeRemote(machine), member)
    assert isinstance(ctl, Etcdctl), ctl
    return ctl


@pytest.mark.evidence
def test_check_perf_grows_db_and_leaves_no_keys(etcds: EtcdCluster, machine: FakeHost, tmp_path: Path) -> None:
    ctl, events = find_etcdctl(machine), queue.SimpleQueue[ev.Event]()
    notes: dict[str, Mapping[str, object]] = {}

    def note(step: int, topic: str, data: Mapping[str, object]) -> None:
        notes[topic] = data

    clock = ManualClock(epoch_s=time.time())
    arguments = (make_plan(STEP), clock, events, {"n1": ctl}, (machine.host,))
    driver = EtcdctlLoadDriver(*arguments, lambda host: FakeRemote(machine), note, str(tmp_path))
    assert driver.start(STEP, "n1", threading.Event(), time.time()) is None
    event = events.get(timeout=150.0)
    assert isinstance(event, ev.LoadFinished)
    assert event.result.verdict is Verdict.PASS, event.result
    assert event.result.metrics["etcd_writes_per_s"] > 0
    assert notes["etcd_keys"]["left"] == 0
    assert get_largest_db_size(notes["etcd_db_after"]) > get_largest_db_size(notes["etcd_db_before"])
    everything = {"key": "AQ==", "range_end": "AA=="}
    assert "kvs" not in etcds.request(etcds.members[1], "/v3/kv/range", everything)


def get_largest_db_size(note: Mapping[str, object]) -> int:
    """Return the largest of the three database sizes."""
    members = note["members"]
    assert isinstance(members, list)
    assert len(members) == 3
    return max(int(member["size_bytes"]) for member in members)


def test_cleanup_deletes_only_the_runs_keys(etcds: EtcdCluster, machine: FakeHost) -> None:
    ctl, first = find_etcdctl(machine), etcds.members[0]
    for key in ("L3N0cmVzc29yL3IxL2E=", "L3N0cmVzc29yL3IxL2I=", "L3N0cmVzc29yL3IxMi9h"):
        # /stressor/r1/a, /stressor/r1/b and /stressor/r12/a
        etcds.request(first, "/v3/kv/put", {"key": key, "value": "AAAA"})
    assert delete_keys(FakeRemote(machine), ctl, "/stressor/r1/") == 0
    everything = {"key": "AQ==", "range_end": "AA=="}
    remaining = etcds.request(first, "/v3/kv/range", everything)["kvs"]
    assert isinstance(remaining, list)
    assert [entry["key"] for entry in remaining] == ["L3N0cmVzc29yL3IxMi9h"]


def test_gateway_client_writes_and_deletes_only_its_keys(etcds: EtcdCluster) -> None:
    first, host = etcds.members[0], RecoveryCluster.build_host(etcds.members[0])
    etcds.request(first, "/v3/kv/put", {"key": "L3N0cmVzc29yL3IxMi9h", "value": "AAAA"})
    (member,) = EtcdDiagnoser(lambda host, route: connect(host, route=route)).collect_facts([host])
    located = gateway_driver.locate_gateway(connect(host), member)
    assert isinstance(located, gateway_driver.EtcdGateway), located
    step, events = replace(STEP, params={"client": "gateway"}), queue.SimpleQueue[ev.Event]()
    notes, clock = dict[str, Mapping[str, object]](), ManualClock()
    arguments = (make_plan(step), clock, events, {"n1": located}, connect)
    driver = GatewayLoadDriver(*arguments, lambda _, topic, data: notes.update({topic: data}))
    assert driver.start(step, "n1", threading.Event(), clock.unix_s()) is None
    driver.grant(fx.GrantRequests(step.index, 12, 1.0, last=True))
    event = events.get(timeout=60.0)
    assert isinstance(event, ev.LoadFinished)
    assert event.result.metrics["etcd_write_count"] == 12
    assert not [entry for entry in event.result.problems if "keys" in entry or "failed after" in entry]
    assert notes["etcd_keys"]["left"] == 0
    assert notes["etcd_db_after"]["members"]
    remaining = etcds.request(first, "/v3/kv/range", {"key": "AQ==", "range_end": "AA=="})["kvs"]
    assert isinstance(remaining, list)
    assert [entry["key"] for entry in remaining] == ["L3N0cmVzc29yL3IxMi9h"]


def test_key_count_is_unknown_without_client_certificate(machine: FakeHost) -> None:
    ctl = find_etcdctl(machine)
    other = replace(ctl, argv=ctl.argv[:2])
    assert delete_keys(FakeRemote(machine), other, "/stressor/r1/") is None
