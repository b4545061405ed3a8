"""A completed run's exit code follows its measurements."""

import json

import pytest

from stressor.cli.errand import Said
from stressor.cli.judging import judged, reported
from stressor.core.effects import Finish
from stressor.core.findings import PhaseResult
from stressor.errors import RemoteError
from stressor.model import Verdict
from stressor.remote.deadline import Overrun

WENT_WELL = Finish(0, "all steps completed")
PHASE = {"phase": "cpu", "verdict": "unknown", "measured": "1 of 2 steps carried"}


def answering(stdout: bytes) -> Said:
    return Said(0, stdout)


def test_a_run_is_as_good_as_its_phases() -> None:
    said = {"exit_code": 6, "phases": [PHASE], "summary": "measured: unknown"}
    told = json.dumps(said).encode()
    finish, phases = judged("r1", WENT_WELL, lambda *_: answering(told))
    assert finish == Finish(6, "measured: unknown")
    assert phases == (PhaseResult("cpu", "", Verdict.UNKNOWN, "1 of 2 steps carried"),)


def test_a_stopped_run_keeps_its_code_and_waits_for_nobody() -> None:
    def never(*_: object) -> Said:
        pytest.fail("a report was requested")

    assert judged("r1", Finish(99, "stopped"), never) == (Finish(99, "stopped"), ())


@pytest.mark.parametrize("stdout", [b"", b"[]", b"{}", b'{"exit_code": null, "phases": []}'])
def test_without_a_judgement_a_run_is_inconclusive(stdout: bytes) -> None:
    finish, lines = judged("r1", WENT_WELL, lambda *_: answering(stdout))
    assert (finish.exit_code, lines) == (6, ())
    assert "not evaluated" in finish.summary


def test_a_run_that_was_not_good_shows_its_phases_too() -> None:
    told = json.dumps({"exit_code": 7, "phases": [PHASE]}).encode()
    finish, phases = judged("r1", Finish(7, "a step failed"), lambda *_: answering(told))
    assert (finish.exit_code, len(phases)) == (7, 1)
    assert judged("r1", Finish(7, "a step failed"), lambda *_: answering(b""))[0].exit_code == 7


@pytest.mark.parametrize("error", [RemoteError("no process"), Overrun(), RuntimeError("no thread")])
def test_a_judge_who_cannot_be_started_is_no_pass(error: Exception) -> None:
    """Overrun means that the interpreter's disk hangs."""

    def broken(*_: object) -> Said:
        raise error

    assert judged("r1", WENT_WELL, broken)[0].exit_code == 6


def test_the_report_is_passed_on_as_it_is() -> None:
    told = json.dumps({"exit_code": 99, "verdict": "fail"}).encode()
    assert reported("r1", Finish(99, "stopped"), lambda *_: answering(told)) == told


@pytest.mark.parametrize(
    "result",
    [
        Said(1, b""),
        Said(None, b'{"exit_code": '),
        Said(0, b"[]"),
        Said(0, b'{"exit_code": null}'),  # The journal's last records did not reach the disk.
    ],
)
@pytest.mark.parametrize(("code", "next_command"), [(98, "stressor abort --run r1"), (99, "stressor report r1")])
def test_a_report_that_fails_takes_no_verdict_with_it(said: Said, code: int, following: str) -> None:
    """The journal is on a hung disk, or cannot be evaluated."""
    answer = json.loads(reported("r1", Finish(code, "stopped"), lambda *_: said))
    assert (answer["exit_code"], answer["next_command"]) == (code, following)
    assert (answer["schema_version"], answer["run"], answer["summary"]) == (1, "r1", "stopped")
    assert answer["verdict"] == ("unknown" if code == 98 else "fail")


def test_nor_does_a_report_that_nobody_could_start() -> None:
    def broken(*_: object) -> Said:
        raise Overrun

    assert json.loads(reported("r1", Finish(99, ""), broken))["exit_code"] == 99
