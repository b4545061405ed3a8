"""Posting to slow, silent, broken or missing servers: within the budget, and without leaking secrets."""

import socket
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor import __version__
from stressor.engine import posting
from stressor.engine.posting import Letter, parse_retry_after, post_all
from stressor.remote.web import Web, address
from tests.inboxes import Inbox, Received, answer, inbox
from tests.threads import no_threads

SECRET = "/services/T0/B0/s3cret"


def letter(url: str, *bodies: bytes, name: str = "webhook chat") -> Letter:
    return Letter(Web(name, address(f"{url}{SECRET}", "")), "", lambda: bodies or (b"{}",))


def silent(box: Inbox, _: Received) -> bytes:
    box.closing.wait(10)
    return b""


def truncated(_: Inbox, __: Received) -> bytes:
    return answer(200, b"ok").replace(b"Length: 2", b"Length: 99")


def echoing(_: Inbox, got: Received) -> bytes:
    return f"{got.method} {got.path} HTTP/1.1\r\n\r\n".encode()


def says(status: int, *head: str) -> Callable[[Inbox, Received], bytes]:
    return lambda _, __: answer(status, b"", *head)


def test_messages_arrive_in_their_order_and_nothing_is_said() -> None:
    with inbox() as chat, inbox() as tickets:
        assert post_all((letter(chat.url, b"1", b"2"), letter(tickets.url, b"3")), 10.0) == ()
    assert [one.body for one in chat.got] == [b"1", b"2"]
    assert [(one.method, one.path, one.body) for one in tickets.got] == [("POST", SECRET, b"3")]


@pytest.mark.parametrize(
    ("say", "why"),
    [
        (says(404), "HTTP 404"),
        (says(302, "Location: /elsewhere"), "HTTP 302: redirects are not followed"),
        (truncated, "the answer ended 97 bytes early"),
        (echoing, "no whole answer"),
    ],
)
def test_what_goes_wrong_is_said_without_the_address(say: Callable[[Inbox, Received], bytes], why: str) -> None:
    with inbox(say) as chat:
        (said,) = post_all((letter(chat.url, b"1", b"2"),), 10.0)
        assert len(chat.got) == 1, "no redirect is followed, and only 429 and 5xx are retried"
    assert said.startswith(f"webhook chat: 2 message(s) may not have arrived: {why}")
    assert "127.0.0.1" not in said
    assert "s3cret" not in said


def test_nobody_there_is_said() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
    (said,) = post_all((letter(f"http://127.0.0.1:{port}"),), 1.0)
    assert said == "webhook chat: 1 message(s) may not have arrived: Connection refused"


@pytest.mark.slow
def test_one_who_is_silent_holds_up_no_other_and_not_the_caller() -> None:
    began_s = time.monotonic()
    with inbox(silent) as chat, inbox() as tickets:
        letters = [letter(chat.url, b"1", b"2") for _ in range(5)]
        said = post_all((*letters, letter(tickets.url)), 1.0)
        assert time.monotonic() - began_s < 4.0
        assert len(said) == 5
        assert said[0].startswith("webhook chat: 2 message(s) may not have arrived: ")
        assert len(tickets.got) == 1


def test_a_journal_that_takes_long_to_read_is_not_waited_for() -> None:
    read = threading.Event()

    def write() -> tuple[bytes, ...]:
        read.wait(10)
        return ()

    began_s = time.monotonic()
    grafana = Web("Grafana", address("http://127.0.0.1:9", ""))
    said = post_all((Letter(grafana, "", write),), 0.1)
    assert time.monotonic() - began_s < 4.0
    assert said == ("Grafana: nothing was sent: timed out",)
    read.set()


def test_who_wants_fewer_messages_a_second_gets_them(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(posting, "PAUSE_S", 0.01)

    def busy(box: Inbox, _: Received) -> bytes:
        return answer(429 if len(box.got) == 2 else 200)

    with inbox(busy) as chat:
        assert post_all((letter(chat.url, b"1", b"2", b"3"),), 10.0) == ()
    assert [one.body for one in chat.got] == [b"1", b"2", b"2", b"3"]


def test_a_machine_without_threads_is_said() -> None:
    with no_threads():
        (said,) = post_all((letter("http://127.0.0.1:9"),), 0.2)
    assert said.endswith("cannot start a thread")


@pytest.fixture
def waits(monkeypatch):
    """Record the sender's pauses instead of sleeping."""
    recorded = []
    monkeypatch.setattr(posting, "time", SimpleNamespace(sleep=recorded.append, time=time.time))
    return recorded


@pytest.mark.parametrize("status", [429, 503])
def test_retry_waits_as_long_as_retry_after_asks(status, waits):
    def limited(box, _):
        return answer(status, b"", "retry-after: 3") if len(box.got) == 1 else answer(200)

    with inbox(limited) as chat:
        assert post_all((letter(chat.url),), 10.0) == ()
    assert (waits, len(chat.got)) == ([3.0], 2)


def test_retry_after_beyond_the_budget_gives_up_at_once(waits):
    with inbox(says(429, "Retry-After: 30")) as chat:
        (problem,) = post_all((letter(chat.url, b"1", b"2"),), 10.0)
    assert (waits, len(chat.got)) == ([], 1)
    assert "2 message(s) may not have arrived: HTTP 429; a retry must wait 30 s" in problem


@pytest.mark.usefixtures("waits")
def test_a_server_error_is_retried_once():
    with inbox(lambda box, _: answer(503 if len(box.got) == 1 else 200)) as chat:
        assert post_all((letter(chat.url, b"1", b"2"),), 2.0) == ()
    assert [request.body for request in chat.got] == [b"1", b"1", b"2"]
    with inbox(says(500)) as chat:
        problems = post_all((letter(chat.url, b"1", b"2"),), 10.0)
    assert problems == ("webhook chat: 2 message(s) may not have arrived: HTTP 500",)
    assert len(chat.got) == 2


def test_messages_are_paced(waits):
    with inbox() as chat:
        assert post_all((replace(letter(chat.url, b"1", b"2", b"3"), interval_s=1.0),), 10.0) == ()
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
    with inbox() as chat:
        post_all((letter(chat.url),), 10.0)
    assert chat.got[0].user_agent == f"stressor/{__version__}"
