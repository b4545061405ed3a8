"""The line that a run keeps from its cleanup process."""

from dataclasses import replace

import pytest

from stressor.load.run.cleanup.render import format_cleanup_json
from stressor.load.run.cleanup.service import CleanupResult
from stressor.load.run.cleanup_process import run_cleanup_process

CLEAN = CleanupResult("c", "r1", {"n1": None}, 3, ())


def run_fake_cleanup(stdout: str, stderr: str, exit_code: int) -> tuple[bool, str]:
    argv = ("sh", "-c", 'printf %s "$1"; printf %s "$2" >&2; exit "$3"', "sh", stdout, stderr, str(exit_code))
    return run_cleanup_process(argv, 20.0)


@pytest.mark.parametrize(
    ("host_problem", "leftover"), [(None, "Namespace a"), ("n1 UNREACHABLE: \x1b[2J", "n1 UNREACHABLE: \\x1b[2J")]
)
def test_failed_cleanup_returns_first_leftover_and_next_command(host_problem: str | None, leftover: str) -> None:
    result = replace(CLEAN, host_problems={"n1": host_problem}, leftovers=("Namespace a", "Job b"))
    expected = f"LEFT   {leftover}; NEXT   stressor cleanup --run r1"
    assert run_fake_cleanup(format_cleanup_json(result), "", 4) == (False, expected)


def test_log_lines_do_not_hide_a_successful_cleanup() -> None:
    assert run_fake_cleanup(format_cleanup_json(CLEAN), "a warning\n", 0) == (True, "CLEAN  nothing of run r1 is left")


def test_suspension_returns_its_output_line() -> None:
    assert run_fake_cleanup("2 jobs suspended\n", "a warning\n", 0) == (True, "2 jobs suspended")


@pytest.mark.parametrize("stdout", ["", '{"verdict": "refused", "code": "x"}'])
def test_cleanup_without_a_result_returns_its_error(stdout: str) -> None:
    assert run_fake_cleanup(stdout, "a warning\nstressor: no such run\n", 3) == (False, "stressor: no such run")
