"""Health checks against real servers on loopback: their signals, preflight, and what stays secret."""

import queue
import socket
import ssl
import threading
import time
from dataclasses import replace

import pytest

from stressor.base.common.clock import BootClock
from stressor.base.model.hosts import HealthCheck
from stressor.base.model.signals import Sample
from stressor.engine.signals import sampler
from stressor.engine.signals.health_reader import build_health_reader
from stressor.load.preflight import health_checks as preflight
from tests.support.certificates import write_certificate
from tests.support.http_recorder import build_response, serve_recorder

SECRET = "s3cr3t-9f2"
ENV = {"TOKEN": SECRET}


@pytest.fixture(autouse=True)
def shorten_period(monkeypatch):
    monkeypatch.setattr(preflight, "SCRAPE_PERIOD_S", 0.005)


def make_check(url, timeout_s=5.0, **changes):
    return replace(
        HealthCheck("shop", f"{url}/healthz", timeout_s, token_env="TOKEN", query=f"key={SECRET}"), **changes
    )


def read_check(check):
    """Return the result, the status and preflight's code. Nothing of either may have the secret."""
    samples = build_health_reader(check, ENV).read(0.0)
    (finding,) = preflight.check_services([check], ENV)
    assert SECRET not in f"{samples} {finding} {check}"
    return samples[0].value, samples[1].value, finding.code


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (build_response(200, SECRET.encode()), (1.0, 200, "")),
        (b"HTTP/1.1 204 No Content\r\n\r\n", (1.0, 204, "")),
        (b"HTTP/1.0 200 OK\r\n\r\nuntil closed", (1.0, 200, "")),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", (1.0, 200, "")),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n" + b"x" * 2**16, (1.0, 200, "")),
        (build_response(302, b"", f"Location: /login?{SECRET}"), (0.0, 302, "health-check-redirect")),
        (build_response(503, SECRET.encode()), (0.0, 503, "health-check-failing")),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n" + SECRET.encode(), (0.0, None, "health-check-failing")),
        (f"{SECRET} is no status line\r\n\r\n".encode(), (0.0, None, "health-check-failing")),
        (b"", (0.0, None, "health-check-failing")),
    ],
    ids=lambda value: repr(value)[:30],
)
def test_only_a_complete_2xx_answer_is_good(response, expected):
    with serve_recorder(lambda *_: response) as server:
        assert read_check(make_check(server.url)) == expected
    sent = {(request.method, request.path, request.authorization) for request in server.requests}
    assert sent == {("GET", f"/healthz?key={SECRET}", f"Bearer {SECRET}")}


def test_i4_server_that_hangs_gives_no_value_and_a_closed_port_a_failure():
    with serve_recorder(lambda server, _: server.closing.wait(10) and b"") as server:
        assert read_check(make_check(server.url, 0.05)) == (None, None, "health-check-failing")
    assert read_check(make_check(server.url)) == (0.0, None, "health-check-failing")


def test_one_failed_request_is_a_warning():
    with serve_recorder(lambda server, got: build_response(503 if server.requests[0] is got else 200)) as server:
        (finding,) = preflight.check_services([make_check(server.url)], ENV)
    assert (finding.level, finding.code) == ("warn", "health-check-unsteady")
    assert finding.text == "1 of 6 requests failed at a run's rate of one a second: shop returned HTTP 503"


@pytest.mark.slow
def test_preflight_meets_a_rate_limit_as_a_run_would(monkeypatch):
    monkeypatch.undo()
    allowed_s = [0.0]

    def allow_30_a_minute(*_):
        if time.monotonic() < allowed_s[0]:
            return build_response(429)
        allowed_s[0] = time.monotonic() + 2
        return build_response(200)

    started_s = time.monotonic()
    with serve_recorder(allow_30_a_minute) as server:
        (finding,) = preflight.check_services([make_check(server.url)], ENV)
    assert (finding.code, "HTTP 429" in finding.text) == ("health-check-unsteady", True)
    assert time.monotonic() - started_s >= 5


def test_token_file_may_be_renewed_or_vanish_during_a_run(tmp_path):
    path = tmp_path / "token"
    path.write_text("first")
    with serve_recorder() as server:
        reader = build_health_reader(make_check(server.url, token_env=None, token_file=str(path)), {})
        path.write_text("second")
        reader.read(0.0)
        path.unlink()
        reader.read(1.0)
    assert [request.authorization for request in server.requests] == ["Bearer second", "Bearer first"]


def test_certificate_is_verified_before_the_token_is_sent(tmp_path):
    certificate = write_certificate(tmp_path / "shop.pem", "CN=shop", 3600)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate)
    with serve_recorder(tls=tls) as server:
        assert (read_check(make_check(server.url)), server.requests) == ((0.0, None, "health-check-failing"), [])
        assert read_check(make_check(server.url, ca_file=str(certificate))) == (1.0, 200, "")


@pytest.mark.parametrize(
    "changes", [{"token_env": "UNSET"}, {"token_file": f"/no/such/{SECRET}"}, {"ca_file": "/no/such/ca.pem"}]
)
def test_unreadable_token_or_ca_file_fails_preflight(changes):
    (finding,) = preflight.check_services([make_check("https://127.0.0.1:1", **changes)], ENV)
    assert (finding.code, SECRET in str(finding)) == ("health-check-unusable", False)


def test_name_lookup_that_hangs_does_not_hold_up_preflight(monkeypatch):
    released = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: released.wait(30) and [(socket.AF_INET, -1, 0, "", ())])
    (finding,) = preflight.check_services([make_check("https://shop.invalid", 0.05)], ENV)
    released.set()
    assert finding.code == "health-check-failing"


def test_request_that_hangs_does_not_delay_the_next(monkeypatch):
    monkeypatch.setattr(sampler, "SCRAPE_PERIOD_S", 0.05)
    events, released, due_s = queue.SimpleQueue(), threading.Event(), []

    def read(at_s):
        due_s.append(at_s)
        if len(due_s) == 1:
            released.wait(30)
        return (Sample(at_s, "signal", "shop", at_s),)

    turns = sampler.Sampler(BootClock.start(), events)
    turns.start_in_turns("health", read, 3)
    sampled_s = [events.get(timeout=10).sample.value for _ in range(4)]
    turns.stop()
    released.set()
    assert due_s[0] not in sampled_s
    assert len({round(at_s, 3) for at_s in due_s}) == len(due_s)
