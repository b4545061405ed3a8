"""`Kube` methods when the API fails, does not respond, paginates or converges slowly."""

import math
from functools import partial

import pytest

from stressor.access.kube.job import LoadRequirements, build_job_manifest, build_namespace_manifests
from stressor.access.kube.model import KubeRefused, Lease, QuotaConflict
from stressor.access.kube.transport import KubeRequest, KubeResponse, parse_response
from stressor.base.errors import KubeError, LockHeld
from stressor.base.model.plans import Step
from stressor.safety.cluster.lock import ClusterLock
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi, make_quota_conflict

RUN = "r1"


def make_job(index: int = 0) -> dict[str, object]:
    return build_job_manifest(
        run=RUN,
        namespace="n",
        image="i",
        step=Step(index, "p", "cpu", ("w-1",), {}, 0.0, 5.0, 0.0, 30.0, ()),
        node="w-1",
        argv=("true",),
        start_by_unix_s=1,
        end_by_unix_s=2,
        deadline_s=30.0,
        needs=LoadRequirements(),
    )


@pytest.fixture
def kube(api: MemoryApi) -> FakeKube:
    fake = FakeKube(api)
    manifests = build_namespace_manifests(run=RUN, namespace="n", jobs=5, host_path=False)
    fake.apply_namespace(manifests, deadline_s=1.0)
    return fake


def acquire_lock(kube: FakeKube, holder: str = "ann", run: str = RUN) -> Lease:
    return kube.acquire_lease(holder=holder, run=run, abort_command="a", expires_s=30, deadline_s=1.0)


def test_an_error_names_verb_object_status_and_deadline(kube: FakeKube) -> None:
    kube.api.inject_fault(ApiFault("POST", "jobs", status=403))
    with pytest.raises(KubeRefused) as refused:
        kube.create_job(make_job(), deadline_s=7.0)
    assert refused.value.status == 403
    assert str(refused.value) == ("POST /apis/batch/v1/namespaces/n/jobs: 403 scripted (deadline 7 s)")


def test_no_response_is_an_error_not_an_empty_list(kube: FakeKube) -> None:
    in_namespace = (partial(kube.list_pods, namespace="n"), partial(kube.list_jobs, namespace="n"))
    for method in (*in_namespace, kube.list_leftovers, kube.delete_run):
        kube.api.inject_fault(ApiFault("GET", "/"))
        with pytest.raises(KubeError, match="no answer"):
            method(RUN, deadline_s=1.0)


def test_creation_can_be_repeated_after_a_lost_response(kube: FakeKube) -> None:
    kube.api.inject_fault(ApiFault("POST", "jobs", is_applied=True))
    with pytest.raises(KubeError):
        kube.create_job(make_job(), deadline_s=1.0)
    again = kube.create_job(make_job(), deadline_s=1.0)
    assert [item.uid for item in kube.list_jobs(RUN, "n", deadline_s=1.0)] == [again.uid]


def test_a_job_of_another_run_under_the_same_name_is_refused(kube: FakeKube) -> None:
    kube.create_job(make_job(), deadline_s=1.0)
    (theirs,) = [o for o in kube.api.objects.values() if o["kind"] == "Job"]
    theirs["metadata"]["labels"] = {"stressor.dev/run": "r2"}
    with pytest.raises(KubeRefused) as refused:
        kube.create_job(make_job(), deadline_s=1.0)
    assert refused.value.status == 409


def test_i3_job_that_meets_a_conflict_on_the_quota_is_not_repeated_by_the_client(kube):
    kube.api.inject_fault(make_quota_conflict("jobs"))
    with pytest.raises(QuotaConflict):
        kube.create_job(make_job(), deadline_s=5.0)
    assert kube.list_jobs(RUN, "n", deadline_s=1.0) == ()


def test_namespace_is_set_up_despite_a_conflict_on_a_quota(api):
    api.inject_fault(make_quota_conflict("/namespaces/n/"))
    manifests = build_namespace_manifests(run=RUN, namespace="n", jobs=5, host_path=False)
    FakeKube(api).apply_namespace(manifests, deadline_s=5.0)
    assert {manifest["kind"] for manifest in manifests} <= {stored["kind"] for stored in api.objects.values()}


def test_lists_are_read_to_their_last_page(kube: FakeKube, api: MemoryApi) -> None:
    for number in range(1100):
        api.add_node(f"n-{number:04}")
    assert len(kube.list_nodes(deadline_s=5.0)) == 1101
    assert [r.query["limit"] for r in api.requests if r.path == "/api/v1/nodes"] == ["500"] * 3


def test_a_list_that_expired_half_way_is_read_again(kube: FakeKube, api: MemoryApi) -> None:
    for number in range(600):
        api.add_node(f"n-{number:04}")
    seen = len(api.requests)
    api.inject_fault(ApiFault("GET", "/api/v1/nodes", status=410))
    assert len(kube.list_nodes(deadline_s=5.0)) == 601
    assert len(api.requests) - seen == 3
    api.inject_fault(ApiFault("GET", "/api/v1/nodes", status=410, times=2))
    with pytest.raises(KubeRefused):
        kube.list_nodes(deadline_s=5.0)


def test_finished_pod_reports_exit_code_and_log(kube: FakeKube, api: MemoryApi) -> None:
    name = kube.create_job(make_job(), deadline_s=1.0).name
    (running,) = kube.list_pods(RUN, "n", deadline_s=1.0)
    assert (running.container_state, running.exit_code, running.node) == ("running", None, "w-1")
    api.finish_job(name, exit_code=137, log="some words", reason="OOMKilled")
    (pod,) = kube.list_pods(RUN, "n", deadline_s=1.0)
    assert (pod.phase, pod.container_state, pod.exit_code) == ("Failed", "terminated", 137)
    assert pod.reason == "OOMKilled"
    assert kube.read_pod_log("n", pod.name, limit_bytes=4, deadline_s=1.0) == "some"
    (ended,) = kube.list_jobs(RUN, "n", deadline_s=1.0)
    assert (ended.condition, ended.failed, ended.active) == ("Failed", 1, 0)


def test_one_failed_suspend_does_not_block_other_jobs(kube: FakeKube, api: MemoryApi) -> None:
    for index in range(3):
        kube.create_job(make_job(index), deadline_s=1.0)
    api.inject_fault(ApiFault("PATCH", "jobs", status=500))
    with pytest.raises(KubeError, match="suspended 2, failed 1"):
        kube.suspend_jobs(RUN, deadline_s=1.0)
    assert sorted(j.suspended for j in kube.list_jobs(RUN, "n", deadline_s=1.0)) == [False, True, True]


def test_a_finished_job_is_not_suspended(kube: FakeKube, api: MemoryApi) -> None:
    api.finish_job(kube.create_job(make_job(), deadline_s=1.0).name, exit_code=0)
    assert kube.suspend_jobs(RUN, deadline_s=1.0) == ()


def test_pods_are_deleted_without_the_job_controller(kube: FakeKube, api: MemoryApi) -> None:
    """Without its controller a Job keeps its pod, and the pod's kubelet may come back."""
    kube.create_job(make_job(0), deadline_s=1.0)
    ended = kube.create_job(make_job(1), deadline_s=1.0).name
    api.finish_job(ended, exit_code=0)
    (waiting,) = (pod for pod in kube.list_pods(RUN, "n", deadline_s=1.0) if not pod.finished)
    assert kube.delete_pods(RUN, deadline_s=1.0) == (waiting.name,)
    assert [pod.job for pod in kube.list_pods(RUN, "n", deadline_s=1.0)] == [ended]


def test_one_failed_deletion_does_not_block_other_pods(kube: FakeKube, api: MemoryApi) -> None:
    for index in range(3):
        kube.create_job(make_job(index), deadline_s=1.0)
    api.inject_fault(ApiFault("DELETE", "pods", status=500))
    with pytest.raises(KubeError, match="1 of 3 failed"):
        kube.delete_pods(RUN, deadline_s=1.0)
    assert len(kube.list_pods(RUN, "n", deadline_s=1.0)) == 1


@pytest.mark.slow
def test_remaining_objects_are_reported_with_their_cause(kube: FakeKube, api: MemoryApi) -> None:
    kube.create_job(make_job(), deadline_s=1.0)
    api.block_deletion("Namespace")
    api.inject_fault(ApiFault("DELETE", "/jobs/", status=403, times=9))
    deletion = kube.delete_run(RUN, deadline_s=0.5)
    assert deletion.object_count == 3
    details = {item.kind: item.detail for item in deletion.remaining}
    assert set(details) == {"Job", "Namespace"}
    assert "403 scripted" in details["Job"]
    assert "terminating since" in details["Namespace"]


def test_deletions_have_uid_preconditions(kube: FakeKube, api: MemoryApi) -> None:
    kube.create_job(make_job(), deadline_s=1.0)
    kube.delete_run(RUN, deadline_s=1.0)
    bodies = [r.body or {} for r in api.requests if r.method == "DELETE"]
    assert len(bodies) == 3
    assert all(str(body["preconditions"]).startswith("{'uid': 'uid-") for body in bodies)
    pods = [r.body or {} for r in api.requests if r.method == "DELETE" and "/pods/" in r.path]
    assert [body["gracePeriodSeconds"] for body in pods] == [0]


@pytest.mark.slow
def test_a_namespace_is_ready_when_pods_can_start_in_it(api: MemoryApi) -> None:
    api.inject_fault(ApiFault("GET", "serviceaccounts", status=404, times=2))
    FakeKube(api).apply_namespace(
        build_namespace_manifests(run=RUN, namespace="n", jobs=1, host_path=False), deadline_s=2.0
    )
    assert len([r for r in api.requests if "serviceaccounts" in r.path]) == 3
    api.inject_fault(ApiFault("GET", "serviceaccounts", status=404))
    api.inject_fault(ApiFault("GET", "serviceaccounts", times=99))
    with pytest.raises(KubeError, match=r"not ready in 0\.3 s\. Check that kube-controller-manager runs"):
        FakeKube(api).apply_namespace(
            build_namespace_manifests(run=RUN, namespace="m", jobs=1, host_path=False), deadline_s=0.3
        )


@pytest.mark.slow
def test_api_that_goes_silent_is_not_blamed_on_the_controller_manager(api: MemoryApi) -> None:
    api.inject_fault(ApiFault("GET", "serviceaccounts", status=404))
    api.inject_fault(ApiFault("GET", "serviceaccounts", times=99))
    manifests = build_namespace_manifests(run=RUN, namespace="m", jobs=1, host_path=False)
    with pytest.raises(KubeError) as raised:
        FakeKube(api).apply_namespace(manifests, deadline_s=3.0)
    assert "kube-controller-manager" not in str(raised.value)


def test_an_expired_lock_is_free_by_the_servers_clock(kube: FakeKube, api: MemoryApi) -> None:
    first = acquire_lock(kube)
    assert first.expires_unix_s == api.unix_s + 30
    api.unix_s += 29
    with pytest.raises(LockHeld):
        acquire_lock(kube, "bob", "r2")
    api.unix_s += 1
    assert acquire_lock(kube, "bob", "r2").holder == "bob"
    with pytest.raises(LockHeld, match="bob"):
        kube.renew_lease(first, expires_s=30, deadline_s=1.0)


@pytest.mark.parametrize("field", ["renewTime", "leaseDurationSeconds"])
def test_a_lock_without_a_readable_end_never_expires(kube: FakeKube, api: MemoryApi, field: str) -> None:
    acquire_lock(kube)
    (lease,) = [o for o in api.objects.values() if o["kind"] == "Lease"]
    lease["spec"][field] = None
    api.unix_s += 1e6
    with pytest.raises(LockHeld, match="with no expiry"):
        acquire_lock(kube, "bob", "r2")


def test_lock_can_be_reacquired_after_a_lost_response(kube: FakeKube, api: MemoryApi) -> None:
    api.inject_fault(ApiFault("POST", "leases", is_applied=True))
    with pytest.raises(KubeError):
        acquire_lock(kube)
    assert acquire_lock(kube).holder == "ann"


def test_losing_the_creation_race_reports_the_winner(kube: FakeKube, api: MemoryApi) -> None:
    acquire_lock(kube, "bob", "r2")
    # The loser saw no lock, so its creation conflicts with the winner's.
    api.inject_fault(ApiFault("GET", "leases", status=404))
    with pytest.raises(LockHeld, match="bob for run r2"):
        acquire_lock(kube)


def test_losing_the_race_for_an_expired_lock_reports_the_winner(kube: FakeKube, api: MemoryApi) -> None:
    class Overtaken(MemoryApi):
        def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse:
            if request.method == "PUT":
                acquire_lock(FakeKube(api), "carl", "r3")
            return api.send(request, deadline_s=deadline_s)

    acquire_lock(kube, "bob", "r2")
    api.unix_s += 60
    with pytest.raises(LockHeld, match="carl for run r3"):
        acquire_lock(FakeKube(Overtaken()))
    lease = kube.read_lease(deadline_s=1.0)
    assert lease is not None
    assert lease.holder == "carl"


def test_release_ignores_a_conflict_but_not_other_errors(kube: FakeKube, api: MemoryApi) -> None:
    lease = acquire_lock(kube)
    api.inject_fault(ApiFault("DELETE", "leases", status=409))
    kube.release_lease(lease, deadline_s=1.0)
    api.inject_fault(ApiFault("DELETE", "leases", status=403))
    with pytest.raises(KubeRefused):
        kube.release_lease(lease, deadline_s=1.0)


@pytest.mark.parametrize("next_holder", [None, "carl"])
def test_run_whose_release_loses_a_race_frees_only_its_own_lock(kube, api, next_holder):
    class Overtaken(MemoryApi):
        has_raced = False

        def send(self, request, *, deadline_s):
            if request.method == "DELETE" and not self.has_raced:
                self.has_raced = True
                api.unix_s += 60
                if next_holder is None:
                    kube.renew_lease(lease, expires_s=60, deadline_s=1.0)
                else:
                    acquire_lock(kube, next_holder, "r3")
            return api.send(request, deadline_s=deadline_s)

    lease = acquire_lock(kube)
    ClusterLock(FakeKube(Overtaken()), lease, print).release()
    remaining = kube.read_lease(deadline_s=1.0)
    assert (remaining and remaining.holder) == next_holder


def test_run_that_released_its_lock_does_not_warn_if_the_api_fails_afterwards(kube, api):
    class FailsAfterDelete(MemoryApi):
        def send(self, request, *, deadline_s):
            response = api.send(request, deadline_s=deadline_s)
            if request.method == "DELETE":
                api.inject_fault(ApiFault("GET", "leases", status=403))
            return response

    notes = []
    ClusterLock(FakeKube(FailsAfterDelete()), acquire_lock(kube), lambda *note: notes.append(note)).release()
    assert notes == []


def test_an_unknown_kind_is_never_created(kube: FakeKube) -> None:
    with pytest.raises(ValueError, match="unsupported kind"):
        kube.create_job({"kind": "Deployment", "metadata": {"name": "x"}}, deadline_s=1.0)


@pytest.mark.parametrize("body", [b"<html>", b"", b"[]", b'{"items": [1'])
def test_response_that_is_not_a_json_object_is_an_error(body: bytes) -> None:
    with pytest.raises(KubeError, match="the response is not"):
        parse_response(KubeRequest("GET", "/x"), KubeResponse(200, body), deadline_s=1.0)


def test_expired_deadline_is_an_error(kube: FakeKube) -> None:
    with pytest.raises(KubeError, match="did not finish within 0 s"):
        kube.list_pods(RUN, "n", deadline_s=0.0)


def test_an_unknown_node_state_is_unknown(kube: FakeKube, api: MemoryApi) -> None:
    api.add_node("lost", ready="Unknown")
    api.add_node("sick", ready="False", control_plane=True)
    ready = {node.name: node.ready for node in kube.list_nodes(deadline_s=1.0)}
    assert ready == {"w-1": True, "lost": None, "sick": False}
    cores = {node.cpu_cores for node in kube.list_nodes(deadline_s=1.0)}
    assert cores == {1.9}
    assert math.isclose(kube.list_nodes(deadline_s=1.0)[0].memory_bytes or 0, 4 * 2**30)
    assert [n.name for n in kube.list_nodes(deadline_s=1.0) if n.control_plane] == ["sick"]


def test_injected_fault_repeats_the_given_number_of_times() -> None:
    fault = ApiFault("GET", "x", 500, times=3)
    api = MemoryApi()
    api.inject_fault(fault)
    request = KubeRequest("GET", "/x/y/z/x")
    statuses = [api.send(request, deadline_s=1.0).status for _ in range(4)]
    assert statuses[:3] == [500] * 3
    assert statuses[3] != 500


@pytest.mark.slow
def test_namespace_creation_waits_for_quota_status() -> None:
    class Late(MemoryApi):
        def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse:
            quota_requests = [r for r in self.requests if "resourcequotas/" in r.path]
            if "resourcequotas/" in request.path and len(quota_requests) < 2:
                self.requests.append(request)
                return KubeResponse(200, b'{"kind": "ResourceQuota", "status": {}}')
            return super().send(request, deadline_s=deadline_s)

    api = Late()
    manifests = build_namespace_manifests(run=RUN, namespace="n", jobs=1, host_path=False)
    FakeKube(api).apply_namespace(manifests, deadline_s=2.0)
    assert len([r for r in api.requests if "resourcequotas/" in r.path]) == 3
