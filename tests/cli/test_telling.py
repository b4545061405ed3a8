"""`stressor nightly --notify`: what is sent, and that failures never change the exit code."""

import json
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from stressor.cli import telling
from stressor.cli.nightly import nightly
from stressor.cli.telling import Others
from stressor.lifeline import get_journal_path
from stressor.report.night import Night
from tests.alertmanagers import Alertmanager
from tests.inboxes import Inbox, Received, answer, inbox
from tests.report.journals import HEADER, build_aborted_run, build_passed_run, encode_journal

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


def others(folder: Path, url: str) -> Others:
    (folder / "hook.url").write_text(f"{url}/s3cret")
    (folder / "notify.yaml").write_text(HOOK.format(url))
    return Others.of(str(folder / "notify.yaml"))


def test_a_chat_hears_of_a_bad_night_and_grafana_when_it_was(folder: Path) -> None:
    path = get_journal_path(folder, HEADER.run)
    path.parent.mkdir(parents=True)
    path.write_bytes(encode_journal(build_passed_run()))
    with inbox() as box:
        others(folder, box.url).tell(Night(99, 60.0, HEADER.run), ("night.yaml", "--reason", "a b"))
    got = sorted(box.got, key=lambda one: one.path)
    assert [one.path for one in got] == ["/api/annotations"] * 2 + ["/s3cret"]
    assert [one.login for one in got] == ["Bearer s3cret"] * 2 + [None]
    assert [one.json["tags"][-1] for one in got[:2]] == ["run", "phase:disk"]
    assert "a limit was breached and the load was stopped" in got[2].json["text"]
    assert "arguments: night.yaml --reason 'a b'" in got[2].json["text"]


@pytest.mark.slow
@pytest.mark.parametrize("code", [98, 137])
def test_where_load_may_be_alive_only_people_are_told_and_soon(
    code: int, folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(telling, "URGENT_S", 1.0)

    def silent(box: Inbox, _: Received) -> bytes:
        box.closing.wait(10)
        return b""

    began_s = time.monotonic()
    with inbox(silent) as box:
        others(folder, box.url).tell(Night(code, 60.0, HEADER.run), ())
        assert time.monotonic() - began_s < 4.0
        assert "LOAD MAY BE ALIVE" in box.got[0].json["text"]
        assert len(box.got) == 1
    said = capsys.readouterr().err
    assert said.startswith("NOTIFY  webhook chat: 1 message(s) may not have arrived: ")
    assert said.count("\n") == 1, "the journal must not be read"
    assert "s3cret" not in said


def test_a_journal_that_cannot_be_read_keeps_nobody_from_the_news(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with inbox() as box:
        others(folder, box.url).tell(Night(99, 60.0, "gone"), ())
    assert [one.path for one in box.got] == ["/s3cret"]
    assert "NOTIFY  Grafana: nothing was sent: " in capsys.readouterr().err


def test_whatever_fails_the_exit_code_is_not_touched(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with inbox() as box:
        broken = Night(0, 60.0, found={"no such metric": None})  # type: ignore[dict-item]
        others(folder, box.url).tell(broken, ())
    assert capsys.readouterr().err == "NOTIFY  some notifications were not sent: AttributeError\n"


@pytest.mark.slow
def test_nightly_tells_of_a_run_that_was_refused_and_ends_as_the_run_did(folder: Path) -> None:
    with inbox(lambda _, __: answer(500)) as box:
        others(folder, box.url)
        words = ("phases/nightly.yaml", "--inventory", "none", "--notify")
        env = {"STRESSOR_CONFIG": "/dev/null"}
        done = CliRunner().invoke(nightly, (*words, str(folder / "notify.yaml")), env=env)
    assert done.exit_code == 2
    got, retry = box.got
    assert retry == got
    text = json.loads(got.body)["text"]
    assert "arguments: phases/nightly.yaml --inventory none" in text
    assert "NOTIFY  webhook chat: 1 message(s) may not have arrived: HTTP 500" in done.stderr
    assert "s3cret" not in done.output


RUN = """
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


def nightly_with(
    say: Callable[[Inbox, Received], bytes],
    code: int,
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Result:
    """Run `nightly` with a fake run that exits with `code` once its silence exists."""

    def noted(box: Inbox, got: Received) -> bytes:
        if got.path == "/api/v2/silences":
            (folder / "silenced").touch()
        return say(box, got)

    (folder / "code").write_text(str(code))
    (folder / "stressor").mkdir()
    (folder / "stressor" / "__init__.py").touch()
    (folder / "stressor" / "__main__.py").write_text(RUN)
    (folder / "journal").write_bytes(encode_journal(build_aborted_run()).replace(HEADER.run.encode(), b"r1"))
    monkeypatch.chdir(folder)
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    with inbox(noted) as box:
        wanted = f"silence: {{alertmanager: {box.url}, matchers: [cluster=staging]}}"
        (folder / "notify.yaml").write_text(wanted)
        return CliRunner().invoke(nightly, ("x.yaml", "--notify", "notify.yaml"))


@pytest.mark.slow
def test_alerts_are_silenced_while_nightly_has_a_run(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    manager = Alertmanager()
    done = nightly_with(manager.say, 99, folder, monkeypatch)
    assert done.exit_code == 99
    assert [one["comment"] for one in manager.silences] == ["stressor run r1: suite demo on lab"]
    assert manager.ended == ["s1"]
    assert "NOTIFY  alerts are silenced until 2026-09-21T14:17:55Z" in done.stderr


@pytest.mark.slow
def test_who_does_not_wait_for_the_end_of_a_silence_still_hears_that_load_may_be_alive(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def impatient(box: Inbox, got: Received) -> bytes:
        if got.method == "DELETE":
            # By then nothing else is left to do.
            time.sleep(0.5)
            os.kill(os.getpid(), signal.SIGINT)
            box.closing.wait(10)
        return Alertmanager().say(box, got)

    done = nightly_with(impatient, 98, folder, monkeypatch)
    assert done.exit_code == 98
    assert "alerts may stay silenced until the run's deadline" in done.stderr


def test_a_file_with_mistakes_ends_it_before_any_load(folder: Path) -> None:
    (folder / "notify.yaml").write_text("webhook: []")
    done = CliRunner().invoke(nightly, ("x.yaml", "--notify", str(folder / "notify.yaml")))
    assert "unknown key `webhook` (did you mean `webhooks`?)" in str(done.exception)
