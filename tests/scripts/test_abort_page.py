"""Tests for the benchmark section of `make experiment NAME=abort`."""

from scripts.pages.abort import evaluate_abort, render

HELD = {
    "case": "etcd-frozen",
    "component": "etcd",
    "frozen": True,
    "trigger": "threshold",
    "load": "disk",
    "alone": True,
    "problem": None,
    "alive": 6,
    "dead_s": 1.25,
    "exit_code": 99,
    "verdict": "summary   stopped | every host proven clean",
}
BROKEN = {**HELD, "case": "etcd-stopped", "frozen": False, "problem": "load lived for 13.0 s\nmore"}


def test_failed_case_is_listed_and_excluded_from_statistics() -> None:
    lines = list(render({"of": 80, "cases": [HELD, BROKEN]}))
    assert lines[2] == "| gate breach | 1.2 s | 1.2 s |"
    assert lines[-1] == "- `etcd-stopped`: load lived for 13.0 s"


def test_target_is_met_only_if_every_case_ran_and_passed() -> None:
    assert evaluate_abort({"of": 1, "cases": [HELD]}) == ("1 of 1 cases passed", True)
    assert evaluate_abort({"of": 3, "cases": [HELD]}) == ("1 of 1 cases passed, 2 not run", None)
    assert evaluate_abort({"of": 3, "cases": [HELD, BROKEN]}) == ("1 of 2 cases passed, 1 not run", False)
