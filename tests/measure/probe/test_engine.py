"""The probe's engine against a server on loopback."""

import itertools
import math
import random
import socket
import threading
import time
from collections import Counter

import pytest

from stressor.access.kube.connection import ApiServerCredentials, ApiTarget, load_credentials
from stressor.access.kube.credentials import StaticSource
from stressor.access.kube.model import Credential
from stressor.base.model.signals import ProbeVerb
from stressor.base.stats.latency import list_latencies_s
from stressor.measure.probe import spec
from stressor.measure.probe.engine import (
    ProbeEngine,
    ProbeServer,
    ProbeSettings,
    generate_schedule,
    read_boot_time_s,
)
from stressor.measure.probe.messages import Grant, receive_message, send_message
from stressor.measure.probe.pool import WARM_CONNECTIONS
from tests.contract.kube.test_readyz import GOOD, login, serve_tls
from tests.measure.probe.api_server import RecordingServer, wait_until
from tests.support.probe_runs import measure_latency


def build_server(url: str, objects: int = spec.OBJECTS_PER_SERVER) -> ProbeServer:
    credentials = load_credentials(login(GOOD, server=url, user={"token": "secret"}))
    return ProbeServer("cp", ApiTarget(url, credentials), "ns", spec.list_object_names(0)[:objects])


def test_i10_schedule_keeps_the_declared_rate_and_mix_at_random_intervals():
    requests = list(itertools.islice(generate_schedule(spec.VERB_MIX, lambda: 10.0, 0.0, random.Random(1)), 1000))
    intervals_s = [b.due_s - a.due_s for a, b in itertools.pairwise(requests)]
    assert requests[-1].due_s == pytest.approx(100.0, rel=0.03)
    assert (min(intervals_s), max(intervals_s)) == pytest.approx((0.05, 0.15), abs=0.002)
    assert Counter(r.verb for r in requests) == {ProbeVerb.WRITE: 600, ProbeVerb.GET: 300, ProbeVerb.LIST: 100}


@pytest.mark.slow
def test_requests_are_timed_on_kept_connections_and_each_write_changes_the_object(tmp_path):
    api = RecordingServer(lambda request: time.sleep(0.02 * (request.method == "PATCH")) or 200)
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        settings = ProbeSettings(20.0, timeout_s=2.0)
        windows = measure_latency([build_server(f"{url}/k8s/clusters/c")], settings, 2.0)
    assert len(list_latencies_s(windows)) == len(api.requests) > len(api.connections)
    assert {(r.method, r.path.removeprefix("/k8s/clusters/c/api/v1/namespaces/ns/")) for r in api.requests} == {
        *(("PATCH", f"configmaps/{name}") for name in spec.list_object_names(0)),
        ("GET", "configmaps/stressor-probe-0"),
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
        windows = measure_latency([build_server(url)], ProbeSettings(40.0, max_in_flight=3), 1.0)
        released.set()
    assert len(api.requests) == sum(window.timeouts for window in windows) == 3
    assert not any(window.counts or window.errors for window in windows)
    assert sum(window.skipped for window in windows) > 22


@pytest.mark.slow
def test_i10_hung_writes_are_capped_and_leave_connections_for_reads(tmp_path):
    released = threading.Event()
    api = RecordingServer(lambda request: (request.method == "GET" or released.wait(30.0)) and 200)
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        windows = measure_latency([build_server(url)], ProbeSettings(40.0), 1.0)
        released.set()
    paths = [request.path for request in api.requests if request.method == "PATCH"]
    assert len(paths) == len(set(paths)) == spec.OBJECTS_PER_SERVER
    assert {window.verb for window in windows if window.counts} == {ProbeVerb.GET, ProbeVerb.LIST}


def measure_writes(tmp_path, objects, get_delay_s, duration_s):
    api = RecordingServer(lambda request: time.sleep(get_delay_s(request) * (request.method == "PATCH")) or 200)
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        windows = measure_latency([build_server(url, objects)], ProbeSettings(10.0), duration_s)
    return [window for window in windows if window.verb is ProbeVerb.WRITE]


@pytest.mark.slow
@pytest.mark.parametrize("objects", [1, 12])
@pytest.mark.parametrize("delay_s", [0.4, 0.9, 2.0])
def test_constant_delay_is_a_miss_only_above_the_timeout(tmp_path, objects, delay_s):
    writes = measure_writes(tmp_path, objects, lambda _: delay_s, 3.0)
    assert {math.isinf(latency_s) for latency_s in list_latencies_s(writes)} == {delay_s > 1.0}
    # With one object, writes of 0.4 s only sometimes fill the cap.
    if (objects, delay_s) != (1, 0.4):
        assert any(window.skipped for window in writes) == (objects == 1)
    assert not any(window.errors for window in writes)


@pytest.mark.slow
@pytest.mark.parametrize("objects", [1, 12])
def test_hang_shows_as_timeouts_from_its_start_to_its_end(tmp_path, objects):
    start_s = math.ceil(read_boot_time_s()) + 1.0
    end_s = start_s + 5.0
    writes = measure_writes(tmp_path, objects, lambda request: 10.0 * (start_s <= request.at_s < end_s), 9.0)
    missed = [window for window in writes if window.timeouts]
    assert (missed[0].from_s, missed[-1].to_s) == pytest.approx((start_s, end_s), abs=1.0)
    assert any(window.counts for window in writes if end_s <= window.from_s < end_s + 2.0)
    assert missed[0].first_error == "timeout: no response within 1 s"


@pytest.mark.slow
def test_server_that_completes_no_handshake_gives_timeouts():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = build_server(f"https://127.0.0.1:{listener.getsockname()[1]}")
        windows = measure_latency([server], ProbeSettings(10.0), 4.0)
    assert sum(window.timeouts for window in windows) > spec.MAX_IN_FLIGHT
    assert not any(window.counts or window.errors for window in windows)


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


@pytest.mark.slow
def test_one_object_is_enough_for_writes_that_overlap(tmp_path):
    writes = measure_writes(tmp_path, 1, lambda _: 0.18, 2.0)
    assert writes
    assert not any(window.skipped or window.timeouts for window in writes)


@pytest.mark.slow
def test_write_that_another_overtook_on_its_object_is_no_miss(tmp_path):
    delays_s = iter([2.0])
    writes = measure_writes(tmp_path, 1, lambda request: next(delays_s, 0.0) if request.body else 0.0, 2.0)
    assert any(window.skipped for window in writes)
    assert not any(window.timeouts for window in writes)


@pytest.mark.slow
@pytest.mark.parametrize("lifetime_s", [-60, 3600])
def test_rejected_credential_is_a_miss_unless_it_has_expired(tmp_path, lifetime_s):
    sender, receiver = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with sender, receiver:
        send_message(sender, Credential("Bearer t", expires_unix_s=time.time() + lifetime_s))
        credentials = ApiServerCredentials(StaticSource(receive_message(receiver)), GOOD.certificate, "localhost")
    with serve_tls(GOOD, tmp_path, RecordingServer(lambda _: 401).serve) as url:
        server = ProbeServer("cp", ApiTarget(url, credentials), "ns", ["object"])
        windows = measure_latency([server], ProbeSettings(10.0), 0.6)
    assert any(window.errors for window in windows) is (lifetime_s > 0)
    assert any("expired" in window.first_error for window in windows) is (lifetime_s < 0)
    assert not any(window.counts or window.timeouts for window in windows)
