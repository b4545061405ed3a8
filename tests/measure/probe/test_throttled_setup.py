"""The probe's setup while the API server fails, or answers 429 with a Retry-After beyond the request's deadline."""

import queue
import threading
from types import SimpleNamespace

import pytest

from stressor.engine.controller import effects as fx
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run import latency_probe
from stressor.load.run.launcher import LoadLauncher
from stressor.measure.probe import spec
from tests.access.kube.test_throttling import RecordedWaits, throttle
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi

PLAN = make_plan(make_step(phase="cpu", kind="cpu"), probe_rate_per_s=10.0, probe_write_phases=("cpu",))
WAIT_S = 10.0


class ProbeHarness:
    """A probe for one server, whose process is imitated. `object_counts` has the count of each grant that it got."""

    def __init__(self, monkeypatch, stopped, api=None):
        self.kube, self.stopped = FakeKube(api), stopped
        self.now_s, self.notes, self.object_counts = 0.0, queue.SimpleQueue(), []
        process = SimpleNamespace(wait_until_ready=lambda: None, stop=lambda: None, grant=self.record_grant)
        monkeypatch.setattr(latency_probe, "ProbeProcess", lambda *_, **__: process)
        monkeypatch.setattr(latency_probe, "select_probe_routes", lambda *_: ("cp",))
        clock = SimpleNamespace(anchor_s=0.0, now_s=lambda: self.now_s, unix_s=lambda: 1_800_000_000.0)
        journal = SimpleNamespace(sync=lambda _timeout_s: True)
        self.probe = latency_probe.LatencyProbe(PLAN)
        self.probe._stopped = stopped
        self.probe.start_process(None, SimpleNamespace(load_identity=lambda: (None, None)))
        self.probe.attach(clock, LoadLauncher(PLAN, clock, None, journal, None, self.kube, str), self.notes.put)

    def record_grant(self, until_s, *, may_write, object_count, rate_per_s):
        self.object_counts.append(object_count)

    def grant(self):
        self.probe.execute_effect(fx.GrantProbe(self.now_s + 1.0, may_write=True))

    def finish_setup(self):
        """Return the notes, after a grant that follows the setup."""
        assert self.probe._setup_ended.wait(WAIT_S)
        self.grant()
        return [self.notes.get() for _ in range(self.notes.qsize())]


@pytest.mark.parametrize("path", ["/namespaces", "/configmaps"])
def test_probe_gets_all_its_objects_after_the_longest_retry_after(monkeypatch, path):
    harness = ProbeHarness(monkeypatch, RecordedWaits())
    harness.kube.api.inject_fault(throttle("POST", path, 32.0))
    harness.grant()
    (note,) = harness.finish_setup()
    assert "starts late: the API server throttled" in note
    assert (harness.stopped.waits_s, harness.object_counts[-1]) == ([32.0], spec.OBJECTS_PER_SERVER)


def test_unthrottled_setup_neither_waits_nor_leaves_a_note(monkeypatch):
    harness = ProbeHarness(monkeypatch, RecordedWaits())
    harness.grant()
    assert harness.finish_setup() == []
    assert (harness.stopped.waits_s, harness.object_counts[-1]) == ([], spec.OBJECTS_PER_SERVER)


def test_throttled_second_object_does_not_delay_the_probe(monkeypatch):
    class BusyApi(MemoryApi):
        def _send_locked(self, request, deadline_s):
            if request.method == "POST" and request.body["metadata"]["name"] == spec.get_object_name(0, 1):
                self.inject_fault(throttle("POST", "/configmaps", 32.0))
            return super()._send_locked(request, deadline_s)

    harness = ProbeHarness(monkeypatch, RecordedWaits(), BusyApi())
    harness.grant()
    (note,) = harness.finish_setup()
    assert "it has only 1 of 12 ConfigMaps" in note
    assert (harness.stopped.waits_s, harness.object_counts[-1]) == ([], 1)


def test_probe_gives_up_if_the_wait_would_pass_its_limit(monkeypatch):
    harness = ProbeHarness(monkeypatch, RecordedWaits())
    harness.kube.api.inject_fault(throttle("POST", "/configmaps", 41.0))
    harness.grant()
    (note,) = harness.finish_setup()
    assert "throttled it and asks to wait 41 s" in note
    assert (harness.stopped.waits_s, harness.object_counts) == ([], [])


def test_i3_stop_ends_the_wait_and_nothing_is_created(monkeypatch):
    harness = ProbeHarness(monkeypatch, threading.Event())
    harness.kube.api.inject_fault(throttle("POST", "/namespaces", 32.0))
    harness.grant()
    assert "starts late" in harness.notes.get(timeout=WAIT_S)
    harness.probe.execute_effect(fx.StopProbe())
    assert harness.finish_setup() == []
    assert (len(harness.kube.api.requests), harness.object_counts) == (1, [])


def test_i3_resumed_process_creates_nothing(monkeypatch):
    harness = ProbeHarness(monkeypatch, RecordedWaits())
    harness.stopped.on_wait = lambda: setattr(harness, "now_s", 60.0)
    harness.kube.api.inject_fault(throttle("POST", "/namespaces", 32.0))
    harness.grant()
    harness.finish_setup()
    assert (len(harness.kube.api.requests), harness.object_counts) == (1, [])


@pytest.mark.parametrize(
    ("fault", "retries", "has_probe"),
    [
        pytest.param(ApiFault("POST", "/namespaces", is_applied=True), 1, True, id="response-lost"),
        pytest.param(ApiFault("POST", "/namespaces", 503, times=2), 2, True, id="unavailable"),
        pytest.param(ApiFault("POST", "/configmaps", 500, times=5), 1, True, id="webhook", marks=pytest.mark.slow),
        pytest.param(ApiFault("POST", "/namespaces", 503, times=3), 2, False, id="attempt-limit"),
        pytest.param(ApiFault("POST", "/namespaces", 403), 0, False, id="forbidden"),
    ],
)
def test_setup_is_retried_after_a_timeout_or_5xx(monkeypatch, fault, retries, has_probe):
    harness = ProbeHarness(monkeypatch, RecordedWaits())
    harness.kube.api.inject_fault(fault)
    harness.grant()
    assert bool(harness.finish_setup()) is not has_probe
    assert (len(harness.stopped.waits_s), bool(harness.object_counts)) == (retries, has_probe)


def test_i3_failed_setup_is_not_retried_after_the_stop(monkeypatch):
    harness = ProbeHarness(monkeypatch, threading.Event())
    harness.kube.api.inject_fault(ApiFault("POST", "/namespaces", 503))
    harness.stopped.set()
    harness.grant()
    assert (harness.finish_setup(), len(harness.kube.api.requests)) == ([], 1)
