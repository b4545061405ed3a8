"""A message names its cluster and suite, also if no run was started."""

import json
import os
from pathlib import Path

import pytest

from stressor.load.run.subject import RunSubject, read_run_subject
from stressor.main import main
from stressor.track.nightly import service
from tests.compat.workspace import FIFTH_RELEASE
from tests.support.http_recorder import build_response, serve_recorder

NOTIFY = "webhooks: [{name: a, format: json, url: {file: url}}, {name: b, format: slack, url: {file: url}}]"


@pytest.fixture
def statuses():
    return []


@pytest.fixture
def run_command(tmp_path, monkeypatch, statuses):
    """Return a function that runs a command, and returns its JSON and chat messages. The inventories have no hosts."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_CONFIG", os.devnull)
    monkeypatch.setenv("STRESSOR_INVENTORY", str(tmp_path / "default.yaml"))
    monkeypatch.setattr(service, "build_run_command", lambda _: ("sh", "-c", "exit 3"))
    for name in ("default", "given"):
        Path(f"{name}.yaml").write_text(f"all: {{vars: {{stressor_cluster: {name}}}}}")
    Path("own.yaml").write_text("suite: mine")
    Path("notify.yaml").write_text(NOTIFY)
    with serve_recorder(lambda *_: build_response(statuses.pop() if statuses else 200)) as server:
        Path("url").write_text(server.url)

        def run(command, code=None):
            server.requests.clear()
            with pytest.raises(SystemExit) as ended:
                main([*command.split(), "--notify", "notify.yaml"])
            assert code in (None, ended.value.code)
            bodies = [request.json for request in server.requests]
            return [body for body in bodies if "event" in body], [body for body in bodies if "event" not in body]

        yield run


@pytest.mark.parametrize(
    ("command", "cluster", "suite", "line"),
    [
        ("nightly", "default", "regression", "regression on default"),
        ("nightly own.yaml --inventory given.yaml", "given", "mine", "mine on given"),
        ("nightly --junit a.xml --output xml", "default", "regression", "regression on default"),
        ("nightly smoke --inventroy given.yaml", None, "smoke", "smoke on an unknown cluster"),
        ("nightly absent.yaml", "default", None, "an unknown suite on default"),
        ("run own.yaml --inventory given.yaml", "given", "mine", "mine on given"),
        ("run smoke --inventory absent.yaml", None, "smoke", "smoke on an unknown cluster"),
    ],
)
def test_message_of_a_run_that_never_started_names_what_is_known(run_command, command, cluster, suite, line):
    (message,), (chat,) = run_command(command)
    assert (message["cluster"], message["suite"], message["run"]) == (cluster, suite, None)
    assert f"```\n{line}\n" in chat["text"]
    assert (line in message["text"]) == (None in (cluster, suite))


def test_message_of_a_refused_night_is_sent_by_the_next_night_of_its_cluster(run_command, statuses):
    statuses += [404, 404]
    run_command("nightly smoke")
    other_messages, _ = run_command("nightly smoke --inventory given.yaml")
    messages, chats = run_command("nightly cpu")
    assert [message["cluster"] for message in other_messages] == ["given"]
    assert [message["suite"] for message in messages] == ["smoke", "cpu"]
    assert "from a command that started no run" in chats[0]["text"]


def test_notify_test_sends_one_message_and_starts_no_run(run_command, monkeypatch, capsys):
    monkeypatch.setattr(service, "run_nightly", pytest.fail)
    (message,), (chat,) = run_command("nightly smoke --notify-test", code=0)
    assert (message["event"], message["cluster"], message["suite"]) == ("test", "default", "smoke")
    assert chat["text"].startswith("*stressor: Test message*\n```\nsmoke on default\n")
    assert capsys.readouterr().out == "SENT      a test message to a, b; no load was started\n"


def test_notify_test_fails_if_a_webhook_refuses_and_stores_nothing(run_command, statuses, capsys):
    statuses += [404]
    run_command("nightly --notify-test -o json", code=7)
    document = json.loads(capsys.readouterr().out)
    assert len(document["sent_to"]) == 1
    assert [problem[-8:] for problem in document["problems"]] == ["HTTP 404"]
    assert not Path("outbox").exists()


def test_notify_test_without_a_webhook_is_a_usage_error(capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["nightly", "--notify-test"])
    assert "no webhook to test" in capsys.readouterr().err


def test_saved_plan_names_its_own_cluster_and_suite():
    assert read_run_subject(FIFTH_RELEASE / "plans/cpu.plan", None) == RunSubject("lab", "cpu")


def test_pipe_is_left_for_the_run():
    reader, writer = os.pipe()
    os.write(writer, b"suite: mine")
    os.close(writer)
    with open(reader, "rb") as pipe:
        assert read_run_subject(Path(f"/dev/fd/{reader}"), f"/dev/fd/{reader}") == RunSubject()
        assert pipe.read() == b"suite: mine"
