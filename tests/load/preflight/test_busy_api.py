"""Preflight, the checks before a run and its lock, while the API server answers 429 with a long Retry-After."""

import json

import pytest
from click.testing import CliRunner

from stressor.access.kube import throttling, transport
from stressor.access.kube.model import AccessQuery, KubeThrottled
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import KubeError, LockHeld, Refused
from stressor.load.preflight import service as preflight_service
from stressor.load.run import preparation
from stressor.load.run import service as run_service
from stressor.main import stressor
from stressor.safety.cluster import lock
from tests.load.preflight.test_cluster_collector import INVENTORY, make_checker
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi
from tests.support.fitting_cluster import FittingCluster

REVIEWS = ("POST", "/selfsubjectaccessreviews")
UID = ("GET", "/namespaces/kube-system")
NODES = ("GET", "/nodes")
READ_LOCK, WRITE_LOCK = ("GET", "/leases"), ("POST", "/leases")


class FakeTime:
    """Stands for the module `time`. Only a wait moves it."""

    def __init__(self):
        self.now_s, self.waits_s = 0.0, []

    def monotonic(self):
        return self.now_s

    def sleep(self, wait_s):
        self.waits_s.append(wait_s)
        self.now_s += wait_s


class TimedApi(MemoryApi):
    """Records each request's deadline. A response takes `response_s`."""

    def __init__(self, fake_time, response_s=0.0):
        super().__init__()
        self.fake_time, self.response_s, self.deadlines_s = fake_time, response_s, []

    def send(self, request, *, deadline_s):
        self.deadlines_s.append(deadline_s)
        self.fake_time.now_s += self.response_s
        return super().send(request, deadline_s=deadline_s)


@pytest.fixture(autouse=True)
def fake_time(monkeypatch):
    fake = FakeTime()

    def repeat_without_sleeping(request, limit_s):
        return throttling.repeat_while_throttled(request, limit_s, fake.sleep)

    monkeypatch.setattr(throttling, "time", fake)
    monkeypatch.setattr(transport, "time", fake)
    monkeypatch.setattr(lock, "time", fake)
    monkeypatch.setattr(transport, "repeat_while_throttled", repeat_without_sleeping)
    return fake


def throttle(kube, method_and_path, retry_after_s, times=1):
    kube.api.inject_fault(ApiFault(*method_and_path, 429, times=times, retry_after_s=retry_after_s))


@pytest.mark.parametrize(("check", "method_and_path"), [("rbac", REVIEWS), ("rbac", UID), ("nodes", NODES)])
def test_longest_retry_after_does_not_change_the_findings(fake_time, check, method_and_path):
    kube = FakeKube()
    kube.api.add_node("node1", control_plane=True)
    expected = make_checker(INVENTORY, check).check_cluster(kube)
    throttle(kube, method_and_path, 32.0)
    assert make_checker(INVENTORY, check).check_cluster(kube) == expected
    assert fake_time.waits_s == [32.0]


@pytest.mark.parametrize("method_and_path", [UID, NODES])
def test_endless_throttling_fails_within_the_limit_and_names_the_cause(fake_time, method_and_path):
    kube = FakeKube()
    throttle(kube, method_and_path, 8.0, times=1000)
    failure = make_checker(INVENTORY, "nodes").check_cluster(kube)[0]
    assert (failure.level, failure.unknown) == (CheckLevel.FAIL, True)
    assert "(deadline 37 s); the API server throttled it" in failure.text
    assert "FlowSchema" in failure.remedy
    assert fake_time.waits_s == [8.0] * 4


def test_permission_that_stays_throttled_is_unknown_and_names_the_cause():
    kube = FakeKube()
    throttle(kube, REVIEWS, 40.0, times=1000)
    findings = make_checker(INVENTORY, "rbac").check_cluster(kube)
    (failure,) = [finding for finding in findings if finding.level is CheckLevel.FAIL]
    assert failure.code == "permissions-unknown"
    assert "the API server throttled it" in failure.text


def test_only_a_throttled_operation_gets_more_time(fake_time):
    kube = FakeKube(TimedApi(fake_time)).copy_with_throttling_allowance()
    throttle(kube, NODES, 8.0)
    kube.list_nodes(deadline_s=5.0)
    kube.list_nodes(deadline_s=5.0)
    assert kube.api.deadlines_s == [5.0, 29.0, 5.0]


def test_operation_that_runs_out_of_time_after_a_429_names_the_cause(fake_time):
    kube = FakeKube(TimedApi(fake_time, response_s=3.0)).copy_with_throttling_allowance()
    throttle(kube, ("GET", "/apis"), 32.0)
    kube.api.groups.add("quota.openshift.io")
    with pytest.raises(KubeError, match="did not finish within 37 s; the API server throttled it"):
        kube.list_cluster_quotas({}, deadline_s=5.0)


def test_original_client_keeps_its_deadline(fake_time):
    kube = FakeKube()
    kube.copy_with_throttling_allowance()
    throttle(kube, REVIEWS, 8.0)
    (review,) = kube.review_access((AccessQuery("list", "pods"),), deadline_s=5.0)
    assert (review.allowed, fake_time.waits_s) == (None, [])


@pytest.mark.parametrize("suite", ["capacity", "cpu"])
def test_suite_is_fitted_although_the_node_list_is_throttled(tmp_path, monkeypatch, fake_time, suite):
    cluster = FittingCluster(tmp_path).install(monkeypatch)
    throttle(cluster.kube, NODES, 32.0)
    assert cluster.fit(suite=suite).problems == ()
    assert fake_time.waits_s == [32.0]


def test_run_waits_in_its_last_checks_and_then_keeps_the_usual_deadlines(tmp_path, monkeypatch, fake_time):
    cluster, requests = FittingCluster(tmp_path).install(monkeypatch), []

    def connect_to_busy_server(*_):
        throttle(cluster.kube, NODES, 32.0)
        throttle(cluster.kube, REVIEWS, 32.0)
        return cluster.kube

    def record_request(request):
        requests.append(request)
        raise Refused("the test ends here", code="test")

    monkeypatch.setattr(preflight_service, "run_preflight", lambda _request: [("", ())])
    monkeypatch.setattr(preparation, "verify_hosts_unlocked", lambda *_: None)
    monkeypatch.setattr(preparation, "verify_cluster_identity", lambda *_: None)
    monkeypatch.setattr(preparation, "connect_kube", connect_to_busy_server)
    monkeypatch.setattr(run_service, "execute_run", record_request)
    kubeconfig = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "u", "user": {"token": "t"}}],
    }
    (tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))

    result = CliRunner().invoke(stressor, ["run", "capacity", "--phases", "cpu", "--plain"])
    assert requests, result.exception
    assert requests[0].plan.probe_rate_per_s > 0
    assert fake_time.waits_s == [32.0, 32.0]
    throttle(cluster.kube, NODES, 8.0)
    with pytest.raises(KubeThrottled):
        requests[0].api.kube.list_nodes(deadline_s=5.0)


def acquire_lock(kube, run="r1"):
    return lock.ClusterLock.acquire(kube, f"holder-of-{run}", run, lambda _topic, _text: None)


@pytest.mark.parametrize("method_and_path", [READ_LOCK, WRITE_LOCK])
def test_lock_is_taken_after_the_longest_retry_after_and_has_its_full_lifetime(fake_time, monkeypatch, method_and_path):
    kube, advance_local_clock = FakeKube(), fake_time.sleep

    def advance_both_clocks(wait_s):
        advance_local_clock(wait_s)
        kube.api.unix_s += wait_s

    monkeypatch.setattr(fake_time, "sleep", advance_both_clocks)
    throttle(kube, method_and_path, 32.0)
    held = acquire_lock(kube)
    held.release()
    assert fake_time.waits_s == [32.0]
    assert held.lease.expires_unix_s == pytest.approx(kube.api.unix_s + lock.EXPIRES_S, abs=1.0, rel=0)


def test_lock_that_stays_throttled_fails_within_the_limit(fake_time):
    kube = FakeKube()
    throttle(kube, WRITE_LOCK, 8.0, times=1000)
    with pytest.raises(KubeThrottled, match="the API server throttled it"):
        acquire_lock(kube)
    assert fake_time.waits_s == [8.0] * 4


def test_held_lock_is_refused_without_a_wait(fake_time):
    kube = FakeKube()
    held = acquire_lock(kube)
    with pytest.raises(LockHeld):
        acquire_lock(kube, "r2")
    held.release()
    assert fake_time.waits_s == []


def test_renewal_and_release_of_the_lock_do_not_wait_for_a_long_retry_after(fake_time):
    kube = FakeKube()
    held = acquire_lock(kube)
    throttle(kube, READ_LOCK, 8.0, times=2)
    with pytest.raises(KubeThrottled):
        held.kube.renew_lease(held.lease, expires_s=lock.EXPIRES_S, deadline_s=lock.API_DEADLINE_S)
    held.release()
    assert fake_time.waits_s == []
