"""The probe's engine against a server on loopback."""

import itertools
import math
import random
import threading
import time
from collections import Counter

import pytest

from stressor.kube.connection import ApiTarget, load_credentials
from stressor.model import ProbeVerb
from stressor.probe.engine import (
    WARM_CONNECTIONS,
    ProbeEngine,
    ProbeServer,
    ProbeSettings,
    generate_schedule,
    measure_latency,
    read_boot_time_s,
)
from stressor.probe.messages import Grant
from stressor.stats.latency import list_latencies_s
from tests.contract.kube.test_readyz import GOOD, login, serve_tls
from tests.probe.api_server import RecordingServer, wait_until


def build_server(url: str) -> ProbeServer:
    credentials = load_credentials(login(GOOD, server=url, user={"token": "secret"}))
    return ProbeServer("cp", ApiTarget(url, credentials), "ns", "object")


def test_i10_schedule_keeps_the_declared_rate_and_mix_at_random_intervals():
    requests = list(itertools.islice(generate_schedule(ProbeSettings(10.0), 0.0, random.Random(1)), 1000))
    intervals_s = [b.due_s - a.due_s for a, b in itertools.pairwise(requests)]
    assert requests[-1].due_s == pytest.approx(100.0, rel=0.03)
    assert (min(intervals_s), max(intervals_s)) == pytest.approx((0.05, 0.15), abs=0.002)
    assert Counter(r.verb for r in requests) == {ProbeVerb.WRITE: 600, ProbeVerb.GET: 300, ProbeVerb.LIST: 100}


@pytest.mark.slow
def test_requests_are_timed_on_kept_connections_and_each_write_changes_the_object(tmp_path):
    api = RecordingServer(lambda request: time.sleep(0.02 * (request.method == "PATCH")) or 200)
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        settings = ProbeSettings(20.0, timeout_s=2.0)
        windows = measure_latency([build_server(f"{url}/k8s/clusters/c")], settings, 1.2)
    assert len(list_latencies_s(windows)) == len(api.requests) > len(api.connections)
    assert {(r.method, r.path.removeprefix("/k8s/clusters/c/api/v1/namespaces/ns/")) for r in api.requests} == {
        ("PATCH", "configmaps/object"),
        ("GET", "configmaps/object"),
        ("GET", "resourcequotas"),
    }
    bodies = [request.body for request in api.requests if request.method == "PATCH"]
    writes_s = list_latencies_s(window for window in windows if window.verb is ProbeVerb.WRITE)
    assert len(set(bodies)) == len(bodies) == len(writes_s)
    assert 0.0198 <= min(writes_s) <= max(writes_s) < math.inf


@pytest.mark.slow
def test_i10_hung_server_gets_no_more_than_the_cap_and_every_request_is_a_timeout(tmp_path):
    released = threading.Event()
    api = RecordingServer(lambda _: released.wait(30.0) and 200)
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        windows = measure_latency([build_server(url)], ProbeSettings(40.0, timeout_s=0.3, max_in_flight=3), 1.0)
        released.set()
    assert len(api.requests) == 3
    assert not any(window.counts or window.errors for window in windows)
    assert sum(window.timeouts for window in windows) > 25


@pytest.mark.slow
def test_i10_hung_writes_are_capped_and_leave_connections_for_reads(tmp_path):
    released = threading.Event()
    api = RecordingServer(lambda request: (request.method == "GET" or released.wait(30.0)) and 200)
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        windows = measure_latency([build_server(url)], ProbeSettings(10.0), 1.5)
        released.set()
    assert Counter(request.method for request in api.requests)["PATCH"] == 4
    assert {window.verb for window in windows if window.counts} == {ProbeVerb.GET, ProbeVerb.LIST}


@pytest.mark.slow
@pytest.mark.parametrize("status", [429, None], ids=["throttled", "closed"])
def test_i10_failed_request_is_counted_and_not_retried(tmp_path, status):
    api = RecordingServer(lambda _: status)
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        windows = measure_latency([build_server(url)], ProbeSettings(10.0, (ProbeVerb.WRITE,)), 0.6)
    assert not any(window.counts for window in windows)
    assert 0 < len(api.requests) <= sum(window.errors + window.timeouts for window in windows)
    assert len({request.body for request in api.requests}) == len(api.requests)


@pytest.mark.slow
def test_i2_nothing_is_sent_without_a_grant_and_nothing_is_written_under_a_read_grant(tmp_path):
    api = RecordingServer()
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        engine = ProbeEngine([build_server(url)], ProbeSettings(50.0))
        engine.warm_up()
        threading.Thread(target=engine.run, args=(lambda _: None,), daemon=True).start()
        try:
            wait_until(lambda: len(api.connections) == WARM_CONNECTIONS)
            time.sleep(0.3)
            assert not api.requests
            engine.grant = Grant(read_boot_time_s() + 30.0, may_write=False)
            wait_until(lambda: len(api.requests) >= 20)
        finally:
            engine.stop()
    assert {request.method for request in api.requests} == {"GET"}
