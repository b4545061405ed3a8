"""Tests for the benchmark section of `make experiment NAME=abort`."""

from scripts.pages.abort import render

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
    assert "2 of the 80" in lines[0]
    assert "| Gate breach | 2 | 1 | 1.2 s | 1.2 s |" in lines
    assert lines[-1] == "- `etcd-stopped`: load lived for 13.0 s"
