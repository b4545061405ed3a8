"""Requests that the API server rejects with 429 and Retry-After."""

import threading
import time

import pytest

from stressor.access.kube import throttling
from stressor.access.kube.client import connect_cluster
from stressor.access.kube.model import KubeRefused, KubeThrottled
from stressor.access.kube.pull_secret import SECRET_NAME, PullSecret
from stressor.access.kube.throttling import get_poll_delay_s, repeat_while_throttled
from stressor.base.errors import KubeError
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from stressor.measure.probe.objects import create_objects
from tests.contract.kube.conftest import login, serve
from tests.load.run.test_job_watcher import WatcherHarness
from tests.load.run.test_launcher import LauncherHarness
from tests.load.run.test_pod_termination import NORMAL
from tests.load.run.test_pull import NODES as PULL_NODES
from tests.load.run.test_pull import FakeKubelets
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(throttling, "MIN_WAIT_S", 0.001)


def throttle(method, path, retry_after_s=0.0, **options):
    return ApiFault(method, path, 429, retry_after_s=retry_after_s, **options)


class RecordedWaits(threading.Event):
    """A stop flag whose waits return at once, after calling `on_wait`."""

    def __init__(self):
        super().__init__()
        self.waits_s, self.on_wait = [], lambda: None

    def wait(self, timeout=None):
        self.waits_s.append(timeout)
        self.on_wait()
        return self.is_set()


@pytest.mark.slow
def test_real_client_waits_as_long_as_the_header_says():
    api = MemoryApi()
    api.add_node("w-1")
    with serve(api) as server:
        kube = connect_cluster(login(f"http://127.0.0.1:{server.server_port}"))
        api.inject_fault(throttle("GET", "/nodes", 1))
        started_s = time.monotonic()
        assert len(kube.list_nodes(deadline_s=30.0)) == 1
        assert time.monotonic() - started_s >= 1.0
        api.inject_fault(throttle("GET", "/pods", 32))
        with pytest.raises(KubeThrottled, match="asks to wait 32 s"):
            kube.watch_pods("r1", "n", None, duration_s=1.0, deadline_s=30.0)
        server.shutdown()


@pytest.mark.parametrize(
    "fault",
    [throttle("GET", "/nodes", 8), ApiFault("GET", "/nodes", 429), ApiFault("GET", "/nodes", 504, retry_after_s=0)],
    ids=["wait-beyond-deadline", "no-header", "may-have-taken-effect"],
)
def test_request_is_not_repeated(fault):
    kube = FakeKube()
    kube.api.inject_fault(fault)
    with pytest.raises(KubeRefused) as refusal:
        kube.list_nodes(deadline_s=5.0)
    assert (refusal.value.status, len(kube.api.requests)) == (fault.status, 1)


def test_endless_throttling_ends_as_a_refusal_within_the_limit():
    def request():
        raise KubeThrottled("busy", 0.0)

    with pytest.raises(KubeThrottled):
        repeat_while_throttled(request, throttling.MIN_RESPONSE_S + 0.02)


def test_poll_delay_is_the_requested_wait_up_to_a_bound():
    errors = (KubeError("down"), KubeThrottled("busy", 8.0), KubeThrottled("busy", 3600.0))
    assert [get_poll_delay_s(error) for error in errors] == [0.0, 8.0, 32.0]


def test_step_starts_although_every_request_is_throttled_once():
    class BusyApi(MemoryApi):
        def send(self, request, *, deadline_s):
            if len(self.requests) % 2 == 0:
                self.inject_fault(throttle(request.method, request.path))
            return super().send(request, deadline_s=deadline_s)

    harness = LauncherHarness(kube=FakeKube(BusyApi()))
    assert harness.start() == ev.LoadCreated(0.0, 0)
    assert harness.count_jobs() == len(NODES)


@pytest.mark.parametrize(
    ("path", "spares_dry_runs"), [("/namespaces", False), ("/jobs", False), ("/pods", False), ("/jobs", True)]
)
def test_start_outlasts_the_longest_retry_after(path, spares_dry_runs):
    harness = LauncherHarness(halted=RecordedWaits())
    harness.kube.api.inject_fault(throttle("POST", path, 32.0, spares_dry_runs=spares_dry_runs))
    assert harness.start() == ev.LoadCreated(0.0, 0)
    assert harness.halted.waits_s == [32.0]


@pytest.mark.parametrize(("method", "path"), [("GET", "/serviceaccounts"), ("POST", "/secrets")])
def test_throttled_namespace_is_completed_by_a_role_that_may_not_read_its_pull_secret(method, path):
    secret = PullSecret("kubernetes.io/dockerconfigjson", "e30=")
    harness = LauncherHarness(halted=RecordedWaits(), pull_secret=secret)
    harness.kube.api.denied.add(("get", "secrets"))
    harness.kube.api.inject_fault(throttle(method, path, 8.0))
    assert harness.start() == ev.LoadCreated(0.0, 0)
    assert harness.halted.waits_s == [8.0]
    assert f"/api/v1/namespaces/stressor-r1/secrets/{SECRET_NAME}" in harness.kube.api.objects


def test_start_gives_up_when_the_next_wait_would_pass_its_limit():
    harness = LauncherHarness(halted=RecordedWaits())
    harness.kube.api.inject_fault(throttle("POST", "/jobs", 41.0, spares_dry_runs=True))
    dropped = harness.start()
    assert (dropped.created, harness.count_jobs(), harness.halted.waits_s) == (0, 0, [])
    assert "FlowSchema" in dropped.reason


def test_i3_throttled_job_is_not_repeated_after_a_stop():
    harness = LauncherHarness(halted=RecordedWaits())
    harness.halted.on_wait = harness.halted.set
    harness.kube.api.inject_fault(throttle("POST", "/jobs", spares_dry_runs=True))
    dropped = harness.start()
    assert (dropped.created, harness.count_jobs()) == (0, 0)
    assert "the run was stopped" in dropped.reason


def test_i3_throttled_job_is_not_repeated_by_a_resumed_process():
    harness = LauncherHarness(halted=RecordedWaits())
    harness.halted.on_wait = lambda: harness.clock.advance(10.0)
    harness.kube.api.inject_fault(throttle("POST", "/jobs", 1.0, spares_dry_runs=True))
    dropped = harness.start()
    assert (dropped.created, harness.count_jobs()) == (0, 0)
    assert "9.0 s late" in dropped.reason


def test_i1_throttled_job_is_not_repeated_after_a_guard_fell_silent():
    harness = LauncherHarness(halted=RecordedWaits())
    harness.halted.on_wait = lambda: setattr(harness, "silent", ("n1",))
    harness.kube.api.inject_fault(throttle("POST", "/jobs", spares_dry_runs=True))
    dropped = harness.start()
    assert (dropped.created, harness.count_jobs()) == (0, 0)
    assert "the guard of n1 did not answer" in dropped.reason


def test_throttled_log_is_read_by_a_later_poll():
    harness = WatcherHarness(make_plan(make_step(kind="cpu", nodes=("n1",), warm_up_s=0.0, hold_s=2.0)))
    (job,) = harness.loads
    harness.kube.api.finish_job(job, exit_code=0, log=NORMAL)
    harness.kube.api.inject_fault(throttle("GET", "/log", 8.0))
    with pytest.raises(KubeThrottled):
        harness.poll_once()
    assert [event.result.verdict for event in harness.poll_once()] == [Verdict.PASS]


def test_throttled_deletion_tells_the_caller_how_long_to_wait():
    kube = WatcherHarness().kube
    kube.api.inject_fault(throttle("DELETE", "/jobs", 8.0))
    with pytest.raises(KubeError) as refusal:
        kube.delete_job(kube.list_jobs("r1", "stressor-r1", deadline_s=5.0)[0], deadline_s=5.0)
    assert get_poll_delay_s(refusal.value) == 8.0


def test_probe_does_not_repeat_a_creation_before_its_retry_after():
    kube = FakeKube()
    kube.api.inject_fault(throttle("POST", "/configmaps", 32.0))
    with pytest.raises(KubeThrottled):
        create_objects(kube, make_plan(make_step()), 1, threading.Event())
    assert len(kube.api.requests) == 1


def test_pull_repeats_a_throttled_job():
    kubelets = FakeKubelets({})
    kubelets.kube.api.inject_fault(throttle("POST", "/jobs", 1.0))
    results, _ = kubelets.run_pull()
    assert [result.problem for result in results] == [""] * len(PULL_NODES)
