"""Write load and key cleanup against a real three-member etcd."""

import queue
import threading
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.engine import gateway
from stressor.engine.diagnose import Diagnoser
from stressor.engine.etcdctl import Etcdctl, emptied, locate
from stressor.engine.gateway_load import GatewayLoads
from stressor.engine.host_load import HostLoads
from stressor.lab.places import places
from stressor.model import Verdict
from stressor.remote.connect import connect
from stressor.testing.clock import ManualClock
from stressor.testing.remote import FakeHost, FakeRemote
from stressor.testing.story import a_plan
from tests.engine.member_host import OTHER_WORDS, locally, program
from tests.engine.test_host_load import STEP
from tests.engine.ward import Ward
from tests.etcds import Etcds, binary, running_etcds

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]


@pytest.fixture
def etcds(tmp_path: Path) -> Iterator[Etcds]:
    with running_etcds(binary(places().cache), tmp_path / "etcds") as whole:
        yield whole


@pytest.fixture
def machine(etcds: Etcds, tmp_path: Path) -> FakeHost:
    """The host of the first member, with a guard for run r1."""
    (tmp_path / "r1").mkdir()
    (tmp_path / "r1" / "guard.pid").write_text("1 1\n")
    (tmp_path / "etcdctl").symlink_to(etcds.program.with_name("etcdctl"))
    program(tmp_path, "systemd-run", OTHER_WORDS)
    run = locally(tmp_path)
    return FakeHost(Ward.host(etcds.members[0]), {("sh",): run, ("env",): run, ("systemd-run",): run})


def located(machine: FakeHost) -> Etcdctl:
    (own,) = Diagnoser(lambda host, route: connect(host, route=route)).ask([machine.host])
    found = locate(FakeRemote(machine), own)
    assert isinstance(found, Etcdctl), found
    return found


@pytest.mark.evidence
def test_etcd_is_written_to_for_a_minute_and_nothing_but_room_is_gone(
    etcds: Etcds, machine: FakeHost, tmp_path: Path
) -> None:
    ctl, events = located(machine), queue.SimpleQueue[ev.Event]()
    notes: dict[str, Mapping[str, object]] = {}

    def note(step: int, topic: str, data: Mapping[str, object]) -> None:
        notes[topic] = data

    clock = ManualClock(epoch_s=time.time())
    known = (a_plan(STEP), clock, events, {"n1": ctl}, (machine.host,))
    loads = HostLoads(*known, lambda host: FakeRemote(machine), note, str(tmp_path))
    assert loads.start(STEP, "n1", threading.Event(), time.time()) is None
    event = events.get(timeout=150.0)
    assert isinstance(event, ev.LoadFinished)
    assert event.result.verdict is Verdict.PASS, event.result
    assert event.result.metrics["etcd_writes_per_s"] > 0
    assert notes["etcd_keys"]["left"] == 0
    assert size(notes["etcd_db_after"]) > size(notes["etcd_db_before"])
    everything = {"key": "AQ==", "range_end": "AA=="}
    assert "kvs" not in etcds.ask(etcds.members[1], "/v3/kv/range", everything)


def size(note: Mapping[str, object]) -> int:
    """Return the largest of the three database sizes."""
    members = note["members"]
    assert isinstance(members, list)
    assert len(members) == 3
    return max(int(one["size_bytes"]) for one in members)


def test_keys_that_a_kill_has_left_are_removed_and_others_are_not(etcds: Etcds, machine: FakeHost) -> None:
    ctl, first = located(machine), etcds.members[0]
    for key in ("L3N0cmVzc29yL3IxL2E=", "L3N0cmVzc29yL3IxL2I=", "L3N0cmVzc29yL3IxMi9h"):
        # /stressor/r1/a, /stressor/r1/b and /stressor/r12/a
        etcds.ask(first, "/v3/kv/put", {"key": key, "value": "AAAA"})
    assert emptied(FakeRemote(machine), ctl, "/stressor/r1/") == 0
    everything = {"key": "AQ==", "range_end": "AA=="}
    left = etcds.ask(first, "/v3/kv/range", everything)["kvs"]
    assert isinstance(left, list)
    assert [one["key"] for one in left] == ["L3N0cmVzc29yL3IxMi9h"]


def test_the_own_client_writes_through_the_gateway_and_takes_only_its_keys_away(
    etcds: Etcds,
) -> None:
    first, host = etcds.members[0], Ward.host(etcds.members[0])
    etcds.ask(first, "/v3/kv/put", {"key": "L3N0cmVzc29yL3IxMi9h", "value": "AAAA"})
    (own,) = Diagnoser(lambda host, route: connect(host, route=route)).ask([host])
    found = gateway.locate(connect(host), own)
    assert isinstance(found, gateway.Gateway), found
    step, events = replace(STEP, params={"client": "gateway"}), queue.SimpleQueue[ev.Event]()
    notes, clock = dict[str, Mapping[str, object]](), ManualClock()
    known = (a_plan(step), clock, events, {"n1": found}, connect)
    loads = GatewayLoads(*known, lambda _, topic, data: notes.update({topic: data}))
    assert loads.start(step, "n1", threading.Event(), clock.unix_s()) is None
    loads.grant(fx.GrantRequests(step.index, 12, 1.0, last=True))
    event = events.get(timeout=60.0)
    assert isinstance(event, ev.LoadFinished)
    assert event.result.metrics["etcd_write_count"] == 12
    assert not [one for one in event.result.problems if "keys" in one or "failed after" in one]
    assert notes["etcd_keys"]["left"] == 0
    assert notes["etcd_db_after"]["members"]
    left = etcds.ask(first, "/v3/kv/range", {"key": "AQ==", "range_end": "AA=="})["kvs"]
    assert isinstance(left, list)
    assert [one["key"] for one in left] == ["L3N0cmVzc29yL3IxMi9h"]


def test_another_certificate_is_no_way_in(machine: FakeHost) -> None:
    ctl = located(machine)
    other = replace(ctl, words=ctl.words[:2])
    assert emptied(FakeRemote(machine), other, "/stressor/r1/") is None
