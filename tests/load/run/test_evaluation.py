"""A completed run's exit code follows its measurements."""

import json

import pytest

from stressor.base.common.concurrency import DeadlineExceeded
from stressor.base.common.results import PhaseResult
from stressor.base.errors import RemoteError
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.effects import Finish
from stressor.load.run.evaluation import evaluate_run, fetch_json_report
from stressor.load.run.subcommand import SubcommandResult

COMPLETED_RUN = Finish(0, "all steps completed")
PHASE = {"phase": "cpu", "verdict": "unknown", "measured": "1 of 2 steps carried"}


def build_result(stdout: bytes) -> SubcommandResult:
    return SubcommandResult(0, stdout)


def test_exit_code_follows_phase_results() -> None:
    document = {"exit_code": 6, "phases": [PHASE], "summary": "measured: unknown"}
    report_json = json.dumps(document).encode()
    finish, phases, _ = evaluate_run("r1", COMPLETED_RUN, lambda *_: build_result(report_json))
    assert finish == Finish(6, "measured: unknown")
    assert phases == (PhaseResult("cpu", "", Verdict.UNKNOWN, "1 of 2 steps carried"),)


def test_stopped_run_keeps_its_code_without_a_report() -> None:
    def never(*_: object) -> SubcommandResult:
        pytest.fail("a report was requested")

    assert evaluate_run("r1", Finish(99, "stopped"), never) == (Finish(99, "stopped"), (), None)


@pytest.mark.parametrize("stdout", [b"", b"[]", b"{}", b'{"exit_code": null, "phases": []}'])
def test_run_without_report_is_inconclusive(stdout: bytes) -> None:
    finish, lines, _ = evaluate_run("r1", COMPLETED_RUN, lambda *_: build_result(stdout))
    assert (finish.exit_code, lines) == (6, ())
    assert "not evaluated" in finish.summary


def test_failed_run_keeps_its_code_and_shows_phases() -> None:
    report_json = json.dumps({"exit_code": 7, "phases": [PHASE]}).encode()
    finish, phases, _ = evaluate_run("r1", Finish(7, "a step failed"), lambda *_: build_result(report_json))
    assert (finish.exit_code, len(phases)) == (7, 1)
    assert evaluate_run("r1", Finish(7, "a step failed"), lambda *_: build_result(b""))[0].exit_code == 7


@pytest.mark.parametrize("error", [RemoteError("no process"), DeadlineExceeded(), RuntimeError("no thread")])
def test_report_that_cannot_start_is_inconclusive(error: Exception) -> None:
    """Overrun means that the interpreter's disk hangs."""

    def broken(*_: object) -> SubcommandResult:
        raise error

    assert evaluate_run("r1", COMPLETED_RUN, broken)[0].exit_code == 6


def test_json_report_is_passed_through_unchanged() -> None:
    report_json = json.dumps({"exit_code": 99, "verdict": "fail"}).encode()
    assert fetch_json_report("r1", Finish(99, "stopped"), lambda *_: build_result(report_json)) == report_json


@pytest.mark.parametrize(
    "result",
    [
        SubcommandResult(1, b""),
        SubcommandResult(None, b'{"exit_code": '),
        SubcommandResult(0, b"[]"),
        SubcommandResult(0, b'{"exit_code": null}'),  # The journal's last records did not reach the disk.
    ],
)
@pytest.mark.parametrize(("code", "next_command"), [(98, "stressor abort --run r1"), (99, "stressor report r1")])
def test_failed_report_still_yields_the_verdict(result: SubcommandResult, code: int, next_command: str) -> None:
    """The journal is on a hung disk, or cannot be evaluated."""
    answer = json.loads(fetch_json_report("r1", Finish(code, "stopped"), lambda *_: result))
    assert (answer["exit_code"], answer["next_command"]) == (code, next_command)
    assert (answer["schema_version"], answer["run"], answer["summary"]) == (1, "r1", "stopped")
    assert answer["verdict"] == ("unknown" if code == 98 else "fail")


def test_report_that_cannot_start_still_yields_the_verdict() -> None:
    def broken(*_: object) -> SubcommandResult:
        raise DeadlineExceeded

    assert json.loads(fetch_json_report("r1", Finish(99, ""), broken))["exit_code"] == 99
