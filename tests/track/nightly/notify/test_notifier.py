"""`stressor nightly --notify`: what is sent, and that failures never change the exit code."""

import json
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import FrameType

import pytest
from click.testing import CliRunner, Result

from stressor.access.state.lifeline import get_journal_path
from stressor.base.stats.changepoint import detect_changes
from stressor.measure.notify import sender
from stressor.measure.report.results.phases import evaluate_phases
from stressor.track.history.service import load_run_from_journal
from stressor.track.nightly.cli import nightly_command
from stressor.track.nightly.notifier import Notifier
from stressor.track.nightly.render import render_nightly_junit, render_nightly_markdown
from stressor.track.nightly.result import NightlyResult, render_nightly_json, render_nightly_text
from tests.support.fake_alertmanager import FakeAlertmanager
from tests.support.http_recorder import HttpRecorder, RecordedRequest, build_response, serve_recorder
from tests.support.journals import HEADER, build_aborted_run, build_passed_run, encode_journal
from tests.support.nightly_runs import FIRST_START_S, write_journal
from tests.support.regression_history import SLOWER
from tests.track.nightly.test_render import build_nightly_result

HOOK = """\
webhooks:
  - {{name: chat, format: slack, url: {{file: hook.url}}}}
annotations:
  grafana: {}
  token: {{file: token}}
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    (tmp_path / "token").write_text("s3cret")
    return tmp_path


def build_notifier(folder: Path, url: str) -> Notifier:
    (folder / "hook.url").write_text(f"{url}/s3cret")
    (folder / "notify.yaml").write_text(HOOK.format(url))
    return Notifier.from_file(str(folder / "notify.yaml"))


def test_breach_is_sent_to_chat_and_annotated_in_grafana(folder: Path) -> None:
    path = get_journal_path(folder, HEADER.run)
    path.parent.mkdir(parents=True)
    path.write_bytes(encode_journal(build_passed_run()))
    with serve_recorder() as box:
        build_notifier(folder, box.url).send(NightlyResult(99, 60.0, HEADER.run), ("night.yaml", "--reason", "a b"))
    got = sorted(box.requests, key=lambda item: item.path)
    assert [item.path for item in got] == ["/api/annotations"] * 2 + ["/s3cret"]
    assert [item.authorization for item in got] == ["Bearer s3cret"] * 2 + [None]
    assert [item.json["tags"][-1] for item in got[:2]] == ["run", "phase:disk"]
    assert "a limit was breached and the load was stopped" in got[2].json["text"]
    assert "arguments: night.yaml --reason 'a b'" in got[2].json["text"]


def count_calls(function: Callable[..., object], action: Callable[[], object]) -> int:
    """Count the calls of `function` during `action`, in any thread and under any imported name."""
    calls = []

    def record_call(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code is function.__code__:
            calls.append(frame.f_code)

    threading.setprofile(record_call)
    sys.setprofile(record_call)
    try:
        action()
    finally:
        sys.setprofile(None)
        threading.setprofile(None)
    return len(calls)


def test_changes_are_detected_once_and_never_while_formatting(folder: Path) -> None:
    nightly = build_nightly_result(SLOWER + 1)
    detections = count_calls(detect_changes, partial(build_nightly_result, SLOWER + 1))
    assert detections == len(nightly.history.series)
    for render in (render_nightly_text, render_nightly_json, render_nightly_junit, render_nightly_markdown):
        assert count_calls(detect_changes, partial(render, nightly)) == 0
    with serve_recorder() as box:
        assert count_calls(detect_changes, partial(build_notifier(folder, box.url).send, nightly, ())) == 0
    assert box.requests[0].json["text"].count("Regression confirmed") == 1


def test_annotations_reuse_the_evaluated_run(folder: Path) -> None:
    write_journal(folder, HEADER.run, encode_journal(build_passed_run()), FIRST_START_S)
    nightly = NightlyResult(0, 60.0, HEADER.run, load_run_from_journal(get_journal_path(folder, HEADER.run)))
    with serve_recorder() as box:
        assert count_calls(evaluate_phases, partial(build_notifier(folder, box.url).send, nightly, ())) == 0
    # The webhook is sent at the same time, so it may arrive last.
    annotations = [item.json["text"] for item in box.requests if item.path == "/api/annotations"]
    assert annotations[-1] == f"phase disk of run {HEADER.run}: pass"


@pytest.mark.slow
@pytest.mark.parametrize("code", [98, 137])
def test_unproven_load_notifies_only_webhooks_within_urgent_budget(
    code: int, folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sender, "URGENT_SEND_BUDGET_S", 1.0)

    def never_respond(box: HttpRecorder, _: RecordedRequest) -> bytes:
        box.closing.wait(10)
        return b""

    began_s = time.monotonic()
    with serve_recorder(never_respond) as box:
        build_notifier(folder, box.url).send(NightlyResult(code, 60.0, HEADER.run), ())
        assert time.monotonic() - began_s < 4.0
        assert "LOAD MAY BE ALIVE" in box.requests[0].json["text"]
        assert len(box.requests) == 1
    stderr = capsys.readouterr().err
    assert stderr.startswith("NOTIFY  webhook chat: 1 message(s) may not have arrived: ")
    assert "Grafana" not in stderr, "the journal must not be read"
    assert "s3cret" not in stderr


def test_unreadable_journal_does_not_block_webhooks(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with serve_recorder() as box:
        build_notifier(folder, box.url).send(NightlyResult(99, 60.0, "gone"), ())
    assert [item.path for item in box.requests] == ["/s3cret"]
    assert "NOTIFY  Grafana: nothing was sent: " in capsys.readouterr().err


def test_unexpected_exception_is_only_a_warning(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with serve_recorder() as box:
        broken = NightlyResult(0, 60.0, updates=[None])  # type: ignore[list-item]
        build_notifier(folder, box.url).send(broken, ())
    assert capsys.readouterr().err == "NOTIFY  some notifications were not sent: AttributeError\n"


@pytest.mark.slow
def test_rejected_run_is_notified_and_keeps_its_exit_code(folder: Path) -> None:
    with serve_recorder(lambda _, __: build_response(500)) as box:
        build_notifier(folder, box.url)
        args = ("phases/smoke.yaml", "--inventory", "none", "--notify")
        env = {"STRESSOR_CONFIG": "/dev/null"}
        result = CliRunner().invoke(nightly_command, (*args, str(folder / "notify.yaml")), env=env)
    assert result.exit_code == 2
    got, retry = box.requests
    assert retry == got
    text = json.loads(got.body)["text"]
    assert "arguments: phases/smoke.yaml --inventory none" in text
    assert "none:1: cannot be read" in text, "the child's error names the missing inventory"
    assert "NOTIFY  webhook chat: 1 message(s) may not have arrived: HTTP 500" in result.stderr
    assert "s3cret" not in result.output


FAKE_RUN_SCRIPT = """
import json, os, pathlib, sys, time
folder = pathlib.Path(os.environ["STRESSOR_STATE"]) / "runs" / "r1"
folder.mkdir(parents=True)
text = pathlib.Path("journal").read_text().replace('"pid": 7', f'"pid": {os.getpid()}')
(folder / "journal.jsonl").write_text(text)
for _ in range(3000):
    if pathlib.Path("silenced").exists():
        break
    time.sleep(0.01)
print(json.dumps({"run": "r1"}))
sys.exit(int(pathlib.Path("code").read_text()))
"""
"""Replaces `stressor run`: the child of `nightly` imports it from the current directory."""


def invoke_nightly(
    respond: Callable[[HttpRecorder, RecordedRequest], bytes], code: int, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> Result:
    """Run `nightly` with a fake run that exits with `code` once its silence exists."""

    def record_and_respond(box: HttpRecorder, got: RecordedRequest) -> bytes:
        if got.path == "/api/v2/silences":
            (folder / "silenced").touch()
        return respond(box, got)

    (folder / "code").write_text(str(code))
    (folder / "stressor").mkdir()
    (folder / "stressor" / "__init__.py").touch()
    (folder / "stressor" / "__main__.py").write_text(FAKE_RUN_SCRIPT)
    (folder / "journal").write_bytes(encode_journal(build_aborted_run()).replace(HEADER.run.encode(), b"r1"))
    monkeypatch.chdir(folder)
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    with serve_recorder(record_and_respond) as box:
        config = f"silence: {{alertmanager: {box.url}, matchers: [cluster=staging]}}"
        (folder / "notify.yaml").write_text(config)
        return CliRunner().invoke(nightly_command, ("x.yaml", "--notify", "notify.yaml"))


@pytest.mark.slow
def test_alerts_are_silenced_while_nightly_has_a_run(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    manager = FakeAlertmanager()
    result = invoke_nightly(manager.handle_request, 99, folder, monkeypatch)
    assert result.exit_code == 99
    assert [item["comment"] for item in manager.silences] == ["stressor run r1: suite demo on lab"]
    assert manager.expired_ids == ["s1"]
    assert "NOTIFY  alerts are silenced until 2026-09-21T14:17:55Z" in result.stderr


@pytest.mark.slow
def test_interrupt_while_ending_silence_keeps_exit_code_98(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt_on_delete(box: HttpRecorder, got: RecordedRequest) -> bytes:
        if got.method == "DELETE":
            # By then nothing else is left to do.
            time.sleep(0.5)
            os.kill(os.getpid(), signal.SIGINT)
            box.closing.wait(10)
        return FakeAlertmanager().handle_request(box, got)

    result = invoke_nightly(interrupt_on_delete, 98, folder, monkeypatch)
    assert result.exit_code == 98
    assert "alerts may stay silenced until the run's deadline" in result.stderr


def test_invalid_notify_file_is_rejected_before_load(folder: Path) -> None:
    (folder / "notify.yaml").write_text("webhook: []")
    result = CliRunner().invoke(nightly_command, ("x.yaml", "--notify", str(folder / "notify.yaml")))
    assert "unknown key `webhook` (did you mean `webhooks`?)" in str(result.exception)
