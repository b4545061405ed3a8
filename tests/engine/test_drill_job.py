"""The Job drill arms first, kills through the guard, verifies and cleans up."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from stressor.engine.drill_job import ENDING, KILLED, JobBounds, JobDrill
from stressor.engine.drill_trial import Backstop, Evidence, Rehearsal
from stressor.kube.base import Kube
from stressor.model import Host, Route
from stressor.testing.kube import FakeKube, Fault
from stressor.workloads.job import build_job_name
from tests.engine.drill_site import HOST, FakeDrillHost, SequentialPool
from tests.tolerations import list_posted_tolerations

QUICK = JobBounds(arm_s=0.2, pod_s=0.2, proof_s=0.3)
RUN = "d0j"


@dataclass(slots=True)
class Cluster:
    """A node whose pods run on the drill's host. `exit_code` is the entry point's at its timeout, or None if it never
    exits. With `starts` False no pod runs."""

    site: FakeDrillHost
    kube: FakeKube
    exit_code: int | None = 124
    starts: bool = True
    paused: Callable[[], object] = int
    lives: list[str] = field(default_factory=list)

    def pause(self, span_s: float) -> None:
        """Time passes; pods start and end."""
        self.site.clock.advance(span_s)
        self.paused()
        if self.starts and not self.lives:
            self.lives.append(RUN)
            self.site.sleeps[RUN] = [len(self.site.dies_at_s)]
            self.site.dies_at_s.append(self.site.clock.at_s + 75.0)
        if self.exit_code is not None and self.site.clock.at_s > QUICK.entry_s:
            ending = build_job_name(RUN, ENDING, "node-1")
            self.kube.api.finish(ending, exit_code=self.exit_code)

    def drill(self, **changes: object) -> JobDrill:
        drill = JobDrill(
            "d0",
            self.kube,
            "image:1",
            {"n1": "node-1"},
            None,
            self.site.connect,
            self.site.killer,
            self.site.clock,
            "me@here:1",
            SequentialPool(),
            QUICK,
            self.pause,
        )
        return replace(drill, **changes)  # type: ignore[arg-type]

    def found(self, **changes: object) -> dict[Backstop, Rehearsal]:
        return {one.what: one for one in self.drill(**changes).run((HOST,))}


@pytest.fixture
def cluster() -> Cluster:
    kube = FakeKube()
    kube.api.add_node("node-1")
    return Cluster(FakeDrillHost(), kube)


def nothing_left(kube: Kube) -> bool:
    return kube.list_leftovers(RUN, deadline_s=1.0) == ()


def test_jobs_tolerate_the_taints_of_their_node(cluster):
    taint = {"key": "dedicated", "value": "db", "effect": "NoSchedule"}
    cluster.kube.api.objects["/api/v1/nodes/node-1"]["spec"] = {"taints": [taint]}
    cluster.found()
    assert list_posted_tolerations(cluster.kube) == [[{**taint, "operator": "Equal"}]] * 2


def test_a_jobs_pod_is_killed_by_the_guard_and_the_other_one_ends_itself(cluster: Cluster) -> None:
    found = cluster.found()
    for what in (Backstop.JOB, Backstop.ENTRY):
        assert (found[what].evidence, found[what].detail) == (Evidence.PROVEN, ""), found
        assert found[what].took_s is not None
    assert nothing_left(cluster.kube)
    assert cluster.kube.read_lease(deadline_s=1.0) is None
    assert cluster.site.cleaned_runs == [RUN]
    assert cluster.site.orders.index("arm") < cluster.site.orders.index("kill")
    assert cluster.site.orders[-1] == "quit"


def test_i2_the_jobs_have_a_namespace_and_deadlines_of_their_own(cluster: Cluster) -> None:
    cluster.found()
    made = [r for r in cluster.kube.api.requests if r.method == "POST" and "/jobs" in r.path]
    assert {r.path.split("/")[5] for r in made} == {f"stressor-{RUN}"}
    bodies: list[Any] = [r.body for r in made]
    names = {body["metadata"]["name"] for body in bodies}
    assert names == {build_job_name(RUN, step, "node-1") for step in (KILLED, ENDING)}
    for body in bodies:
        assert body["spec"]["activeDeadlineSeconds"] == 75
        assert body["spec"]["template"]["spec"]["activeDeadlineSeconds"] == 75


def test_i1_without_a_guard_no_job_is_made(cluster: Cluster) -> None:
    cluster.site.refusal = "tombstone"
    found = cluster.found()
    assert {one.evidence for one in found.values()} == {Evidence.UNKNOWN}
    assert "tombstone" in found[Backstop.JOB].detail
    assert not any("/jobs" in r.path for r in cluster.kube.api.requests if r.method == "POST")


@pytest.mark.parametrize("status", [0, 403, 500])
def test_i4_an_api_that_gives_no_answer_or_says_no_leaves_it_unknown(cluster: Cluster, status: int) -> None:
    cluster.kube.api.fail(Fault("POST", "/jobs", status, times=9))
    found = cluster.found()
    assert {one.evidence for one in found.values()} == {Evidence.UNKNOWN}
    assert all(one.detail.startswith("not tested: API: ") for one in found.values())
    assert cluster.site.orders[-1] == "quit"


def test_another_cluster_than_the_inventorys_gets_no_job(cluster: Cluster) -> None:
    found = cluster.found(cluster_uid="the-right-one")
    assert "the inventory pins the-right-one" in found[Backstop.JOB].detail
    assert cluster.site.orders == []


def test_a_cluster_that_a_run_holds_gets_no_job(cluster: Cluster) -> None:
    cluster.kube.acquire_lease(holder="ann", run="r1", abort_command="x", expires_s=60, deadline_s=1.0)
    found = cluster.found()
    assert {one.evidence for one in found.values()} == {Evidence.UNKNOWN}
    assert cluster.site.orders == []


def test_i4_a_pod_that_never_runs_rehearses_nothing(cluster: Cluster) -> None:
    cluster.starts = False
    found = cluster.found()
    assert found[Backstop.JOB].evidence is Evidence.UNKNOWN
    assert "the guard saw no pod" in found[Backstop.JOB].detail
    assert nothing_left(cluster.kube)


def test_drill_names_why_its_pod_cannot_start(cluster: Cluster) -> None:
    def fail_pulls() -> None:
        state = {"waiting": {"reason": "ErrImagePull", "message": "not found"}}
        for pod in (thing for thing in cluster.kube.api.objects.values() if thing["kind"] == "Pod"):
            pod["status"]["containerStatuses"][0]["state"] = state

    cluster.starts, cluster.paused = False, fail_pulls
    assert "ErrImagePull: not found. To fix: " in cluster.found()[Backstop.JOB].detail


@pytest.mark.parametrize(
    ("exit_code", "evidence", "text"),
    [
        (None, Evidence.FAILED, "still running after its timeout"),
        (78, Evidence.UNKNOWN, "exited with 78"),
        (137, Evidence.UNKNOWN, "exited with 137"),
    ],
)
def test_only_its_own_time_out_proves_an_entry_point(
    cluster: Cluster, exit_code: int | None, evidence: Evidence, text: str
) -> None:
    cluster.exit_code = exit_code
    found = cluster.found()[Backstop.ENTRY]
    assert found.evidence is evidence
    assert text in found.detail


def test_a_kill_that_proves_nothing_is_a_failure(cluster: Cluster) -> None:
    cluster.site.broken = frozenset({"guard"})
    found = cluster.found()[Backstop.JOB]
    assert (found.evidence, found.detail) == (Evidence.FAILED, "no proof arrived")
    assert not cluster.site.count_alive(RUN), "what a guard did not kill is killed at the end"


def test_a_namespace_that_stays_is_a_failure_whatever_was_proven(cluster: Cluster) -> None:
    cluster.kube.api.keep("Namespace")
    found = cluster.found(bounds=replace(QUICK, delete_s=0.2))
    assert found[Backstop.JOB].evidence is Evidence.FAILED
    assert "its namespace was not removed" in found[Backstop.JOB].detail


def test_a_host_that_is_no_node_is_said_to_be_none(cluster: Cluster) -> None:
    other = Host("n2", (Route("10.0.0.2"),))
    found = tuple(cluster.drill().run((other,)))
    assert [one.evidence for one in found] == [Evidence.UNKNOWN] * 2
    assert "not a node" in found[0].detail


def test_an_interruption_kills_first_and_removes_what_the_api_has(cluster: Cluster) -> None:
    def interrupt() -> None:
        raise KeyboardInterrupt

    cluster.paused = interrupt
    with pytest.raises(KeyboardInterrupt):
        cluster.found()
    assert cluster.site.orders[-2:] == ["kill", "quit"]
    assert nothing_left(cluster.kube)
    assert cluster.kube.read_lease(deadline_s=1.0) is None
