"""`stressor nightly`: its child process, the evaluation, and the exit code."""

import io
import json
import os
import signal
import sys
from contextlib import redirect_stderr
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.cli.night_run import ChildRunResult, build_run_command, preserve_exit_code, supervise_run
from stressor.cli.nightly import nightly, write
from stressor.report import night as report
from tests.cli.nights import Nights, nights_in, slower
from tests.report.journals import build_aborted_run, build_passed_run, encode_journal

CHILD = """
import json, os, signal, sys
stops = {signal.SIGINT, signal.SIGTERM, signal.SIGQUIT}
signal.pthread_sigmask(signal.SIG_BLOCK, stops)
code = 7
if sys.argv[1] != "0":
    os.kill(os.getppid(), int(sys.argv[1]))
    code = 128 + signal.sigwait(stops)
print(json.dumps({"run": "r1", "filler": "x" * 200_000}))
sys.exit(code if os.getsid(0) == os.getpid() else "a Ctrl-C at the terminal reaches it, too")
"""


def child(program: str, *words: str) -> ChildRunResult:
    with supervise_run((sys.executable, "-S", "-c", program, *words), os.environ) as ran:
        return ran


def test_the_run_is_waited_for_and_known_by_the_report_that_it_prints() -> None:
    ran = child(CHILD, "0")
    assert (ran.exit_code, ran.run) == (7, "r1")
    assert ran.took_s > 0
    for said in ("", "[1]", "{}", "[" * 9999):
        assert child(f"print({said!r})").run == ""


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGQUIT])
def test_a_signal_reaches_the_run_once_and_its_end_is_waited_for(number: signal.Signals) -> None:
    before = signal.getsignal(number)
    assert child(CHILD, str(int(number))).exit_code == 128 + number
    assert signal.getsignal(number) is before


@pytest.mark.parametrize(("code", "kept"), [(98, 98), (99, 99), (130, 130), (7, 143)])
def test_who_does_not_wait_for_the_judgement_has_the_exit_code_of_a_run_that_was_stopped(code: int, kept: int) -> None:
    argv = (sys.executable, "-S", "-c", f"raise SystemExit({code})")
    with pytest.raises(SystemExit) as ended, supervise_run(argv, {}) as ran, preserve_exit_code(ran.exit_code):
        signal.raise_signal(signal.SIGTERM)
    assert ended.value.code == kept


def test_a_run_that_a_signal_has_ended_has_the_exit_code_of_a_shell() -> None:
    assert child("import os; os.kill(os.getpid(), 9)").exit_code == 137


@pytest.mark.slow
def test_options_of_run_are_passed_on_and_what_it_refuses_is_a_night_without_measurement(
    tmp_path: Path,
) -> None:
    env = {"STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null"}
    (tmp_path / "summary.md").write_text("earlier step\n")
    reports = ("--junit", str(tmp_path / "junit.xml"), "--markdown", str(tmp_path / "summary.md"))
    words = ("--inventory", str(tmp_path / "none"), "phases/nightly.yaml", "-o", "json")
    done = CliRunner().invoke(nightly, (*words, *reports), env=env)
    said = json.loads(done.stdout)
    assert (done.exit_code, said["run"], said["metrics"]) == (2, None, [])
    assert said["not_measured"] == "invalid options or files; nothing was started"
    assert 'errors="1"' in (tmp_path / "junit.xml").read_text()
    assert (tmp_path / "summary.md").read_text().startswith("earlier step\n## Nightly\n")


@pytest.fixture
def night(tmp_path: Path) -> Nights:
    return nights_in(tmp_path)


def test_each_night_is_kept_and_judged_beside_those_before(night: Nights) -> None:
    codes = [night(day, slower(812.5 + day % 3), 0).exit_code for day in range(11)]
    assert codes == [6] * 9 + [0, 0], "the baseline needs ten runs"
    suspect = night(11, slower(610.5), 0)
    assert suspect.exit_code == 0
    assert "-25.0% in 2026-10-02T14:13:20Z only: run it" in report.text(suspect)
    confirmed = night(12, slower(611.5), 7)
    assert confirmed.exit_code == 8, "a regression outranks a failed run"
    shown = report.text(confirmed).splitlines()
    assert shown[0] == "NIGHTLY   run r12, exit code 7, 2 of 2 measurements valid"
    assert "VERDICT   FAIL  exit code 8" in shown
    stopped = night(13, encode_journal(build_aborted_run()), 99)
    assert stopped.exit_code == 99
    assert report.headline(stopped) == (
        "run r13, exit code 99, nothing measured: a limit was breached and the load was stopped"
    )
    said = json.loads(report.as_json(stopped))
    assert {one["unknown"] for one in said["metrics"]} == {"not measured in the latest run"}


def test_where_load_may_be_alive_no_history_is_waited_for(night: Nights, tmp_path: Path) -> None:
    found = night(0, encode_journal(build_passed_run()), 98)
    assert not (tmp_path / "history.db").exists()
    shown = report.text(found)
    assert "LOAD MAY BE ALIVE" in shown
    assert "VERDICT   UNKNOWN  exit code 98" in shown
    assert shown.endswith("NEXT      stressor abort --run r00\n")


def test_a_run_that_cannot_be_kept_keeps_its_exit_code_and_is_no_pass(night: Nights, tmp_path: Path) -> None:
    (tmp_path / "history.db").write_text("no database" * 99)
    assert [night(day, encode_journal(build_passed_run()), code).exit_code for day, code in enumerate((0, 7, 99))] == [
        6,
        7,
        99,
    ]
    # The line breaks depend on the length of the store's path.
    assert "not evaluated: " in " ".join(report.text(night(4, encode_journal(build_passed_run()), 0)).split())


def test_of_a_run_that_was_killed_nobody_knows_whether_its_load_is_dead(night: Nights) -> None:
    found = replace(night(0, encode_journal(build_passed_run()), 137), name="", run=None)
    shown = report.text(found).splitlines()
    assert " ".join(" ".join(shown).split()).startswith(
        "NIGHTLY run ?, exit code 137, nothing measured: the run was killed, and its load is not proven dead"
    )
    assert shown[-1] == "NEXT      stressor abort"


def test_a_report_that_cannot_be_written_ends_nothing(tmp_path: Path) -> None:
    class Gone(io.StringIO):
        def write(self, text: str) -> int:
            raise BrokenPipeError(text)

    write(str(tmp_path / "reports" / "junit.xml"), "w", "<x/>")
    assert (tmp_path / "reports" / "junit.xml").read_text() == "<x/>"
    with redirect_stderr(io.StringIO()) as told:
        write("/dev/full", "w", "<x/>")
    assert told.getvalue() == "WARNING  /dev/full: not written: No space left on device\n"
    with redirect_stderr(Gone()):
        write("/dev/full", "w", "<x/>")


def test_whatever_fails_after_a_run_that_was_stopped_its_exit_code_stays() -> None:
    for code in (98, 99):
        with pytest.raises(SystemExit) as ended, preserve_exit_code(code):
            raise ZeroDivisionError
        assert ended.value.code == code
    with pytest.raises(ZeroDivisionError), preserve_exit_code(0):
        raise ZeroDivisionError


def test_the_child_reports_as_json() -> None:
    assert build_run_command(("a.yaml", "--reason", "x"))[2:] == (
        "stressor", "run", "a.yaml", "--reason", "x", "--output", "json",
    )  # fmt: skip


def test_a_store_that_cannot_be_used_is_told_before_any_load() -> None:
    done = CliRunner().invoke(nightly, ("x.yaml", "--store", "mysql://x"))
    assert "must be a file" in str(done.exception)
