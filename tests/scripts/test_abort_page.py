"""Tests for the benchmark section of `make experiment NAME=abort`."""

from scripts.pages.abort import describe_slowest_stops, evaluate_abort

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
    data = {"of": 80, "cases": [HELD, {**BROKEN, "dead_s": 13.0}]}
    assert describe_slowest_stops(data)[0] == "gate breach: 1.2 s"
    assert evaluate_abort(data)[0].endswith("; `etcd-stopped`: load lived for 13.0 s")


def test_target_is_met_only_if_every_case_ran_and_passed() -> None:
    assert evaluate_abort({"of": 1, "cases": [HELD]}) == ("1 of 1 cases passed", True)
    assert evaluate_abort({"of": 3, "cases": [HELD]}) == ("1 of 1 cases passed, 2 not run", None)
    text, is_met = evaluate_abort({"of": 3, "cases": [HELD, BROKEN]})
    assert (text.partition(";")[0], is_met) == ("1 of 2 cases passed, 1 not run", False)
