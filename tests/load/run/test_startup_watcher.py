"""The pod watch of a density step, from its opening to the metrics of the step's result."""

import threading
import time
from itertools import pairwise

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.lab.simulation.scenarios import make_step
from stressor.load.run import startup_watcher
from stressor.load.run.startup_watcher import RELIST_PERIOD_S, compute_start_delay_s
from stressor.measure.workloads.base.startup_timeline import WATCH_STATUS_TOPIC, WATCH_TOPIC
from tests.load.run.test_job_watcher import STEP, WatcherHarness
from tests.support.pod_events import encode_event

CREATED = "2027-01-15T08:00:02Z"
"""The pods' containers start at 08:00:09."""


@pytest.fixture
def bench():
    harness = WatcherHarness()
    for index in range(3):
        harness.get_pod("n1", index)["metadata"]["creationTimestamp"] = CREATED
    yield harness
    harness.kube.api.watch_chunks.put(b"")


def send_chunk(bench, chunk):
    """Return once the reader has timed the chunk."""
    _, watch = bench.watcher.startup_watcher._current
    count, end_s = watch.chunks.qsize(), time.monotonic() + 5
    bench.kube.api.watch_chunks.put(chunk)
    while watch.chunks.qsize() == count:
        assert time.monotonic() < end_s
        time.sleep(0.001)


def send_created_pods(bench):
    pods = ({"metadata": bench.get_pod("n1", index)["metadata"]} for index in range(3))
    send_chunk(bench, b"".join(encode_event(pod, "ADDED") for pod in pods))


def finish_node(bench):
    for index in range(3):
        bench.finish_pod("n1", index)
    (event,) = bench.poll_once()
    return event.result


def list_facts(bench, topic):
    return [data for name, data in bench.facts if name == topic]


def test_pods_are_timed_by_the_watch(bench):
    bench.watcher.startup_watcher.open_watch(STEP, threading.Event())
    send_created_pods(bench)
    for index in range(3):
        bench.clock.advance(0.41)
        send_chunk(bench, encode_event(bench.get_pod("n1", index)))
    assert finish_node(bench).metrics["pods_not_started_count"] == 0
    last = list_facts(bench, WATCH_TOPIC)[0]["pods"][-1]
    assert last["running_s"] - last["created_s"] == pytest.approx(1.23)
    assert [pod["is_reliable"] for pod in list_facts(bench, WATCH_TOPIC)[0]["pods"]] == [True] * 3


def test_login_that_may_not_watch_falls_back_to_timestamps(bench):
    bench.kube.api.denied.add(("watch", "pods"))
    bench.watcher.startup_watcher.open_watch(STEP, threading.Event())
    result = finish_node(bench)
    assert (result.verdict, result.metrics["pods_not_started_count"]) == (Verdict.PASS, 0)
    assert list_facts(bench, WATCH_STATUS_TOPIC) == [{"problem": "this login may not watch pods"}]


def test_i4_pods_of_a_broken_watch_are_unknown(bench):
    bench.watcher.startup_watcher.open_watch(STEP, threading.Event())
    send_created_pods(bench)
    send_chunk(bench, b"<html>\n")
    assert finish_node(bench).metrics["pods_not_started_count"] == 0
    assert "malformed" in list_facts(bench, WATCH_STATUS_TOPIC)[-1]["problem"]
    assert [pod["is_reliable"] for pod in list_facts(bench, WATCH_TOPIC)[0]["pods"]] == [False] * 3


@pytest.mark.parametrize(("is_halted", "problem"), [(True, "the run was stopped"), (False, "did not open within")])
def test_hanging_watch_holds_up_neither_a_stop_nor_the_step(bench, monkeypatch, is_halted, problem):
    release, open_stream = threading.Event(), bench.kube.api.open_stream
    monkeypatch.setattr(startup_watcher, "OPEN_DEADLINE_S", 60.0 if is_halted else 0.01)
    monkeypatch.setattr(bench.kube.api, "open_stream", lambda *a, **k: release.wait(60) and open_stream(*a, **k))
    halted = threading.Event()
    if is_halted:
        halted.set()
    bench.watcher.startup_watcher.open_watch(STEP, halted)
    release.set()
    assert problem in list_facts(bench, WATCH_STATUS_TOPIC)[0]["problem"]


def test_stop_ends_the_delay_before_a_density_step(bench, monkeypatch):
    monkeypatch.setattr(startup_watcher, "compute_start_delay_s", lambda index: 3600.0)
    halted = threading.Event()
    opener = threading.Thread(target=bench.watcher.startup_watcher.open_watch, args=(STEP, halted), daemon=True)
    opener.start()
    opener.join(0.05)
    assert not list_facts(bench, WATCH_STATUS_TOPIC)
    halted.set()
    opener.join(10)
    assert list_facts(bench, WATCH_STATUS_TOPIC) == [{"problem": "the run was stopped"}]


def test_other_kinds_are_not_watched(bench):
    bench.watcher.startup_watcher.open_watch(make_step(kind="cpu"), threading.Event())
    assert not [request for request in bench.kube.api.requests if "watch" in request.query]


def test_logs_of_idle_pods_that_succeeded_are_not_read(bench):
    assert finish_node(bench).verdict is Verdict.PASS
    assert not [request for request in bench.kube.api.requests if request.path.endswith("/log")]


@pytest.mark.parametrize("first", [0, 7, 62])
def test_five_consecutive_steps_cover_the_relist_period(first):
    delays_s = sorted(compute_start_delay_s(index) for index in range(first, first + 5))
    assert delays_s[0] >= 0
    assert delays_s[-1] < RELIST_PERIOD_S
    gaps_s = [later - earlier for earlier, later in pairwise((*delays_s, delays_s[0] + RELIST_PERIOD_S))]
    assert max(gaps_s) < RELIST_PERIOD_S / 4
