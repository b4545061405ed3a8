"""Recovery of real etcd members from harder faults. It repairs them or waits, and never changes their data."""

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from stressor.core.ladder import Action, NotNeeded, Rung
from stressor.core.member import MemberState
from stressor.engine.recover import Climbed
from stressor.lab.places import places
from tests.disks import stalling_disk
from tests.engine.test_recover_etcd import KEY
from tests.engine.test_states_etcd import end
from tests.engine.ward import Ward
from tests.etcd_loads import hand_over
from tests.etcds import Member, binary, running_etcds

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(300)]
PATIENT_S = 45.0
"""Members, hosts and recovery share this machine, and a hung disk must be observed for a while."""


@contextmanager
def cared_for(folder: Path) -> Iterator[Ward]:
    """Start three members with an acknowledged key, as recovery hosts."""
    with running_etcds(binary(places().cache), folder / "etcds") as etcds:
        etcds.ask(etcds.members[0], "/v3/kv/put", KEY | {"value": "eWVz"})
        ward = Ward(etcds, folder / "hosts")
        try:
            yield ward
        finally:
            for site in ward.sites.values():
                site.end()


@pytest.fixture
def ward(tmp_path: Path) -> Iterator[Ward]:
    with cared_for(tmp_path) as made:
        yield made


def killed(ward: Ward, member: Member) -> None:
    """Kill the member and mark its unit as failed."""
    end(member, signal.SIGKILL)
    (ward.sites[member.name].folder / "unit").write_text("failed\n")


def gone(climbed: Climbed) -> list[tuple[Rung, tuple[str, ...]]]:
    assert isinstance(climbed.decision, NotNeeded), climbed
    return [(one.plan.rung, one.plan.hosts) for one in climbed.performed]


def test_without_a_leader_its_dead_peers_are_started_and_it_is_left_alone(ward: Ward) -> None:
    was, (first, *others) = ward.etcds.data(), ward.etcds.members
    process = first.process
    for member in others:
        killed(ward, member)
    assert gone(ward.recover()) == [(Rung.RESTART_ALL, ("n2", "n3"))]
    assert first.process == process
    assert ward.sites["n1"].systemctl() == []
    assert ward.etcds.data() == was


def test_a_member_that_waits_for_its_peers_gets_them(ward: Ward) -> None:
    was, first = ward.etcds.data(), ward.etcds.members[0]
    for member in ward.etcds.members:
        killed(ward, member)
    (ward.sites["n1"].folder / "unit").write_text("active\n")
    with ward.etcds.started_again(first):
        assert gone(ward.recover()) == [(Rung.RESTART_ALL, ("n2", "n3"))]
        assert ward.sites["n1"].systemctl() == []
        assert ward.etcds.data() == was


def test_a_member_that_is_wedged_by_its_log_goes_on_once_that_is_read(ward: Ward) -> None:
    etcds, second = ward.etcds, ward.etcds.members[1]
    was = etcds.data()
    end(second, signal.SIGKILL)
    with etcds.started_again(second, pipe=True) as full:
        etcds.wait_for_leader()
        # It may be the leader again, and would serve no requests once its log pipe is full.
        hand_over(etcds, Random(0), "n2")
        full()
        etcds.provoke_a_line(second)
        hand_over(etcds, Random(0), "n2")
        assert gone(ward.recover()) == [(Rung.REVIVE, ("n2",))]
        assert ward.etcds.data() == was
        ward.sites["n2"].end()


@contextmanager
def on_a_disk(folder: Path) -> Iterator[tuple[Ward, Callable[[float], None]]]:
    (folder / "etcds").mkdir()
    with stalling_disk(folder / "etcds/n2", size_mib=512) as stall_ms, cared_for(folder) as ward:
        try:
            yield ward, stall_ms
        finally:
            stall_ms(0.0)


@pytest.mark.evidence
def test_a_member_whose_disk_hangs_is_ended_by_nobody_and_heals_with_it(tmp_path: Path) -> None:
    """A restart would stall on the same disk, so the storage is probed first."""
    with on_a_disk(tmp_path) as (ward, stall_ms):
        was, process = ward.etcds.data(), ward.etcds.members[1].process
        ward.thorough_s = PATIENT_S
        with ward.etcds.written_to(ward.etcds.members[0]):
            stall_ms(200_000.0)
            climbed = ward.recover()
        assert not isinstance(climbed.decision, NotNeeded)
        assert climbed.diagnosis.members[1].state is MemberState.WEDGED_DISK, climbed
        assert {one.action for each in climbed.performed for one in each.ended} == {Action.PROBE}
        stall_ms(0.0)
        ward.etcds.wait_for_leader()
        assert gone(ward.recover()) == []
        assert ward.etcds.members[1].process == process
        assert ward.etcds.data() == was
