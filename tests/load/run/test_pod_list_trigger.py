"""When a run lists its pods: after a watch event, regularly where lists are evidence, and only in its namespace."""

import queue
import threading
from contextlib import contextmanager
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode, KubeError
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run import pod_list_trigger
from stressor.load.run.pod_list_trigger import RESYNC_PERIOD_S
from stressor.measure.registry import TRAITS_BY_KIND
from tests.load.run.test_job_watcher import WatcherHarness
from tests.load.run.test_pod_checks import Run
from tests.measure.workloads.api.test_driver import wait_until
from tests.support.fake_kube import ApiFault

CPU = make_step(kind="cpu")


class WatchChunks(queue.SimpleQueue):
    """Counts the reads, so that a test knows when the watch has handled a chunk."""

    reads = 0

    def get(self):
        self.reads += 1
        return super().get()


def enter_stage(harness, stage, **changes):
    state = RunState(harness.plan, stage, 0.0, TRAITS_BY_KIND, **changes)
    harness.watcher.monitor.observe_event(state, ev.Tick(0.0, 0.0), ())


@contextmanager
def watch_during_hold(*later_steps):
    harness, stopping = WatcherHarness(make_plan(CPU, *later_steps)), threading.Event()
    chunks = harness.kube.api.watch_chunks = WatchChunks()
    enter_stage(harness, Stage.LOADING)
    threading.Thread(target=harness.watcher.trigger.watch_until_stopped, args=(stopping,), daemon=True).start()
    wait_until(lambda: chunks.reads == 1)
    harness.poll_once()
    try:
        yield harness
    finally:
        stopping.set()
        chunks.put(b"")


def test_pods_are_listed_again_only_after_a_watch_event():
    with watch_during_hold() as harness:
        harness.clock.advance(1.0)
        assert not harness.watcher.is_poll_due()
        harness.kube.api.watch_chunks.put(b"event")
        wait_until(harness.watcher.is_poll_due)
        harness.poll_once()
        assert not harness.watcher.is_poll_due()
    paths = {request.path for request in harness.kube.api.requests if request.path.endswith("/pods")}
    assert paths == {"/api/v1/namespaces/stressor-r1/pods"}


def test_i4_silent_watch_does_not_stop_the_lists():
    with watch_during_hold() as harness:
        harness.clock.advance(RESYNC_PERIOD_S)
        assert harness.watcher.is_poll_due()


def test_ended_watch_makes_every_poll_list():
    with watch_during_hold() as harness:
        harness.kube.api.watch_chunks.put(b"")
        wait_until(harness.watcher.is_poll_due)
        harness.poll_once()
        assert harness.watcher.is_poll_due()


def test_failed_list_is_repeated_without_a_watch_event():
    with watch_during_hold() as harness:
        harness.kube.api.inject_fault(ApiFault("GET", "/pods"))
        with pytest.raises(KubeError):
            harness.poll_once()
        assert harness.watcher.is_poll_due()


@pytest.mark.parametrize("stage", [Stage.STARTING, Stage.APPEARING, Stage.ENDING, Stage.PROVING, Stage.ABORTING])
def test_i5_pods_are_listed_every_second_while_load_starts_or_stops(stage):
    with watch_during_hold() as harness:
        enter_stage(harness, stage)
        assert harness.watcher.is_poll_due()


@pytest.mark.parametrize("kind", ["density", "pod_rate"])
def test_lists_are_regular_before_a_step_that_times_pods(kind):
    with watch_during_hold(replace(make_step(kind=kind, params={}), index=1)) as harness:
        assert harness.watcher.is_poll_due()


def test_role_without_watch_is_asked_once_and_lists_every_second():
    harness = WatcherHarness(make_plan(CPU))
    harness.kube.api.denied.add(("watch", "pods"))
    enter_stage(harness, Stage.LOADING)
    harness.watcher.trigger.watch_until_stopped(threading.Event())
    harness.poll_once()
    assert harness.watcher.is_poll_due()


def test_failed_watch_is_opened_again(monkeypatch):
    monkeypatch.setattr(pod_list_trigger, "REOPEN_PAUSE_S", 0.0)
    harness = WatcherHarness(make_plan(CPU))
    harness.kube.api.inject_fault(ApiFault("GET", "/pods", 503))
    harness.kube.api.denied.add(("watch", "pods"))
    harness.watcher.trigger.watch_until_stopped(threading.Event())
    assert sum("watch" in request.query for request in harness.kube.api.requests) == 2


def test_rare_lists_before_a_step_do_not_leave_a_host_without_pods_unproven():
    run = Run(baseline_s=8.0)
    assert run.scenario.state.load_since_s > RESYNC_PERIOD_S, "no list was made during the baseline"
    run.delete_pod()
    run.scenario.request_stop()
    assert run.finish() == ExitCode.INTERRUPTED


@pytest.mark.slow
def test_cleanup_searches_the_whole_cluster_only_once():
    kube = WatcherHarness().kube
    kube.api.block_deletion("Pod")
    assert {leftover.kind for leftover in kube.delete_run("r1", deadline_s=0.5).remaining} == {"Pod"}
    searches = [request.path for request in kube.api.requests if request.query.get("labelSelector")]
    assert searches.count("/api/v1/pods") == 1


@pytest.mark.parametrize(("changes", "is_due"), [({}, False), ({"filled_s": 1.0}, True), ({"is_draining": True}, True)])
def test_fill_that_measures_the_rate_is_listed_rarely_until_it_ends(changes, is_due):
    step = make_step(kind="pod_rate", params={"self_paced": True}, hold_s=120.0, deadline_s=240.0)
    harness = WatcherHarness(make_plan(step))
    enter_stage(harness, Stage.LOADING, **changes)
    harness.poll_once()
    assert harness.watcher.is_poll_due() is is_due
    harness.clock.advance(RESYNC_PERIOD_S)
    assert harness.watcher.is_poll_due()
