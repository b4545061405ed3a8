"""The `Kube` contract, run against the fake, the real client over HTTP, and the lab. Each test has a unique run ID."""

import concurrent.futures
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from stressor.access.kube.job import LoadRequirements, build_job_manifest, build_job_name, build_namespace_manifests
from stressor.access.kube.model import Kube, KubeRefused, Lease
from stressor.base.errors import LockHeld
from stressor.base.model.plans import Step
from tests.contract.kube.conftest import Cluster

BUDGET_S = 20.0


def get_namespace(cluster: Cluster) -> str:
    return f"stressor-{cluster.run}"


def make_job(cluster: Cluster, index: int = 0) -> dict[str, object]:
    now_s = int(time.time())
    return build_job_manifest(
        run=cluster.run,
        namespace=get_namespace(cluster),
        image="stressor.invalid/nothing:0",
        step=Step(index, "p", "cpu", (cluster.node,), {}, 0.0, 5.0, 0.0, 30.0, ()),
        node=cluster.node,
        argv=("true",),
        start_by_unix_s=now_s + 20,
        end_by_unix_s=now_s + 30,
        deadline_s=30.0,
        needs=LoadRequirements(),
    )


def create_namespace(cluster: Cluster) -> None:
    manifests = build_namespace_manifests(run=cluster.run, namespace=get_namespace(cluster), jobs=5, host_path=False)
    cluster.kube.apply_namespace(manifests, deadline_s=BUDGET_S)


def poll_until[T](fetch: Callable[[], T], is_done: Callable[[T], bool]) -> T:
    end_s = time.monotonic() + BUDGET_S
    while True:
        result = fetch()
        if is_done(result) or time.monotonic() > end_s:
            return result
        time.sleep(0.1)


def acquire_lock(kube: Kube, holder: str, run: str, expires_s: int = 30) -> Lease:
    return kube.acquire_lease(
        holder=holder, run=run, abort_command=f"stressor abort --run {run}", expires_s=expires_s, deadline_s=BUDGET_S
    )


def test_a_cluster_has_one_uid(cluster: Cluster) -> None:
    uid = cluster.kube.get_cluster_uid(deadline_s=BUDGET_S)
    assert uid
    assert cluster.other.get_cluster_uid(deadline_s=BUDGET_S) == uid


def test_nodes_are_described(cluster: Cluster) -> None:
    (node,) = [n for n in cluster.kube.list_nodes(deadline_s=BUDGET_S) if n.hostname == cluster.node]
    assert node.ready is True
    assert node.addresses
    assert node.cpu_cores is not None
    assert node.cpu_cores > 0
    assert node.memory_bytes is not None
    assert node.memory_bytes > 1 << 20


def test_a_job_makes_a_pod_on_its_node(cluster: Cluster) -> None:
    create_namespace(cluster)
    created = cluster.kube.create_job(make_job(cluster, 4), deadline_s=BUDGET_S)
    assert (created.run, created.step, created.node) == (cluster.run, "4", cluster.node)
    assert created.name == build_job_name(cluster.run, 4, cluster.node)
    pods = poll_until(lambda: cluster.kube.list_pods(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S), bool)
    (pod,) = pods
    assert (pod.job, pod.step, pod.namespace) == (created.name, "4", get_namespace(cluster))
    (job,) = cluster.kube.list_jobs(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S)
    assert job.uid == created.uid
    assert (job.suspended, job.condition) == (False, "")


def test_list_leaves_out_the_pods_of_excepted_steps(cluster: Cluster) -> None:
    def list_steps(*except_steps):
        pods = cluster.kube.list_pods(
            cluster.run, get_namespace(cluster), deadline_s=BUDGET_S, except_steps=except_steps
        )
        return sorted(pod.step for pod in pods)

    create_namespace(cluster)
    for index in (1, 11):
        cluster.kube.create_job(make_job(cluster, index), deadline_s=BUDGET_S)
    poll_until(list_steps, lambda steps: steps == ["1", "11"])
    assert list_steps(1, 2) == ["11"]


def test_repeating_a_creation_is_safe(cluster: Cluster) -> None:
    create_namespace(cluster)
    create_namespace(cluster)
    manifest = make_job(cluster)
    first = cluster.kube.create_job(manifest, deadline_s=BUDGET_S)
    again = cluster.other.create_job(manifest, deadline_s=BUDGET_S)
    assert again.uid == first.uid
    assert len(cluster.kube.list_jobs(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S)) == 1


def test_existing_foreign_namespace_is_refused(cluster: Cluster) -> None:
    manifests = build_namespace_manifests(run=cluster.run, namespace="default", jobs=1, host_path=False)
    with pytest.raises(KubeRefused) as refused:
        cluster.kube.apply_namespace(manifests, deadline_s=BUDGET_S)
    assert refused.value.status == 409


def test_a_job_without_its_namespace_is_refused(cluster: Cluster) -> None:
    with pytest.raises(KubeRefused) as refused:
        cluster.kube.create_job(make_job(cluster), deadline_s=BUDGET_S)
    assert refused.value.status == 404


def test_suspended_jobs_lose_their_pods(cluster: Cluster) -> None:
    create_namespace(cluster)
    name = cluster.kube.create_job(make_job(cluster), deadline_s=BUDGET_S).name
    poll_until(lambda: cluster.kube.list_pods(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S), bool)
    assert cluster.kube.suspend_jobs(cluster.run, deadline_s=BUDGET_S) == (name,)
    assert cluster.kube.list_jobs(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S)[0].suspended is True
    gone = poll_until(
        lambda: cluster.kube.list_pods(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S), lambda p: not p
    )
    assert gone == ()


def test_deleted_job_loses_its_pods_and_can_be_deleted_again(cluster: Cluster) -> None:
    create_namespace(cluster)
    job = cluster.kube.create_job(make_job(cluster), deadline_s=BUDGET_S)
    poll_until(lambda: cluster.kube.list_pods(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S), bool)
    cluster.kube.delete_job(job, deadline_s=BUDGET_S)
    cluster.kube.delete_job(job, deadline_s=BUDGET_S)
    assert (
        poll_until(
            lambda: cluster.kube.list_pods(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S), lambda p: not p
        )
        == ()
    )
    assert cluster.kube.list_jobs(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S) == ()


def test_unfinished_pods_can_be_deleted_alone(cluster: Cluster) -> None:
    create_namespace(cluster)
    name = cluster.kube.create_job(make_job(cluster), deadline_s=BUDGET_S).name
    (pod,) = poll_until(lambda: cluster.kube.list_pods(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S), bool)
    cluster.kube.suspend_jobs(cluster.run, deadline_s=BUDGET_S)
    assert cluster.kube.delete_pods(cluster.run, deadline_s=BUDGET_S) in ((), (pod.name,))
    gone = poll_until(
        lambda: cluster.kube.list_pods(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S), lambda p: not p
    )
    assert gone == ()
    assert [job.name for job in cluster.kube.list_jobs(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S)] == [
        name
    ]


def test_complaint_26_deleting_a_run_removes_all_its_objects(cluster: Cluster) -> None:
    create_namespace(cluster)
    cluster.kube.create_job(make_job(cluster), deadline_s=BUDGET_S)
    poll_until(lambda: cluster.kube.list_pods(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S), bool)
    kinds = {leftover.kind for leftover in cluster.kube.list_leftovers(cluster.run, deadline_s=BUDGET_S)}
    assert kinds == {"Job", "Pod", "Namespace"}
    deletion = cluster.kube.delete_run(cluster.run, deadline_s=40.0)
    assert (deletion.object_count, deletion.remaining) == (3, ())
    assert cluster.kube.list_leftovers(cluster.run, deadline_s=BUDGET_S) == ()


def test_deleting_an_absent_run_reports_zero_objects(cluster: Cluster) -> None:
    deletion = cluster.kube.delete_run(cluster.run, deadline_s=BUDGET_S)
    assert (deletion.object_count, deletion.remaining) == (0, ())


def test_another_run_is_left_alone(cluster: Cluster) -> None:
    create_namespace(cluster)
    cluster.kube.create_job(make_job(cluster), deadline_s=BUDGET_S)
    assert cluster.kube.list_jobs(cluster.run + "0", get_namespace(cluster), deadline_s=BUDGET_S) == ()
    assert cluster.kube.delete_run(cluster.run + "0", deadline_s=BUDGET_S).object_count == 0
    assert len(cluster.kube.list_jobs(cluster.run, get_namespace(cluster), deadline_s=BUDGET_S)) == 1


@pytest.mark.parametrize("run", ["", "a,b", "a=b", "A", "!x"])
def test_complaint_03_invalid_run_id_is_rejected(cluster: Cluster, run: str) -> None:
    for method in (cluster.kube.delete_run, cluster.kube.suspend_jobs, partial(cluster.kube.list_pods, namespace="n")):
        call: Any = method
        with pytest.raises(ValueError, match="invalid run ID"):
            call(run, deadline_s=BUDGET_S)


def test_a_missing_pod_has_no_log(cluster: Cluster) -> None:
    with pytest.raises(KubeRefused) as refused:
        cluster.kube.read_pod_log("default", "no-such-pod", limit_bytes=10, deadline_s=BUDGET_S)
    assert refused.value.status == 404


def test_the_lock_names_its_holder_to_others(cluster: Cluster) -> None:
    lease = acquire_lock(cluster.kube, "ann@desk", cluster.run)
    try:
        with pytest.raises(LockHeld) as held:
            acquire_lock(cluster.other, "bob@desk", "r2")
        assert "ann@desk" in str(held.value)
        assert cluster.run in str(held.value)
        assert f"stressor abort --run {cluster.run}" in str(held.value)
    finally:
        cluster.kube.release_lease(lease, deadline_s=BUDGET_S)


def test_the_lock_can_be_taken_again_by_its_holder(cluster: Cluster) -> None:
    first = acquire_lock(cluster.kube, "ann@desk", cluster.run)
    again = acquire_lock(cluster.other, "ann@desk", cluster.run)
    assert again.uid == first.uid
    assert again.expires_unix_s >= first.expires_unix_s
    cluster.kube.release_lease(again, deadline_s=BUDGET_S)


def test_a_renewed_lock_lasts_longer(cluster: Cluster) -> None:
    lease = acquire_lock(cluster.kube, "ann@desk", cluster.run)
    renewed = cluster.kube.renew_lease(lease, expires_s=900, deadline_s=BUDGET_S)
    assert renewed.expires_unix_s > lease.expires_unix_s + 800
    assert (renewed.holder, renewed.run) == (lease.holder, lease.run)
    # A stale record also renews, so a lost response cannot lose the lock.
    cluster.kube.renew_lease(lease, expires_s=30, deadline_s=BUDGET_S)
    cluster.kube.release_lease(lease, deadline_s=BUDGET_S)


def test_a_released_lock_is_free(cluster: Cluster) -> None:
    lease = acquire_lock(cluster.kube, "ann@desk", cluster.run)
    cluster.kube.release_lease(lease, deadline_s=BUDGET_S)
    assert cluster.kube.read_lease(deadline_s=BUDGET_S) is None
    with pytest.raises(KubeRefused):
        cluster.kube.renew_lease(lease, expires_s=30, deadline_s=BUDGET_S)
    taken = acquire_lock(cluster.other, "bob@desk", "r2")
    # The former holder cannot release the new holder's lock.
    cluster.kube.release_lease(lease, deadline_s=BUDGET_S)
    assert cluster.kube.read_lease(deadline_s=BUDGET_S) == taken
    with pytest.raises(LockHeld):
        cluster.kube.renew_lease(lease, expires_s=30, deadline_s=BUDGET_S)
    cluster.other.release_lease(taken, deadline_s=BUDGET_S)


def test_exactly_one_concurrent_acquirer_wins(cluster: Cluster) -> None:
    def race(number: int) -> Lease | None:
        try:
            return acquire_lock(cluster.kube, f"racer-{number}", f"r{number}")
        except LockHeld:
            return None

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        won = [lease for lease in pool.map(race, range(8)) if lease is not None]
    (winner,) = won
    assert cluster.kube.read_lease(deadline_s=BUDGET_S) == winner
    cluster.kube.release_lease(winner, deadline_s=BUDGET_S)
