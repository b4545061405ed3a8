"""Silences for a run, with a real child process and a fake Alertmanager."""

import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.net.client import WebClient, parse_server_url
from stressor.measure.notify import alertmanager
from stressor.measure.notify.alertmanager import AlertmanagerClient, is_live_child, read_started_run, silence_alerts
from stressor.measure.notify.silence_rules import AlertMatcher
from tests.support.fake_alertmanager import FakeAlertmanager
from tests.support.http_recorder import HttpRecorder, RecordedRequest, build_response, serve_recorder
from tests.support.journals import HEADER, PLAN, build_passed_run, encode_journal
from tests.support.thread_limits import exhaust_threads


@pytest.fixture(autouse=True)
def _shorten_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(alertmanager, "POLL_INTERVAL_S", 0.01)
    monkeypatch.setattr(alertmanager, "SHUTDOWN_WAIT_S", 0.2)


PLANNED = encode_journal(build_passed_run())
MATCHERS = (AlertMatcher("cluster", "staging"), AlertMatcher("severity", "critical", is_equal=False))


@contextmanager
def start_child() -> Iterator[subprocess.Popen[bytes]]:
    """A process that lives until it is ended."""
    argv = (sys.executable, "-S", "-c", "import sys; sys.stdin.read()")
    with subprocess.Popen(argv, stdin=subprocess.PIPE) as process:
        yield process


def write_journal(runs: Path, name: str, pid: int, text: bytes = PLANNED) -> None:
    (runs / name).mkdir(parents=True)
    text = text.replace(b'"pid": 7', b'"pid": %d' % pid)
    text = text.replace(HEADER.run.encode(), name.encode())
    (runs / name / "journal.jsonl").write_bytes(text)


def wait_for(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + 10
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.01)


def build_client(url: str) -> AlertmanagerClient:
    return AlertmanagerClient(WebClient("Alertmanager", parse_server_url(url, "")), MATCHERS)


def test_child_run_is_silenced_until_it_ends(tmp_path: Path) -> None:
    """The silence expires at the run's deadline, and other processes' runs get none."""
    messages: list[str] = []
    manager = FakeAlertmanager()
    with serve_recorder(manager.handle_request) as box, start_child() as run:
        # In a container, every nightly run may have the same PID.
        write_journal(tmp_path, "before", run.pid)
        with silence_alerts(build_client(box.url), tmp_path, messages.append):
            write_journal(tmp_path, "foreign", 1)
            time.sleep(5 * alertmanager.POLL_INTERVAL_S)
            write_journal(tmp_path, "ours", run.pid)
            wait_for(lambda: messages)
            assert manager.expired_ids == []
            run.communicate()
            wait_for(lambda: manager.expired_ids)
    (silence,) = manager.silences
    assert [item["isEqual"] for item in silence["matchers"]] == [True, False]
    assert silence["endsAt"] == "2026-09-21T14:17:55.000+00:00", "the plan's deadline"
    assert silence["comment"] == "stressor run ours: suite demo on lab"
    assert manager.expired_ids == ["s1"]
    assert messages == ["alerts are silenced until 2026-09-21T14:17:55Z at the latest: silence s1"]


def test_silence_ends_with_the_block_while_run_continues(tmp_path: Path) -> None:
    messages: list[str] = []
    manager = FakeAlertmanager()
    with serve_recorder(manager.handle_request) as box, start_child() as run:
        with silence_alerts(build_client(box.url), tmp_path, messages.append):
            write_journal(tmp_path, "ours", run.pid)
            wait_for(lambda: messages)
        assert manager.expired_ids == ["s1"]


def test_old_alertmanager_gets_no_silence(tmp_path: Path) -> None:
    messages: list[str] = []
    manager = FakeAlertmanager(version="0.21.0")
    with (
        serve_recorder(manager.handle_request) as box,
        silence_alerts(build_client(box.url), tmp_path, messages.append),
        start_child() as run,
    ):
        write_journal(tmp_path, "ours", run.pid)
        wait_for(lambda: messages)
    assert manager.silences == []
    assert messages[0].endswith("Alertmanager is version 0.21: upgrade it to 0.22 or newer")


def test_unresponsive_alertmanager_does_not_delay_exit(tmp_path: Path) -> None:
    messages: list[str] = []

    def never_respond(box: HttpRecorder, _: RecordedRequest) -> bytes:
        box.closing.wait(10)
        return b""

    with serve_recorder(never_respond) as box, start_child() as run:
        with silence_alerts(build_client(box.url), tmp_path, messages.append):
            write_journal(tmp_path, "ours", run.pid)
            wait_for(lambda: box.requests)
            began_s = time.monotonic()
        assert time.monotonic() - began_s < 4.0
        assert messages == ["Alertmanager did not respond: alerts may stay silenced until the run's deadline"]


def echo_token_in_body(_: HttpRecorder, got: RecordedRequest) -> bytes:
    if got.method == "GET":
        return FakeAlertmanager().handle_request(_, got)
    return build_response(403, f"not with {got.authorization}".encode())


def echo_token_as_status(_: HttpRecorder, got: RecordedRequest) -> bytes:
    return f"{got.authorization}\r\n\r\n".encode()


@pytest.mark.parametrize("respond", [echo_token_in_body, echo_token_as_status])
def test_echoed_token_is_not_printed(tmp_path: Path, respond: Callable[[HttpRecorder, RecordedRequest], bytes]) -> None:
    messages: list[str] = []
    with serve_recorder(respond) as box, start_child() as run:
        web = replace(build_client(box.url).web, token="s3cret")
        with silence_alerts(AlertmanagerClient(web, MATCHERS), tmp_path, messages.append):
            write_journal(tmp_path, "ours", run.pid)
            wait_for(lambda: messages)
        assert box.requests[-1].authorization == "Bearer s3cret"
    (line,) = messages
    assert line.startswith("could not silence alerts (any silence that was created ends at 2026-09-21T14:17:55Z): ")
    assert "s3cret" not in line


def test_run_without_deadline_gets_a_warning_and_no_silence(tmp_path: Path) -> None:
    messages: list[str] = []
    manager = FakeAlertmanager()
    with (
        serve_recorder(manager.handle_request) as box,
        start_child() as run,
        silence_alerts(build_client(box.url), tmp_path, messages.append),
    ):
        write_journal(tmp_path, "ours", run.pid, PLANNED.replace(b"deadline_s", b"other_s"))
        time.sleep(5 * alertmanager.POLL_INTERVAL_S)
    assert manager.silences == []
    assert messages == ["alerts were not silenced: the run's deadline was not known"]


def test_failed_expiry_prints_the_silence_id(tmp_path: Path) -> None:
    messages: list[str] = []

    def fail_delete(box: HttpRecorder, got: RecordedRequest) -> bytes:
        return build_response(500) if got.method == "DELETE" else FakeAlertmanager().handle_request(box, got)

    with (
        serve_recorder(fail_delete) as box,
        start_child() as run,
        silence_alerts(build_client(box.url), tmp_path, messages.append),
    ):
        write_journal(tmp_path, "ours", run.pid)
        wait_for(lambda: messages)
    warning = "alerts may be silenced until 2026-09-21T14:17:55Z: HTTP 500"
    assert messages[1:] == [f"{warning}; to end the silence: amtool silence expire s1"]


def test_thread_start_failure_is_only_a_warning(tmp_path: Path) -> None:
    messages: list[str] = []
    with exhaust_threads(), silence_alerts(build_client("http://127.0.0.1:9"), tmp_path, messages.append):
        pass
    assert messages == ["alerts are not silenced: cannot start a thread"]


def test_run_is_detected_once_its_plan_is_written(tmp_path: Path) -> None:
    journal = tmp_path / "journal.jsonl"
    assert read_started_run(journal) is None
    header, plan = encode_journal(build_passed_run()).splitlines(keepends=True)[:2]
    journal.write_bytes(header + plan[:-9])
    assert read_started_run(journal) is None
    journal.write_bytes(header + plan)
    run = read_started_run(journal)
    assert run is not None
    assert run.end_unix_s == HEADER.anchor_unix_s + PLAN.deadline_s


def test_only_a_running_child_is_a_live_child() -> None:
    with start_child() as process:
        assert is_live_child(process.pid)
        assert process.stdin is not None
        process.stdin.close()
        wait_for(lambda: not is_live_child(process.pid))
    assert not is_live_child(1)
    assert not is_live_child(2**30)
