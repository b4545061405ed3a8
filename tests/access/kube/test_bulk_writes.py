"""Suspension and cleanup of many held pods finish through a slow proxy, without a burst of writes."""

import threading
import time

import pytest

from stressor.access.kube.job import RUN_LABEL
from stressor.base.errors import KubeError
from stressor.load.run.cleanup_process import CLEANUP_TIMEOUT_S
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi


class DistantApi(MemoryApi):
    """Holds one Job for each pod. No controller removes a Job's pod, which leaves all the work to stressor."""

    def __init__(self, pods, round_trip_s=0.0):
        super().__init__()
        self.round_trip_s = round_trip_s
        self.in_flight = set()
        self.in_flight_counts = []
        labels = {RUN_LABEL: "r1"}
        self.add_object("/api/v1/namespaces", {"kind": "Namespace", "metadata": {"name": "n", "labels": labels}})
        template = {"metadata": {"labels": labels}, "spec": {"nodeSelector": {"kubernetes.io/hostname": "w"}}}
        for number in range(pods):
            created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(number))
            metadata = {"name": f"j{number}", "namespace": "n", "labels": labels, "creationTimestamp": created}
            job = {"kind": "Job", "metadata": metadata, "spec": {"parallelism": 1, "template": template}}
            self.add_object("/apis/batch/v1/namespaces/n/jobs", job)

    def send(self, request, *, deadline_s):
        self.in_flight.add(threading.get_ident())
        self.in_flight_counts.append(len(self.in_flight))
        time.sleep(min(self.round_trip_s, deadline_s))
        self.in_flight.remove(threading.get_ident())
        if deadline_s < self.round_trip_s:
            raise KubeError(f"{request}: no response")
        return super().send(request, deadline_s=deadline_s)

    def _remove_pods(self, job_name):
        pass

    def list_written_names(self):
        return [request.path.rpartition("/")[2] for request in self.requests if request.method != "GET"]


@pytest.mark.slow
def test_250_held_pods_are_suspended_and_deleted_within_20_s():
    kube = FakeKube(DistantApi(250, round_trip_s=0.243))
    end_s = time.monotonic() + 20.0
    assert len(kube.suspend_jobs("r1", deadline_s=20.0)) == 250
    assert len(kube.delete_pods("r1", deadline_s=end_s - time.monotonic())) == 250


@pytest.mark.slow
@pytest.mark.parametrize("pods", [250, 2500])
def test_cleanup_finishes_through_a_slow_proxy(pods):
    deletion = FakeKube(DistantApi(pods, round_trip_s=0.243)).delete_run("r1", deadline_s=CLEANUP_TIMEOUT_S)
    assert (deletion.object_count, deletion.remaining) == (2 * pods + 1, ())


@pytest.mark.slow
def test_slow_server_has_at_most_ten_writes_in_flight():
    api = DistantApi(20, round_trip_s=1.0)
    FakeKube(api).suspend_jobs("r1", deadline_s=10.0)
    assert max(api.in_flight_counts) == 10


def test_nearby_server_with_slow_fsyncs_gets_at_most_40_writes_a_second():
    started_s = time.monotonic()
    FakeKube(DistantApi(10, round_trip_s=0.043)).suspend_jobs("r1", deadline_s=10.0)
    assert time.monotonic() - started_s >= 10 / 40


def test_newest_job_is_suspended_first_and_a_second_attempt_sends_only_the_rest():
    api = DistantApi(3)
    api.inject_fault(ApiFault("PATCH", "/j1", status=500))
    with pytest.raises(KubeError, match=r"suspended 2, failed 1.*stressor cleanup --run r1"):
        FakeKube(api).suspend_jobs("r1", deadline_s=5.0)
    assert FakeKube(api).suspend_jobs("r1", deadline_s=5.0) == ("j0", "j1", "j2")
    assert api.list_written_names() == ["j2", "j1", "j0", "j1"]


def test_job_that_a_drain_has_just_deleted_does_not_fail_the_suspension():
    api = DistantApi(2)
    api.inject_fault(ApiFault("PATCH", "/j1", status=404))
    assert "j0" in FakeKube(api).suspend_jobs("r1", deadline_s=5.0)


@pytest.mark.slow
def test_deadline_during_a_list_reports_the_terminating_namespace():
    api = DistantApi(0, round_trip_s=0.3)
    api.block_deletion("Namespace")
    (namespace,) = FakeKube(api).delete_run("r1", deadline_s=3.0).remaining
    assert "terminating since" in namespace.detail
