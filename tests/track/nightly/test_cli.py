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

from stressor.base.common.run_options import RunOptions
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.records import RecordKind
from stressor.load.run.child_process import ChildRunResult, build_run_command, preserve_exit_code, supervise_run
from stressor.safety.cluster.reservation import derive_follow_up_name
from stressor.track.nightly import result as nightly_result_module
from stressor.track.nightly.cli import nightly_command
from stressor.track.nightly.service import evaluate_nightly_run, write_report
from stressor.track.regression.overrides import RuleOverrides
from tests.support.journals import build_aborted_run, build_passed_run, encode_journal
from tests.support.nightly_runs import (
    FIRST_START_S,
    NightlyEvaluator,
    build_journal_with_iops,
    make_nightly_evaluator,
    write_journal,
)
from tests.support.stored_runs import build_measurement, build_phase, build_run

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


def run_child(program: str, *args: str) -> ChildRunResult:
    with supervise_run((sys.executable, "-S", "-c", program, *args), os.environ) as outcome:
        return outcome


def test_run_id_is_read_from_child_output() -> None:
    outcome = run_child(CHILD, "0")
    assert (outcome.exit_code, outcome.run) == (7, "r1")
    assert outcome.took_s > 0
    for stdout in ("", "[1]", "{}", "[" * 9999):
        assert run_child(f"print({stdout!r})").run == ""


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGQUIT])
def test_signal_is_forwarded_once_and_child_is_awaited(number: signal.Signals) -> None:
    before = signal.getsignal(number)
    assert run_child(CHILD, str(int(number))).exit_code == 128 + number
    assert signal.getsignal(number) is before


@pytest.mark.parametrize(("code", "expected"), [(98, 98), (99, 99), (130, 130), (7, 143)])
def test_signal_during_evaluation_keeps_exit_code_of_stopped_run(code: int, expected: int) -> None:
    argv = (sys.executable, "-S", "-c", f"raise SystemExit({code})")
    with pytest.raises(SystemExit) as ended, supervise_run(argv, {}) as outcome, preserve_exit_code(outcome.exit_code):
        signal.raise_signal(signal.SIGTERM)
    assert ended.value.code == expected


def test_killed_child_exits_128_plus_signal() -> None:
    assert run_child("import os; os.kill(os.getpid(), 9)").exit_code == 137


@pytest.mark.slow
def test_run_options_are_passed_on_and_usage_error_is_reported(tmp_path: Path) -> None:
    env = {"STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null"}
    (tmp_path / "summary.md").write_text("earlier step\n")
    reports = ("--junit", str(tmp_path / "junit.xml"), "--markdown", str(tmp_path / "summary.md"))
    args = ("--inventory", str(tmp_path / "none"), "regression", "-o", "json")
    result = CliRunner().invoke(nightly_command, (*args, *reports), env=env)
    document = json.loads(result.stdout)
    assert (result.exit_code, document["run"], document["metrics"]) == (2, None, [])
    assert document["not_measured"] == "invalid options or files; nothing was started"
    assert 'errors="1"' in (tmp_path / "junit.xml").read_text()
    assert (tmp_path / "summary.md").read_text().startswith("earlier step\n## Nightly\n")


@pytest.fixture
def evaluate_day(tmp_path: Path) -> NightlyEvaluator:
    return make_nightly_evaluator(tmp_path)


@pytest.mark.slow
def test_each_run_is_stored_and_evaluated_against_history(evaluate_day: NightlyEvaluator) -> None:
    codes = [evaluate_day(day, build_journal_with_iops(812.5 + day % 3), 0).exit_code for day in range(11)]
    assert codes == [6] + [0] * 10, "the first run has no baseline"
    suspect = evaluate_day(11, build_journal_with_iops(610.5), 0)
    assert suspect.exit_code == 6
    assert "(-25%) in 2026-10-02T14:13:20Z only" in " ".join(nightly_result_module.render_nightly_text(suspect).split())
    confirmed = evaluate_day(12, build_journal_with_iops(611.5), 7)
    assert confirmed.exit_code == 8, "a regression outranks a failed run"
    output = nightly_result_module.render_nightly_text(confirmed).splitlines()
    assert output[0] == "NIGHTLY   run r12, exit code 7, 3 of 3 measurements valid"
    assert "VERDICT   FAIL  exit code 8" in output
    stopped = evaluate_day(13, encode_journal(build_aborted_run()), 99)
    assert stopped.exit_code == 99
    assert nightly_result_module.format_run_headline(stopped) == (
        "run r13, exit code 99, nothing measured: a limit was breached and the load was stopped"
    )
    document = json.loads(nightly_result_module.render_nightly_json(stopped))
    verdicts = [item["verdict"] for item in document["metrics"]]
    assert verdicts == ["fail", "fail"], "an unmeasured night resolves neither node1's IOPS nor the disk's capacity"


def test_first_nights_pass_while_learning_but_failures_still_fail(evaluate_day: NightlyEvaluator) -> None:
    first = evaluate_day(0, build_journal_with_iops(812.5), 0)
    assert first.exit_code == 6
    assert "use --pass-while-learning" in " ".join(nightly_result_module.render_nightly_text(first).split())
    learning = replace(first, pass_while_learning=True)
    assert learning.exit_code == 0
    assert "no earlier run to compare with" in nightly_result_module.render_nightly_text(learning)
    assert json.loads(nightly_result_module.render_nightly_json(learning))["learning"] is True
    assert [replace(learning, run_exit_code=code).exit_code for code in (6, 7, 99)] == [6, 7, 99]
    assert replace(learning, unmeasured={"disk/query": "no series"}).exit_code == 6
    assert replace(learning, problem="not evaluated: disk full").exit_code == 6


def test_run_and_its_follow_up_are_one_data_point(tmp_path: Path) -> None:
    last, journal = derive_follow_up_name("r1"), build_journal_with_iops(812.5)
    write_journal(tmp_path, "r1", journal, FIRST_START_S)
    continued = (0.0, RecordKind.CONTINUED, ResumedRun("r1", (), (), ()))
    journal = encode_journal([continued, *build_passed_run()]).replace(b'"phase": "disk"', b'"phase": "later"')
    write_journal(tmp_path, last, journal, FIRST_START_S + 600)
    outcome = ChildRunResult(0, last, 60.0)
    overrides, env = RuleOverrides.from_options((), (), 0.0001), {"STRESSOR_STATE": str(tmp_path)}
    night = evaluate_nightly_run(outcome, str(tmp_path / "history.db"), overrides, (), env)
    assert [run.run for run in night.history.runs] == [last]
    assert {result.run.phase.phase for result in night.history.phases} == {"disk", "later"}


@pytest.mark.parametrize("precisions", [(), ("disk/fsync_max_s=0.001",)])
def test_a_context_metric_decides_if_an_option_names_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, precisions: tuple[str, ...]
) -> None:
    run = build_run(1, build_phase(build_measurement("fsync_max_s", 0.02)))
    monkeypatch.setattr("stressor.track.nightly.service.load_run_from_journal", lambda _path: run)
    overrides, env = RuleOverrides.from_options((), precisions, 0.0001), {"STRESSOR_STATE": str(tmp_path)}
    night = evaluate_nightly_run(ChildRunResult(0, "r1", 60.0), str(tmp_path / "history.db"), overrides, (), env)
    assert ("disk/fsync_max_s" in night.history.series) == bool(precisions)


def test_history_is_skipped_if_load_may_be_alive(evaluate_day: NightlyEvaluator, tmp_path: Path) -> None:
    nightly_result = evaluate_day(0, encode_journal(build_passed_run()), 98)
    assert not (tmp_path / "history.db").exists()
    output = nightly_result_module.render_nightly_text(nightly_result)
    assert "LOAD MAY BE ALIVE" in output
    assert "VERDICT   UNKNOWN  exit code 98" in output
    assert output.endswith("NEXT      stressor abort --run r00\n")


def test_broken_store_keeps_run_exit_code_and_does_not_pass(evaluate_day: NightlyEvaluator, tmp_path: Path) -> None:
    (tmp_path / "history.db").write_text("no database" * 99)
    assert [
        evaluate_day(day, encode_journal(build_passed_run()), code).exit_code for day, code in enumerate((0, 7, 99))
    ] == [6, 7, 99]
    # The line breaks depend on the length of the store's path.
    assert "not evaluated: " in " ".join(
        nightly_result_module.render_nightly_text(evaluate_day(4, encode_journal(build_passed_run()), 0)).split()
    )


def test_killed_run_is_not_proven_dead_and_suggests_abort(evaluate_day: NightlyEvaluator) -> None:
    nightly_result = replace(evaluate_day(0, encode_journal(build_passed_run()), 137), run_id="", run=None)
    output = nightly_result_module.render_nightly_text(nightly_result).splitlines()
    assert " ".join(" ".join(output).split()).startswith(
        "NIGHTLY run ?, exit code 137, nothing measured: the run was killed, and its load is not proven dead"
    )
    assert output[-1] == "NEXT      stressor abort"


def test_unwritable_report_is_only_a_warning(tmp_path: Path) -> None:
    class ClosedStream(io.StringIO):
        def write(self, text: str) -> int:
            raise BrokenPipeError(text)

    write_report(str(tmp_path / "reports" / "junit.xml"), "w", "<x/>")
    assert (tmp_path / "reports" / "junit.xml").read_text() == "<x/>"
    with redirect_stderr(io.StringIO()) as stderr:
        write_report("/dev/full", "w", "<x/>")
    assert stderr.getvalue() == "WARNING  /dev/full: not written: No space left on device\n"
    with redirect_stderr(ClosedStream()):
        write_report("/dev/full", "w", "<x/>")


def test_exception_after_stopped_run_keeps_its_exit_code() -> None:
    for code in (98, 99):
        with pytest.raises(SystemExit) as ended, preserve_exit_code(code):
            raise ZeroDivisionError
        assert ended.value.code == code
    with pytest.raises(ZeroDivisionError), preserve_exit_code(0):
        raise ZeroDivisionError


def test_child_is_started_with_json_output() -> None:
    assert build_run_command(RunOptions(phasefile="a.yaml", reason="x"))[2:] == (
        "stressor", "run", "a.yaml", "--reason", "x", "--output", "json",
    )  # fmt: skip


def test_unusable_store_is_rejected_before_load() -> None:
    result = CliRunner().invoke(nightly_command, ("x.yaml", "--store", "mysql://x"))
    assert "must be a file" in str(result.exception)
