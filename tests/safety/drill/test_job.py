"""The Job drill arms first, kills through the guard, verifies and cleans up."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from stressor.access.kube.job import build_job_name
from stressor.access.kube.model import Kube
from stressor.base.model.hosts import Host, Route
from stressor.safety.drill.job import EXPIRING_STEP, KILLED_STEP, JobDrill, JobDrillTimeouts
from stressor.safety.drill.model import Backstop, BackstopResult, DrillVerdict
from tests.support.fake_drill_host import BOOT_ID, HOST, FakeDrillHost, SequentialPool
from tests.support.fake_kube import PRIORITY_CLASSES, ApiFault, FakeKube
from tests.support.tolerations import list_posted_tolerations

QUICK = JobDrillTimeouts(arm_s=0.2, pod_s=0.2, exit_s=0.3, proof_s=0.3)
RUN = "d0j"


@dataclass(slots=True)
class FakeCluster:
    """A node whose pods run on the drill's host. `exit_code` is the entry point's at its timeout, or None if it never
    exits. With `starts` False no pod runs."""

    fake_host: FakeDrillHost
    kube: FakeKube
    exit_code: int | None = 124
    starts: bool = True
    paused: Callable[[], object] = int
    lives: list[str] = field(default_factory=list)

    def pause(self, span_s: float) -> None:
        """Time passes; pods start and end."""
        self.fake_host.clock.advance(span_s)
        self.paused()
        if self.starts and not self.lives:
            self.lives.append(RUN)
            self.fake_host.sleeps[RUN] = [len(self.fake_host.dies_at_s)]
            self.fake_host.dies_at_s.append(self.fake_host.clock.at_s + 75.0)
        if self.exit_code is not None and self.fake_host.clock.at_s > QUICK.entry_s:
            expiring_job = build_job_name(RUN, EXPIRING_STEP, "node-1")
            self.kube.api.finish_job(expiring_job, exit_code=self.exit_code)

    def build_drill(self, **changes: object) -> JobDrill:
        drill = JobDrill(
            "d0",
            self.kube,
            "image:1",
            {"n1": "node-1"},
            None,
            self.fake_host.connect,
            self.fake_host.killer,
            self.fake_host.clock,
            "me@here:1",
            SequentialPool(),
            QUICK,
            self.pause,
        )
        return replace(drill, **changes)  # type: ignore[arg-type]

    def run_drill(self, **changes: object) -> dict[Backstop, BackstopResult]:
        return {result.backstop: result for result in self.build_drill(**changes).run((HOST,))}


@pytest.fixture
def cluster() -> FakeCluster:
    kube = FakeKube()
    kube.api.add_node("node-1")
    kube.api.objects["/api/v1/nodes/node-1"]["status"]["nodeInfo"]["bootID"] = BOOT_ID
    return FakeCluster(FakeDrillHost(), kube)


def has_no_leftovers(kube: Kube) -> bool:
    return kube.list_leftovers(RUN, deadline_s=1.0) == ()


def test_jobs_tolerate_the_taints_of_their_node(cluster):
    taint = {"key": "dedicated", "value": "db", "effect": "NoSchedule"}
    cluster.kube.api.objects["/api/v1/nodes/node-1"]["spec"] = {"taints": [taint]}
    cluster.run_drill()
    assert list_posted_tolerations(cluster.kube) == [[{**taint, "operator": "Equal"}]] * 2


@pytest.mark.parametrize("may_create_class", [True, False])
def test_i13_node_with_a_pod_of_low_priority_is_drilled_only_with_the_class(cluster, may_create_class):
    api = cluster.kube.api
    del api.objects[f"{PRIORITY_CLASSES}/stressor-load"]
    api.denied |= set() if may_create_class else {("create", "priorityclasses")}
    pod = {"kind": "Pod", "metadata": {"name": "batch"}, "spec": {"nodeName": "node-1", "priority": -10}}
    api.add_object("/api/v1/namespaces/default/pods", pod | {"status": {"phase": "Running"}})
    verdicts = {result.verdict for result in cluster.run_drill().values()}
    assert verdicts == {DrillVerdict.PROVEN if may_create_class else DrillVerdict.UNKNOWN}
    assert len(list_posted_tolerations(cluster.kube)) == (2 if may_create_class else 0)


def test_guard_kills_one_job_and_the_other_expires(cluster: FakeCluster) -> None:
    results = cluster.run_drill()
    for backstop in (Backstop.JOB, Backstop.ENTRY):
        assert (results[backstop].verdict, results[backstop].detail) == (DrillVerdict.PROVEN, ""), results
        assert results[backstop].took_s is not None
    assert has_no_leftovers(cluster.kube)
    assert cluster.kube.read_lease(deadline_s=1.0) is None
    assert cluster.fake_host.cleaned_runs == [RUN]
    assert cluster.fake_host.orders.index("arm") < cluster.fake_host.orders.index("kill")
    assert cluster.fake_host.orders[-1] == "quit"


def test_jobs_require_the_restricted_scc_on_openshift(cluster: FakeCluster) -> None:
    cluster.kube.api.groups.add("security.openshift.io")
    cluster.run_drill()
    jobs: list[Any] = [r.body for r in cluster.kube.api.requests if r.method == "POST" and "/jobs" in r.path]
    required = {job["spec"]["template"]["metadata"]["annotations"]["openshift.io/required-scc"] for job in jobs}
    assert required == {"restricted-v2"}


def test_i2_jobs_have_their_own_namespace_and_deadlines(cluster: FakeCluster) -> None:
    cluster.run_drill()
    made = [r for r in cluster.kube.api.requests if r.method == "POST" and "/jobs" in r.path]
    assert {r.path.split("/")[5] for r in made} == {f"stressor-{RUN}"}
    bodies: list[Any] = [r.body for r in made]
    names = {body["metadata"]["name"] for body in bodies}
    assert names == {build_job_name(RUN, step, "node-1") for step in (KILLED_STEP, EXPIRING_STEP)}
    for body in bodies:
        assert body["spec"]["activeDeadlineSeconds"] == 75
        assert body["spec"]["template"]["spec"]["activeDeadlineSeconds"] == 75


def test_i1_without_a_guard_no_job_is_made(cluster: FakeCluster) -> None:
    cluster.fake_host.refusal = "tombstone"
    results = cluster.run_drill()
    assert {result.verdict for result in results.values()} == {DrillVerdict.UNKNOWN}
    assert "tombstone" in results[Backstop.JOB].detail
    assert not any("/jobs" in r.path for r in cluster.kube.api.requests if r.method == "POST")


@pytest.mark.parametrize("status", [0, 403, 500])
def test_i4_api_error_or_timeout_is_unknown(cluster: FakeCluster, status: int) -> None:
    cluster.kube.api.inject_fault(ApiFault("POST", "/jobs", status, times=9))
    results = cluster.run_drill()
    assert {result.verdict for result in results.values()} == {DrillVerdict.UNKNOWN}
    assert all(result.detail.startswith("not tested: API: ") for result in results.values())
    assert cluster.fake_host.orders[-1] == "quit"


def test_wrong_cluster_gets_no_job(cluster: FakeCluster) -> None:
    results = cluster.run_drill(cluster_uid="the-right-one")
    assert "the inventory pins the-right-one" in results[Backstop.JOB].detail
    assert cluster.fake_host.orders == []


def test_i1_host_that_is_not_its_node_gets_no_job(cluster):
    cluster.kube.api.objects["/api/v1/nodes/node-1"]["status"]["nodeInfo"]["bootID"] = "another"
    assert "its node reports another" in cluster.run_drill()[Backstop.JOB].detail
    assert list_posted_tolerations(cluster.kube) == []
    assert cluster.fake_host.orders[-1] == "quit"


def test_locked_cluster_gets_no_job(cluster: FakeCluster) -> None:
    cluster.kube.acquire_lease(holder="ann", run="r1", abort_command="x", expires_s=60, deadline_s=1.0)
    results = cluster.run_drill()
    assert {result.verdict for result in results.values()} == {DrillVerdict.UNKNOWN}
    assert cluster.fake_host.orders == []


def test_i4_pod_that_never_runs_is_unknown(cluster: FakeCluster) -> None:
    cluster.starts = False
    results = cluster.run_drill()
    assert results[Backstop.JOB].verdict is DrillVerdict.UNKNOWN
    assert "the guard saw no pod" in results[Backstop.JOB].detail
    assert has_no_leftovers(cluster.kube)


def test_drill_names_why_its_pod_cannot_start(cluster: FakeCluster) -> None:
    def fail_pulls() -> None:
        state = {"waiting": {"reason": "ErrImagePull", "message": "not found"}}
        for pod in (stored for stored in cluster.kube.api.objects.values() if stored["kind"] == "Pod"):
            pod["status"]["containerStatuses"][0]["state"] = state

    cluster.starts, cluster.paused = False, fail_pulls
    assert "ErrImagePull: not found. To fix: " in cluster.run_drill()[Backstop.JOB].detail


@pytest.mark.parametrize(
    ("exit_code", "evidence", "text"),
    [
        (None, DrillVerdict.FAILED, "still running after its timeout"),
        (78, DrillVerdict.UNKNOWN, "exited with 78"),
        (137, DrillVerdict.UNKNOWN, "exited with 137"),
    ],
)
def test_only_a_timeout_exit_code_proves_the_entry_point(
    cluster: FakeCluster, exit_code: int | None, evidence: DrillVerdict, text: str
) -> None:
    cluster.exit_code = exit_code
    results = cluster.run_drill()[Backstop.ENTRY]
    assert results.verdict is evidence
    assert text in results.detail


def test_a_kill_that_proves_nothing_is_a_failure(cluster: FakeCluster) -> None:
    cluster.fake_host.broken = frozenset({"guard"})
    results = cluster.run_drill()[Backstop.JOB]
    assert (results.verdict, results.detail) == (DrillVerdict.FAILED, "no proof arrived")
    assert not cluster.fake_host.count_alive(RUN), "what a guard did not kill is killed at the end"


def test_leftover_namespace_fails_even_a_proven_kill(cluster: FakeCluster) -> None:
    cluster.kube.api.block_deletion("Namespace")
    results = cluster.run_drill(timeouts=replace(QUICK, delete_s=0.2))
    assert results[Backstop.JOB].verdict is DrillVerdict.FAILED
    assert "its namespace was not removed" in results[Backstop.JOB].detail


def test_host_that_is_not_a_node_is_unknown(cluster: FakeCluster) -> None:
    other = Host("n2", (Route("10.0.0.2"),))
    results = tuple(cluster.build_drill().run((other,)))
    assert [result.verdict for result in results] == [DrillVerdict.UNKNOWN] * 2
    assert "not a node" in results[0].detail


def test_interrupt_kills_first_and_deletes_api_objects(cluster: FakeCluster) -> None:
    def interrupt() -> None:
        raise KeyboardInterrupt

    cluster.paused = interrupt
    with pytest.raises(KeyboardInterrupt):
        cluster.run_drill()
    assert cluster.fake_host.orders[-2:] == ["kill", "quit"]
    assert has_no_leftovers(cluster.kube)
    assert cluster.kube.read_lease(deadline_s=1.0) is None
