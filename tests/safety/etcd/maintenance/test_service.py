"""Defragmentation of fake hosts, one member at a time, and the conditions that stop it."""

from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from stressor.safety.etcd.maintenance.planner import MaintenanceOperation
from stressor.safety.etcd.maintenance.service import MAX_HEALTH_CHECKS, MaintenanceResult, execute_maintenance
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import FilesystemSpace
from stressor.safety.etcd.recover.model import NoActionNeeded, RecoveryPlan, RecoveryRefusal
from stressor.safety.etcd.recover.step_runner import StepState
from tests.safety.etcd.recover.test_executor import FakeCluster
from tests.support import etcd_clusters

HEALTHY = tuple(etcd_clusters.healthy(host, storage=FilesystemSpace(free_bytes=2**30)) for host in etcd_clusters.HOSTS)
UNHEALTHY = (*HEALTHY[:2], etcd_clusters.stopped("n3"))


class FakeMembers:
    """Fake members that are observed as `observations` in order. The last one repeats."""

    def __init__(self, folder: Path, *observations: Sequence[MemberFacts], **replies: str) -> None:
        by_step = {(host, "defrag"): word for host, word in replies.items()}
        self.cluster, self.observations = FakeCluster(folder, dict(by_step)), list(observations)
        self.begun: list[str] = []

    def observe(self, _thorough: bool) -> Sequence[MemberFacts]:
        return self.observations.pop(0) if len(self.observations) > 1 else self.observations[0]

    def defrag(self, loaded: Callable[[], bool] = lambda: False) -> MaintenanceResult:
        executor = self.cluster.create_executor()
        executor.observe = self.observe
        return execute_maintenance(
            executor, MaintenanceOperation.DEFRAG, lambda plan: self.begun.extend(plan.hosts), loaded
        )

    def list_hosts_that_ran(self, verb: str) -> list[str]:
        return [host for host in etcd_clusters.HOSTS for item in self.cluster.list_actions(host) if item == verb]


def test_all_members_are_defragmented_with_the_leader_last(tmp_path: Path) -> None:
    members = FakeMembers(tmp_path, HEALTHY)
    assert members.defrag().decision == NoActionNeeded("every member is defragmented")
    assert members.begun == ["n2", "n3", "n1"]
    assert len(members.list_hosts_that_ran("read")) == 9


@pytest.mark.parametrize("word", ["failed no answer to the defragmentation", "held by recovery r9"])
def test_unconfirmed_step_stops_the_operation(tmp_path: Path, word: str) -> None:
    members = FakeMembers(tmp_path, HEALTHY, n3=word)
    result = members.defrag()
    assert isinstance(result.decision, RecoveryPlan)
    assert [item.is_complete for item in result.plan_results] == [True, False]
    assert result.plan_results[1].step_results[0].state is not StepState.DONE
    assert members.list_hosts_that_ran("defrag") == ["n2", "n3"]


def test_member_that_becomes_unhealthy_stops_the_operation(tmp_path: Path) -> None:
    members = FakeMembers(tmp_path, HEALTHY, UNHEALTHY)
    result = members.defrag()
    assert isinstance(result.decision, RecoveryRefusal)
    assert result.decision.reasons[0].startswith("n3: wedged")
    assert members.begun == ["n2"]


def test_election_between_members_does_not_stop_the_operation(tmp_path: Path) -> None:
    votes = tuple(etcd_clusters.leaderless(host) for host in etcd_clusters.HOSTS)
    members = FakeMembers(tmp_path, HEALTHY, *[votes] * (MAX_HEALTH_CHECKS - 1), HEALTHY)
    assert isinstance(members.defrag().decision, NoActionNeeded)


def test_run_that_starts_meanwhile_stops_the_operation(tmp_path: Path) -> None:
    members = FakeMembers(tmp_path, HEALTHY)
    result = members.defrag(loaded=lambda: len(members.begun) == 2)
    assert isinstance(result.decision, RecoveryRefusal)
    assert result.decision.code == "load-running"
    assert members.begun == ["n2", "n3"]
