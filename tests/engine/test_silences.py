"""Silences for a run, with a real child process and a fake Alertmanager."""

import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.core.alert_silence import Matcher
from stressor.engine import silences
from stressor.engine.silences import Alerts, begun, is_child, silencing
from stressor.remote.web import Web, address
from tests.alertmanagers import Alertmanager
from tests.inboxes import Inbox, Received, answer, inbox
from tests.report.journals import HEADER, PLAN, build_passed_run, encode_journal
from tests.threads import no_threads


@pytest.fixture(autouse=True)
def _soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(silences, "LOOK_S", 0.01)
    monkeypatch.setattr(silences, "LAST_WORD_S", 0.2)


PLANNED = encode_journal(build_passed_run())
MATCHERS = (Matcher("cluster", "staging"), Matcher("severity", "critical", is_equal=False))


@contextmanager
def child() -> Iterator[subprocess.Popen[bytes]]:
    """A process that lives until it is ended."""
    argv = (sys.executable, "-S", "-c", "import sys; sys.stdin.read()")
    with subprocess.Popen(argv, stdin=subprocess.PIPE) as process:
        yield process


def write_journal(runs: Path, name: str, pid: int, text: bytes = PLANNED) -> None:
    (runs / name).mkdir(parents=True)
    text = text.replace(b'"pid": 7', b'"pid": %d' % pid)
    text = text.replace(HEADER.run.encode(), name.encode())
    (runs / name / "journal.jsonl").write_bytes(text)


def wait_for(what: Callable[[], object]) -> None:
    end_s = time.monotonic() + 10
    while not what():
        assert time.monotonic() < end_s
        time.sleep(0.01)


def alerts(url: str) -> Alerts:
    return Alerts(Web("Alertmanager", address(url, "")), MATCHERS)


def test_a_run_has_a_silence_until_it_ends(tmp_path: Path) -> None:
    """The silence expires at the run's deadline, and other processes' runs get none."""
    said: list[str] = []
    manager = Alertmanager()
    with inbox(manager.say) as box, child() as run:
        # In a container, every nightly run may have the same PID.
        write_journal(tmp_path, "before", run.pid)
        with silencing(alerts(box.url), tmp_path, said.append):
            write_journal(tmp_path, "foreign", 1)
            time.sleep(5 * silences.LOOK_S)
            write_journal(tmp_path, "ours", run.pid)
            wait_for(lambda: said)
            assert manager.ended == []
            run.communicate()
            wait_for(lambda: manager.ended)
    (silence,) = manager.silences
    assert [one["isEqual"] for one in silence["matchers"]] == [True, False]
    assert silence["endsAt"] == "2026-09-21T14:17:55.000+00:00", "the plan's deadline"
    assert silence["comment"] == "stressor run ours: suite demo on lab"
    assert manager.ended == ["s1"]
    assert said == ["alerts are silenced until 2026-09-21T14:17:55Z at the latest: silence s1"]


def test_a_silence_ends_with_the_block_though_the_run_goes_on(tmp_path: Path) -> None:
    said: list[str] = []
    manager = Alertmanager()
    with inbox(manager.say) as box, child() as run:
        with silencing(alerts(box.url), tmp_path, said.append):
            write_journal(tmp_path, "ours", run.pid)
            wait_for(lambda: said)
        assert manager.ended == ["s1"]


def test_an_alertmanager_that_knows_no_exceptions_is_asked_for_no_silence(tmp_path: Path) -> None:
    said: list[str] = []
    manager = Alertmanager(version="0.21.0")
    with (
        inbox(manager.say) as box,
        silencing(alerts(box.url), tmp_path, said.append),
        child() as run,
    ):
        write_journal(tmp_path, "ours", run.pid)
        wait_for(lambda: said)
    assert manager.silences == []
    assert said[0].endswith("Alertmanager is version 0.21: upgrade it to 0.22 or newer")


def test_who_does_not_answer_is_not_waited_for(tmp_path: Path) -> None:
    said: list[str] = []

    def silent(box: Inbox, _: Received) -> bytes:
        box.closing.wait(10)
        return b""

    with inbox(silent) as box, child() as run:
        with silencing(alerts(box.url), tmp_path, said.append):
            write_journal(tmp_path, "ours", run.pid)
            wait_for(lambda: box.got)
            began_s = time.monotonic()
        assert time.monotonic() - began_s < 4.0
        assert said == ["Alertmanager did not respond: alerts may stay silenced until the run's deadline"]


def quoting(_: Inbox, got: Received) -> bytes:
    if got.method == "GET":
        return Alertmanager().say(_, got)
    return answer(403, f"not with {got.login}".encode())


def saying_only_that(_: Inbox, got: Received) -> bytes:
    return f"{got.login}\r\n\r\n".encode()


@pytest.mark.parametrize("say", [quoting, saying_only_that])
def test_a_server_that_quotes_the_token_is_not_quoted(tmp_path: Path, say: Callable[[Inbox, Received], bytes]) -> None:
    said: list[str] = []
    with inbox(say) as box, child() as run:
        asked = replace(alerts(box.url).web, token="s3cret")
        with silencing(Alerts(asked, MATCHERS), tmp_path, said.append):
            write_journal(tmp_path, "ours", run.pid)
            wait_for(lambda: said)
        assert box.got[-1].login == "Bearer s3cret"
    (line,) = said
    assert line.startswith("could not silence alerts (any silence that was created ends at 2026-09-21T14:17:55Z): ")
    assert "s3cret" not in line


def test_a_run_that_does_not_say_its_deadline_has_no_silence_and_that_is_said(
    tmp_path: Path,
) -> None:
    said: list[str] = []
    manager = Alertmanager()
    with (
        inbox(manager.say) as box,
        child() as run,
        silencing(alerts(box.url), tmp_path, said.append),
    ):
        write_journal(tmp_path, "ours", run.pid, PLANNED.replace(b"deadline_s", b"other_s"))
        time.sleep(5 * silences.LOOK_S)
    assert manager.silences == []
    assert said == ["alerts were not silenced: the run's deadline was not known"]


def test_a_silence_that_could_not_be_ended_is_named(tmp_path: Path) -> None:
    said: list[str] = []

    def stuck(box: Inbox, got: Received) -> bytes:
        return answer(500) if got.method == "DELETE" else Alertmanager().say(box, got)

    with inbox(stuck) as box, child() as run, silencing(alerts(box.url), tmp_path, said.append):
        write_journal(tmp_path, "ours", run.pid)
        wait_for(lambda: said)
    left = "alerts may be silenced until 2026-09-21T14:17:55Z: HTTP 500"
    assert said[1:] == [f"{left}; to end the silence: amtool silence expire s1"]


def test_without_a_thread_the_run_goes_on(tmp_path: Path) -> None:
    said: list[str] = []
    with no_threads(), silencing(alerts("http://127.0.0.1:9"), tmp_path, said.append):
        pass
    assert said == ["alerts are not silenced: cannot start a thread"]


def test_a_run_is_known_once_it_has_said_what_it_plans(tmp_path: Path) -> None:
    journal = tmp_path / "journal.jsonl"
    assert begun(journal) is None
    header, plan = encode_journal(build_passed_run()).splitlines(keepends=True)[:2]
    journal.write_bytes(header + plan[:-9])
    assert begun(journal) is None
    journal.write_bytes(header + plan)
    found = begun(journal)
    assert found is not None
    assert found.end_unix_s == HEADER.anchor_unix_s + PLAN.deadline_s


def test_only_a_child_that_lives_is_one() -> None:
    with child() as one:
        assert is_child(one.pid)
        assert one.stdin is not None
        one.stdin.close()
        wait_for(lambda: not is_child(one.pid))
    assert not is_child(1)
    assert not is_child(2**30)
