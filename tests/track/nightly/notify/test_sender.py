"""Posting to slow, silent, broken or missing servers: within the budget, and without leaking secrets."""

import socket
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor import __version__
from stressor.access.net.client import WebClient, parse_server_url
from stressor.access.net.http import parse_retry_after
from stressor.measure.notify import sender
from stressor.measure.notify.sender import PostBatch, deliver_batches
from tests.support.http_recorder import HttpRecorder, RecordedRequest, build_response, serve_recorder
from tests.support.thread_limits import exhaust_threads

SECRET = "/services/T0/B0/s3cret"


def post_batches(batches, budget_s):
    return tuple(failure.text for failure in deliver_batches(batches, budget_s))


def build_batch(url: str, *bodies: bytes, name: str = "webhook chat") -> PostBatch:
    return PostBatch(WebClient(name, parse_server_url(f"{url}{SECRET}", "")), "", lambda: bodies or (b"{}",))


def never_respond(box: HttpRecorder, _: RecordedRequest) -> bytes:
    box.closing.wait(10)
    return b""


def respond_truncated(_: HttpRecorder, __: RecordedRequest) -> bytes:
    return build_response(200, b"ok").replace(b"Length: 2", b"Length: 99")


def echo_request(_: HttpRecorder, got: RecordedRequest) -> bytes:
    return f"{got.method} {got.path} HTTP/1.1\r\n\r\n".encode()


def respond_with(status: int, *head: str) -> Callable[[HttpRecorder, RecordedRequest], bytes]:
    return lambda _, __: build_response(status, b"", *head)


def test_messages_arrive_in_order_without_problems() -> None:
    with serve_recorder() as chat, serve_recorder() as tickets:
        assert post_batches((build_batch(chat.url, b"1", b"2"), build_batch(tickets.url, b"3")), 10.0) == ()
    assert [item.body for item in chat.requests] == [b"1", b"2"]
    assert [(item.method, item.path, item.body) for item in tickets.requests] == [("POST", SECRET, b"3")]


@pytest.mark.parametrize(
    ("respond", "reason"),
    [
        (respond_with(404), "HTTP 404"),
        (respond_with(302, "Location: /elsewhere"), "HTTP 302: redirects are not followed"),
        (respond_truncated, "the response ended 97 bytes early"),
        (echo_request, "incomplete HTTP response"),
    ],
)
def test_failure_is_reported_without_the_url(
    respond: Callable[[HttpRecorder, RecordedRequest], bytes], reason: str
) -> None:
    with serve_recorder(respond) as chat:
        (problem,) = post_batches((build_batch(chat.url, b"1", b"2"),), 10.0)
        assert len(chat.requests) == 1, "no redirect is followed, and only 429 and 5xx are retried"
    assert problem.startswith(f"webhook chat: 2 message(s) may not have arrived: {reason}")
    assert "127.0.0.1" not in problem
    assert "s3cret" not in problem


def test_refused_connection_is_reported() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
    (problem,) = post_batches((build_batch(f"http://127.0.0.1:{port}"),), 1.0)
    assert problem == "webhook chat: 1 message(s) may not have arrived: Connection refused"


@pytest.mark.slow
def test_silent_server_delays_neither_others_nor_caller() -> None:
    began_s = time.monotonic()
    with serve_recorder(never_respond) as chat, serve_recorder() as tickets:
        batches = [build_batch(chat.url, b"1", b"2") for _ in range(5)]
        problems = post_batches((*batches, build_batch(tickets.url)), 1.0)
        assert time.monotonic() - began_s < 4.0
        assert len(problems) == 5
        assert problems[0].startswith("webhook chat: 2 message(s) may not have arrived: ")
        assert len(tickets.requests) == 1


def test_slow_body_builder_is_abandoned_at_deadline() -> None:
    read = threading.Event()

    def write() -> tuple[bytes, ...]:
        read.wait(10)
        return ()

    began_s = time.monotonic()
    grafana = WebClient("Grafana", parse_server_url("http://127.0.0.1:9", ""))
    problems = post_batches((PostBatch(grafana, "", write),), 0.1)
    assert time.monotonic() - began_s < 4.0
    assert problems == ("Grafana: nothing was sent: timed out",)
    read.set()


def test_http_429_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sender, "MIN_POST_INTERVAL_S", 0.01)

    def rate_limit_second(box: HttpRecorder, _: RecordedRequest) -> bytes:
        return build_response(429 if len(box.requests) == 2 else 200)

    with serve_recorder(rate_limit_second) as chat:
        assert post_batches((build_batch(chat.url, b"1", b"2", b"3"),), 10.0) == ()
    assert [item.body for item in chat.requests] == [b"1", b"2", b"2", b"3"]


def test_thread_start_failure_is_reported() -> None:
    with exhaust_threads():
        (problem,) = post_batches((build_batch("http://127.0.0.1:9"),), 0.2)
    assert problem.endswith("cannot start a thread")


@pytest.fixture
def waits(monkeypatch):
    """Record the sender's pauses instead of sleeping."""
    recorded = []
    monkeypatch.setattr(sender, "time", SimpleNamespace(sleep=recorded.append, time=time.time))
    return recorded


@pytest.mark.parametrize("status", [429, 503])
def test_retry_waits_as_long_as_retry_after_asks(status, waits):
    def rate_limit_first(box, _):
        return build_response(status, b"", "retry-after: 3") if len(box.requests) == 1 else build_response(200)

    with serve_recorder(rate_limit_first) as chat:
        assert post_batches((build_batch(chat.url),), 10.0) == ()
    assert (waits, len(chat.requests)) == ([3.0], 2)


def test_retry_after_beyond_the_budget_gives_up_at_once(waits):
    with serve_recorder(respond_with(429, "Retry-After: 30")) as chat:
        (problem,) = post_batches((build_batch(chat.url, b"1", b"2"),), 10.0)
    assert (waits, len(chat.requests)) == ([], 1)
    assert "2 message(s) may not have arrived: HTTP 429; a retry must wait 30 s" in problem


@pytest.mark.usefixtures("waits")
def test_a_server_error_is_retried_once():
    with serve_recorder(lambda box, _: build_response(503 if len(box.requests) == 1 else 200)) as chat:
        assert post_batches((build_batch(chat.url, b"1", b"2"),), 2.0) == ()
    assert [request.body for request in chat.requests] == [b"1", b"1", b"2"]
    with serve_recorder(respond_with(500)) as chat:
        problems = post_batches((build_batch(chat.url, b"1", b"2"),), 10.0)
    assert problems == ("webhook chat: 2 message(s) may not have arrived: HTTP 500",)
    assert len(chat.requests) == 2


@pytest.mark.parametrize(("budget_s", "expected_waits"), [(60.0, [1, 2, 4, 8, 15, 15]), (7.0, [1, 2, 4])])
def test_reconnects_double_their_wait_while_it_fits_the_budget(budget_s, expected_waits, waits):
    with serve_recorder(lambda box, _: b"" if len(box.requests) <= 6 else build_response(200)) as chat:
        failures = deliver_batches((replace(build_batch(chat.url), reconnects=True),), budget_s)
    assert waits == expected_waits
    assert [failure.is_unreachable for failure in failures] == ([] if budget_s == 60.0 else [True])


def test_messages_are_paced(waits):
    with serve_recorder() as chat:
        assert post_batches((replace(build_batch(chat.url, b"1", b"2", b"3"), interval_s=1.0),), 10.0) == ()
    assert waits == [1.0, 1.0]


@pytest.mark.parametrize(
    ("header", "wait_s"),
    [
        (" 30 ", 30),
        ("1.5", 1.5),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 60),
        ("Thu Jan  1 00:02:00 1970", 60),
        ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
        *((malformed, 0) for malformed in ("", "soon", "-5", "nan")),
    ],
)
def test_retry_after_is_seconds_or_a_date(header, wait_s):
    assert parse_retry_after(header, now_unix_s=60.0) == wait_s


def test_requests_name_stressor_as_their_user_agent():
    with serve_recorder() as chat:
        post_batches((build_batch(chat.url),), 10.0)
    assert chat.requests[0].user_agent == f"stressor/{__version__}"
