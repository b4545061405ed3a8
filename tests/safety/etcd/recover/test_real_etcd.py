"""Recovery of three real etcd members on loopback. Diagnosis and kills are real; systemctl is a fake."""

import base64
import contextlib
import signal
import urllib.error
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from stressor.lab.paths import resolve_lab_paths
from stressor.safety.etcd.model.readings import USER_HZ
from stressor.safety.etcd.recover.model import NoActionNeeded, RecoveryLevel
from stressor.safety.etcd.recover.verification import find_recovery_problems
from tests.support.etcd_cluster import EtcdCluster, find_etcd_binary, running_etcds
from tests.support.recovery_cluster import RecoveryCluster
from tests.support.recovery_host import read_process_info

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]

KEY = {"key": "a2VwdA=="}


@pytest.fixture
def options() -> tuple[str, ...]:
    return ()


@pytest.fixture
def etcds(tmp_path: Path, options: tuple[str, ...]) -> Iterator[EtcdCluster]:
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcds", *options) as cluster:
        cluster.request(cluster.members[0], "/v3/kv/put", KEY | {"value": "eWVz"})
        yield cluster


def read_acknowledged_key(etcds: EtcdCluster) -> list[object]:
    """Return the acknowledged key from each member."""
    responses = [etcds.request(item, "/v3/kv/range", KEY | {"serializable": True}) for item in etcds.members]
    return [item["kvs"] for item in responses]


Break = Callable[[EtcdCluster], None]


@pytest.mark.parametrize("without_reviving", [False, True])
def test_two_stopped_members_of_three_are_recovered(ward: RecoveryCluster, without_reviving: bool) -> None:
    """SIGCONT is enough. If that level was already attempted, the members are killed and restarted together."""
    etcds = ward.etcds
    before = [(item.data.stat().st_ino, item.process) for item in etcds.members]
    key_before = read_acknowledged_key(etcds)
    for item in etcds.members[:2]:
        item.signal(signal.SIGSTOP)
    tried = frozenset({(RecoveryLevel.REVIVE, name) for name in ("n1", "n2")})
    result = ward.recover(tried if without_reviving else frozenset())
    assert isinstance(result.decision, NoActionNeeded), result.decision
    level = RecoveryLevel.RESTART_ALL if without_reviving else RecoveryLevel.REVIVE
    assert [(item.plan.level, item.is_complete) for item in result.plan_results] == [(level, True)]
    assert read_acknowledged_key(etcds) == key_before
    assert [item.data.stat().st_ino for item in etcds.members] == [inode for inode, _ in before]
    after = ward.observe(True)
    assert find_recovery_problems(ward.observations[0], after) == ()
    assert {len(facts.hashes) for facts in after} == {1}
    assert len({facts.hashes for facts in after}) == 1


@pytest.mark.parametrize("options", [("--quota-backend-bytes=16777216",)])
@pytest.mark.parametrize("tool", ["curl", "openssl"])
def test_full_quota_is_repaired(ward: RecoveryCluster, tool: str) -> None:
    """Old revisions fill the quota. The db is compacted and defragmented, and the alarms are cleared."""
    etcds, value = ward.etcds, base64.b64encode(b"x" * 1_000_000).decode()
    with contextlib.suppress(urllib.error.HTTPError):
        for _ in range(40):
            etcds.request(etcds.members[0], "/v3/kv/put", {"key": "ZnVsbA==", "value": value})
    for site in ward.sites.values():
        if tool == "openssl":
            site.hide_program("curl")
    result = ward.recover(yes=True)
    failed = [item for each in result.plan_results for item in each.step_results if item.state != "done"]
    assert failed == []
    assert [(item.plan.level, item.is_complete) for item in result.plan_results] == [(RecoveryLevel.REPAIR, True)]
    assert isinstance(result.decision, NoActionNeeded), result.decision
    etcds.request(etcds.members[0], "/v3/kv/put", KEY | {"value": "eWVz"})


def test_a_dead_member_is_started_while_the_others_carry_on(ward: RecoveryCluster) -> None:
    ward.etcds.members[1].signal(signal.SIGKILL)
    (ward.sites["n2"].folder / "unit").write_text("failed\n")
    result = ward.recover()
    assert isinstance(result.decision, NoActionNeeded), result.decision
    assert [(item.plan.level, item.plan.hosts) for item in result.plan_results] == [
        (RecoveryLevel.RESTART_ONE, ("n2",))
    ]


@pytest.mark.ci
def test_three_dead_members_are_started_at_the_same_time(ward: RecoveryCluster) -> None:
    """A rolling start would block: etcd is ready only with a second member."""
    key_before = read_acknowledged_key(ward.etcds)
    for member in ward.etcds.members:
        member.signal(signal.SIGKILL)
        (ward.sites[member.name].folder / "unit").write_text("failed\n")
    result = ward.recover()
    assert isinstance(result.decision, NoActionNeeded), result.decision
    assert [(item.plan.level, item.is_complete) for item in result.plan_results] == [(RecoveryLevel.RESTART_ALL, True)]
    assert read_acknowledged_key(ward.etcds) == key_before
    pids = [int((site.folder / "etcd.pid").read_text()) for site in ward.sites.values()]
    began = [read_process_info(pid).start_ticks for pid in pids]
    assert max(began) - min(began) < 2 * USER_HZ


def test_a_full_log_pipe_is_drained_and_its_bytes_are_kept(ward: RecoveryCluster) -> None:
    etcds, member = ward.etcds, ward.etcds.members[1]
    member.signal(signal.SIGKILL)
    with etcds.restarted(member, pipe=True) as full:
        etcds.wait_for_leader()
        full()
        etcds.provoke_log_line(member)
        result = ward.recover()
        assert isinstance(result.decision, NoActionNeeded), result.decision
        assert [(item.plan.level, item.plan.hosts) for item in result.plan_results] == [(RecoveryLevel.REVIVE, ("n2",))]
        (log,) = (ward.sites["n2"].folder / "run/stressor/recover").glob("etcd-*.log")
        assert log.stat().st_size >= 65536
        ward.sites["n2"].stop_all()
