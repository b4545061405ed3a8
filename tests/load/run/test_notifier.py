"""`stressor run --notify`, with the real controller and imitated servers on loopback."""

import io
import json
import time
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from stressor.access.state.lifeline import get_journal_path
from stressor.base.errors import ConfigError, NotProvenDead, Refused
from stressor.engine.controller import events as ev
from stressor.engine.controller.effects import Finish
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.run import cli, service
from stressor.load.run import notifier as run_notifier
from stressor.load.run.notifier import RunNotifier
from stressor.measure.notify import resend, sender
from stressor.measure.report.model import RecoveryFact
from stressor.track.nightly.cli import nightly_command
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_alertmanager import FakeAlertmanager
from tests.support.http_recorder import build_response, serve_recorder
from tests.support.journals import HEADER, build_passed_run, encode_journal


@pytest.fixture
def hook(tmp_path, monkeypatch):
    """A webhook that gives `hook.responses` in turn, then 200. An empty response is a broken connection."""
    responses = []
    with serve_recorder(lambda *_: responses.pop(0) if responses else build_response(200)) as server:
        monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
        monkeypatch.setenv("HOOK", f"{server.url}/s3cret")
        path = tmp_path / "notify.yaml"
        path.write_text("webhooks: [{name: chat, format: json, url: {variable: HOOK}}]\n")
        journal = get_journal_path(tmp_path, HEADER.run)
        journal.parent.mkdir(parents=True)
        yield SimpleNamespace(path=path, server=server, responses=responses, journal=journal, screen=io.StringIO())


def begin_run(hook):
    notifier = RunNotifier(str(hook.path), hook.screen)
    notifier.begin_run(HEADER, 60.0)
    return notifier


def list_events(hook, notifier):
    notifier.wait_until_sent()
    return [request.json["event"] for request in hook.server.requests]


def test_stop_is_sent_once_after_the_proofs_and_before_the_recovery(hook):
    notifier = begin_run(hook)
    scenario = ControllerScenario(make_plan()).advance_to_loading().request_stop()
    notifier.observe_event(scenario.state, ev.Tick(0.0, 0.0), ())
    assert list_events(hook, notifier) == []
    scenario = scenario.tick().report_proofs()
    notifier.observe_event(scenario.state, ev.Tick(0.0, 0.0), ())
    assert list_events(hook, notifier) == ["not_measured"]
    finish = Finish(hook.server.requests[0].json["exit_code"], "stopped")
    notifier.send_result(HEADER.run, finish, (), RecoveryFact("lost", "no leader", 60.0, "", verdict="recovered"))
    assert list_events(hook, notifier) == ["not_measured", "etcd_checked"]


@pytest.mark.parametrize(
    ("code", "events"), [(0, []), (6, ["not_measured"]), (7, ["run_failed"]), (98, ["load_may_be_alive"])]
)
def test_exit_code_selects_the_event(hook, code, events):
    notifier = begin_run(hook)
    notifier.send_result(HEADER.run, Finish(code, "ended"), (), None)
    assert list_events(hook, notifier) == events


@pytest.mark.parametrize(
    ("error", "code"), [(Refused("no", code="node-not-ready"), 3), (NotProvenDead("bug"), 98), (KeyError("s3cret"), 1)]
)
def test_error_is_sent_and_still_raised(hook, monkeypatch, error, code):
    def raise_error(*_):
        raise error

    monkeypatch.setattr(service, "_run_once", raise_error)
    assert CliRunner().invoke(cli.run, ["smoke", "--notify", str(hook.path)]).exception is error
    (request,) = hook.server.requests
    assert (request.json["command"], request.json["exit_code"]) == ("run", code)
    assert b"s3cret" not in request.body


def test_invalid_file_is_rejected_before_the_run(hook, monkeypatch):
    monkeypatch.delenv("HOOK")
    monkeypatch.setattr(service, "_run_once", lambda *_: pytest.fail("the run started"))
    assert isinstance(CliRunner().invoke(cli.run, ["smoke", "--notify", str(hook.path)]).exception, ConfigError)


def test_option_does_not_reach_the_child_of_nightly():
    assert nightly_command.make_context("nightly", ["smoke", "--notify", "n.yaml"]).params["run_args"] == ("smoke",)


def test_broken_connection_is_retried(hook, monkeypatch):
    monkeypatch.setattr(sender, "MIN_POST_INTERVAL_S", 0.001)
    hook.responses += [b"", b""]
    notifier = begin_run(hook)
    notifier.send_end(Finish(99, "stopped"))
    assert len(list_events(hook, notifier)) == 3
    assert hook.screen.getvalue() == ""


def test_rejected_message_is_reported_and_sent_by_the_next_run_that_passes(hook):
    hook.responses.append(build_response(404))
    notifier = begin_run(hook)
    notifier.send_end(Finish(99, "stopped"))
    assert list_events(hook, notifier) == ["not_measured"]
    assert hook.screen.getvalue().startswith("NOTIFY  webhook chat: 1 message(s) may not have arrived: HTTP 404\n")
    assert "retries" not in hook.screen.getvalue()

    notifier = begin_run(hook)
    notifier.send_result(HEADER.run, Finish(0, "ended"), (), None)
    assert list_events(hook, notifier) == ["not_measured"] * 2


@pytest.mark.slow
@pytest.mark.parametrize("can_store", [True, False])
def test_network_cut_does_not_delay_exit_98_and_the_message_arrives_later(hook, monkeypatch, tmp_path, can_store):
    if not can_store:
        (tmp_path / "outbox").write_text("")
    children = []

    def start_and_record(*args):
        children.append(resend.start_resender(*args))
        return children[0]

    monkeypatch.setattr(run_notifier, "start_resender", start_and_record)
    hook.responses += [b""] * 3
    notifier, started_s = begin_run(hook), time.monotonic()
    notifier.send_end(Finish(98, "NOT PROVEN DEAD"))
    notifier.wait_until_sent()
    took_s = time.monotonic() - started_s
    try:
        assert children[0].wait(60) == 0
    finally:
        children[0].kill()
    assert took_s < 4
    assert "stressor abort --run 7f3a" in hook.server.requests[3].json["text"]
    assert hook.journal.with_name("notify.log").read_text().endswith("sent to webhook chat\n")
    assert (len(hook.server.requests), list(tmp_path.glob("outbox/*/*/*"))) == (4, [])
    assert "notify.log" in hook.screen.getvalue()
    assert "s3cret" not in hook.screen.getvalue()


def test_run_ends_only_its_own_silence_and_is_annotated(hook):
    alertmanager = FakeAlertmanager()
    hook.journal.write_bytes(encode_journal(build_passed_run()))
    with serve_recorder(alertmanager.handle_request) as server:
        silence = {"alertmanager": server.url, "matchers": ['cluster="lab"']}
        annotations = {"grafana": hook.server.url, "token": {"variable": "HOOK"}}
        hook.path.write_text(json.dumps({"silence": silence, "annotations": annotations}))
        notifier = begin_run(hook)
        notifier.end_silence()
    assert (len(alertmanager.silences), alertmanager.expired_ids) == (1, ["s1"])
    notifier.send_result(HEADER.run, Finish(0, "ended"), (), None)
    notifier.wait_until_sent()
    assert [request.json["tags"][-1] for request in hook.server.requests] == ["run", "phase:disk"]


def test_password_in_a_url_is_not_sent(hook, monkeypatch):
    option = "api-reads.params.servers=https://admin:s3c@ret@cp1:6443"
    monkeypatch.setattr("sys.argv", ["stressor", "run", "api-distributed", "--set", option])
    notifier = RunNotifier(str(hook.path), hook.screen)
    notifier.send_end(Finish(2, f"--set {option}: not a list of servers"))
    notifier.wait_until_sent()
    text = hook.server.requests[0].json["text"]
    assert text.count("https://***@cp1:6443") == 2
    assert "s3c" not in text
