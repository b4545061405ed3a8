"""Tests for the page of `make experiment NAME=abort`."""

import itertools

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
    figures = {"of": 80, "cases": [HELD, BROKEN]}
    page = render({"date": "2026-12-17", "revision": "abc", "machine": "m", "figures": figures}).splitlines()
    assert any("2 of 80" in " ".join(pair) for pair in itertools.pairwise(page))
    assert "| threshold | 2 | 1 | 1.2 s | 1.2 s |" in page
    cells = "6 | 1.2 s | 99 | summary   stopped / every host proven clean |"
    assert f"| etcd frozen | disk | threshold | yes | {cells}" in page
    assert "| etcd stopped | disk | threshold | yes | | | | **did not hold**, see below |" in page
    assert page[-1] == "- `etcd-stopped`: load lived for 13.0 s"
