"""Each exit code of `stressor nightly`, against an HTTP receiver. Only the child run is imitated."""

import json
import signal
from dataclasses import replace

import click
import pytest

from stressor.main import main
from stressor.track.nightly import service
from stressor.track.nightly.cli import nightly_command
from stressor.track.nightly.notifier import Notifier
from tests.support.nightly_runs import FIRST_START_S, build_journal_with_iops, make_nightly_evaluator, write_journal
from tests.support.regression_history import SLOWER
from tests.track.nightly.test_render import build_nightly_result

pytestmark = pytest.mark.slow

LEAK = {"severity": "fail", "text": "kube-apiserver grew from 1 to 5.9 GiB"}
UNREAD = {"phase": "cpu", "verdict": "unknown", "reasons": ["its output could not be read"]}
LEAKED = {"phase": "soak", "verdict": "fail", "measured": "not stable", "reasons": ["a gap"], "findings": [LEAK]}


@pytest.fixture
def run_night(receiver, tmp_path, monkeypatch):
    """Return a function that runs `nightly`, and returns its exit code and the received messages."""
    write_journal(tmp_path, "r20", build_journal_with_iops(610.5), FIRST_START_S + 20 * 86400)

    def run(run_code, *options, **report):
        document = json.dumps({"run": "r20", **report})
        child = ("sh", "-c", 'printf %s "$1"; exit "$2"', "sh", document, str(run_code))
        monkeypatch.setattr(service, "build_run_command", lambda _: child)
        with pytest.raises(SystemExit) as ended:
            main(["nightly", "x.yaml", "--store", str(tmp_path / "history.db"), *options, "--notify", "notify.yaml"])
        return ended.value.code, [request.json for request in receiver.requests]

    return run


def raise_error(*_):
    raise ValueError("s3cret")


@pytest.mark.parametrize(("options", "code"), [((), 6), (("--pass-while-learning",), 0)])
def test_first_night_sends_nothing(run_night, options, code):
    assert run_night(0, *options) == (code, [])


@pytest.mark.parametrize(
    ("code", "report", "event", "cause"),
    [
        (1, {"message": "https://a:s3cret@api failed"}, "not_measured", "https://***@api failed"),
        (2, {"message": "x.yaml: no such file"}, "not_measured", "x.yaml: no such file"),
        (3, {"message": "n1 is not ready"}, "not_measured", "n1 is not ready"),
        (4, {}, "not_measured", "exit code 4"),
        (5, {}, "not_measured", "holds the cluster lock"),
        (6, {"phases": [UNREAD]}, "not_measured", "cpu: unknown: its output could not be read"),
        (7, {"phases": [UNREAD, LEAKED]}, "run_failed", f"report r20\nsoak: fail: {LEAK['text']}"),
        (98, {}, "load_may_be_alive", "stressor abort --run r20"),
        (99, {"stop": {"detail": "fsync took 1 s"}}, "not_measured", "fsync took 1 s"),
        (124, {}, "not_measured", "exit code 124"),
        (130, {}, "not_measured", "interrupted"),
        (137, {}, "load_may_be_alive", "killed"),
        (143, {}, "not_measured", "terminated"),
    ],
)
def test_run_that_did_not_pass_sends_one_message_with_its_cause(run_night, code, report, event, cause):
    exit_code, (message,) = run_night(code, "--pass-while-learning", **report)
    assert (exit_code, message["exit_code"], message["event"]) == (code, code, event)
    assert cause in message["text"]


@pytest.mark.parametrize(
    ("slow_nights", "run_code", "events"), [(1, 0, ["regression_confirmed"]), (2, 0, []), (2, 7, ["run_failed"])]
)
def test_exit_8_sends_only_a_new_regression_or_a_failed_run(run_night, tmp_path, slow_nights, run_code, events):
    evaluate_day = make_nightly_evaluator(tmp_path)
    for day in range(11 + slow_nights):
        iops = 812.5 if day < 11 else 610.5
        evaluate_day(day, build_journal_with_iops(iops + day % 3), 0)
    exit_code, messages = run_night(run_code)
    assert (exit_code, [message["event"] for message in messages]) == (8, events)


@pytest.mark.parametrize(
    ("options", "code", "cause"),
    [
        (("--output", "xml"), 2, "'xml' is not one of"),
        (("--pass-while-learning=1",), 2, "does not take a value"),
        (("--confirm-within", "soon"), 2, "--confirm-within: "),
        (("--store", "notify.yaml"), 1, "not a database"),
    ],
)
def test_error_before_the_run_is_sent(run_night, options, code, cause):
    exit_code, (message,) = run_night(0, *options)
    assert (exit_code, message["exit_code"], message["run_exit_code"], message["run"]) == (code, code, code, None)
    assert cause in message["text"]


def test_validating_the_arguments_of_a_schedule_sends_nothing(receiver):
    with pytest.raises(click.UsageError):
        nightly_command.make_context("nightly", ["x.yaml", "--output", "xml", "--notify", "notify.yaml"])
    assert not receiver.requests


@pytest.mark.parametrize("function", ["open_store", "query_run_metrics"])
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_before_or_after_the_run_is_sent(run_night, monkeypatch, function, number):
    monkeypatch.setattr(service, function, lambda *_: signal.raise_signal(number))
    exit_code, (message,) = run_night(0)
    assert exit_code == message["exit_code"] == 128 + number


@pytest.mark.parametrize("function", ["query_run_metrics", "render_nightly_text"])
@pytest.mark.parametrize(("run_code", "code", "event"), [(0, 1, "not_measured"), (98, 98, "load_may_be_alive")])
def test_error_after_the_run_is_sent_without_its_text(run_night, monkeypatch, function, run_code, code, event):
    monkeypatch.setattr(service, function, raise_error)
    exit_code, (message,) = run_night(run_code)
    assert (exit_code, message["exit_code"], message["event"], message["run"]) == (code, code, event, "r20")
    assert "s3cret" not in message["text"]


def test_unproven_rerun_pages_and_keeps_the_regression_events_after_an_error(receiver):
    notifier = replace(Notifier.from_file("notify.yaml"), latest_result=build_nightly_result(SLOWER))
    with pytest.raises(SystemExit), notifier.report_early_exit(()):
        raise SystemExit(98)
    messages = [request.json for request in receiver.requests]
    assert [message["event"] for message in messages] == ["load_may_be_alive", "regression_suspected"]
    assert len(messages[1]["change"]["metrics"]) == 2
    assert "next: stressor abort\n" in messages[0]["text"]
