"""Recovery of real etcd members from harder faults. It repairs them or waits, and never changes their data."""

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from stressor.lab.paths import resolve_lab_paths
from stressor.safety.etcd.model.diagnosis import MemberState
from stressor.safety.etcd.recover.executor import RecoveryResult
from stressor.safety.etcd.recover.model import NoActionNeeded, RecoveryLevel, StepAction
from tests.safety.etcd.diagnose.test_real_faults import stop_member
from tests.safety.etcd.recover.test_real_etcd import KEY
from tests.support.etcd_cluster import EtcdMember, find_etcd_binary, running_etcds
from tests.support.etcd_loads import transfer_leadership
from tests.support.faulty_disks import stalling_disk
from tests.support.recovery_cluster import RecoveryCluster

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(300)]
PATIENT_S = 45.0
"""Members, hosts and recovery share this machine, and a hung disk must be observed for a while."""


@contextmanager
def start_cluster(folder: Path) -> Iterator[RecoveryCluster]:
    """Start three members with an acknowledged key, as recovery hosts."""
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), folder / "etcds") as etcds:
        etcds.request(etcds.members[0], "/v3/kv/put", KEY | {"value": "eWVz"})
        ward = RecoveryCluster(etcds, folder / "hosts")
        try:
            yield ward
        finally:
            for site in ward.sites.values():
                site.stop_all()


@pytest.fixture
def ward(tmp_path: Path) -> Iterator[RecoveryCluster]:
    with start_cluster(tmp_path) as made:
        yield made


def kill_member(ward: RecoveryCluster, member: EtcdMember) -> None:
    """Kill the member and mark its unit as failed."""
    stop_member(member, signal.SIGKILL)
    (ward.sites[member.name].folder / "unit").write_text("failed\n")


def list_applied_levels(result: RecoveryResult) -> list[tuple[RecoveryLevel, tuple[str, ...]]]:
    assert isinstance(result.decision, NoActionNeeded), result
    return [(item.plan.level, item.plan.hosts) for item in result.plan_results]


def test_dead_peers_are_started_and_the_survivor_is_untouched(ward: RecoveryCluster) -> None:
    data_before, (first, *others) = ward.etcds.fingerprint_data(), ward.etcds.members
    process = first.process
    for member in others:
        kill_member(ward, member)
    assert list_applied_levels(ward.recover()) == [(RecoveryLevel.RESTART_ALL, ("n2", "n3"))]
    assert first.process == process
    assert ward.sites["n1"].read_systemctl_log() == []
    assert ward.etcds.fingerprint_data() == data_before


def test_peers_of_a_starting_member_are_started(ward: RecoveryCluster) -> None:
    data_before, first = ward.etcds.fingerprint_data(), ward.etcds.members[0]
    for member in ward.etcds.members:
        kill_member(ward, member)
    (ward.sites["n1"].folder / "unit").write_text("active\n")
    with ward.etcds.restarted(first):
        assert list_applied_levels(ward.recover()) == [(RecoveryLevel.RESTART_ALL, ("n2", "n3"))]
        assert ward.sites["n1"].read_systemctl_log() == []
        assert ward.etcds.fingerprint_data() == data_before


def test_member_wedged_on_its_log_pipe_recovers_after_draining(ward: RecoveryCluster) -> None:
    etcds, second = ward.etcds, ward.etcds.members[1]
    data_before = etcds.fingerprint_data()
    stop_member(second, signal.SIGKILL)
    with etcds.restarted(second, pipe=True) as full:
        etcds.wait_for_leader()
        # It may be the leader again, and would serve no requests once its log pipe is full.
        transfer_leadership(etcds, Random(0), "n2")
        full()
        etcds.provoke_log_line(second)
        transfer_leadership(etcds, Random(0), "n2")
        assert list_applied_levels(ward.recover()) == [(RecoveryLevel.REVIVE, ("n2",))]
        assert ward.etcds.fingerprint_data() == data_before
        ward.sites["n2"].stop_all()


@contextmanager
def start_on_stalling_disk(folder: Path) -> Iterator[tuple[RecoveryCluster, Callable[[float], None]]]:
    (folder / "etcds").mkdir()
    with stalling_disk(folder / "etcds/n2", size_mib=512) as stall_ms, start_cluster(folder) as ward:
        try:
            yield ward, stall_ms
        finally:
            stall_ms(0.0)


@pytest.mark.evidence
def test_member_with_hung_disk_is_not_killed_and_recovers_with_it(tmp_path: Path) -> None:
    """A restart would stall on the same disk, so the storage is probed first."""
    with start_on_stalling_disk(tmp_path) as (ward, stall_ms):
        data_before, process = ward.etcds.fingerprint_data(), ward.etcds.members[1].process
        ward.thorough_s = PATIENT_S
        with ward.etcds.background_writes(ward.etcds.members[0]):
            stall_ms(200_000.0)
            result = ward.recover()
        assert not isinstance(result.decision, NoActionNeeded)
        assert result.diagnosis.members[1].state is MemberState.WEDGED_DISK, result
        assert {item.action for each in result.plan_results for item in each.step_results} == {StepAction.PROBE}
        stall_ms(0.0)
        ward.etcds.wait_for_leader()
        assert list_applied_levels(ward.recover()) == []
        assert ward.etcds.members[1].process == process
        assert ward.etcds.fingerprint_data() == data_before
