"""The table of results marks a target as met only on complete evidence, also for experiments that have not run."""

import json

import pytest

from scripts.pages import generate, results
from scripts.pages.benchmarks import list_abort_rows
from scripts.pages.machine import render_machine
from scripts.pages.summary import Row, Status, build_row, render_summary

SEARCH = {"truth": 1.0, "error_ratio": -0.1, "carried": 0.9, "ended_by": "objective", "stop_s": [2.0]}
CLEAN_RUN = {"load_miss_ratio": 0.0, "probe_miss_ratio": 0.01, "slow_seconds": 0}
CONFIRMED = {"search": SEARCH, "at_answer": CLEAN_RUN, "above": {**CLEAN_RUN, "load_miss_ratio": 0.2}}
SLOW_MARGIN = {**CONFIRMED, "search": {**SEARCH, "ended_by": "margin"}, "above": {**CLEAN_RUN, "slow_seconds": 9}}
SEARCHES = dict.fromkeys(("first", "bastion", "second"), SEARCH)
REPEATS = {"searches": SEARCHES, "spread_ratio": 0.25, "vegeta_spread_ratio": 0.3}
ANSWERS = dict.fromkeys(("cpu", "memory", "api", "pods-held", "pod-starts", "network"), "1 unit")
QUICK_START = {"exit_code": 0, "took_s": 3600, "first_answer_s": 500, "report_lines": 30, "answers": ANSWERS}
MODEL = {"model": "sharp knee", "runs": 100, "answers": 99, "share": {"median": 0.9, "max": 1.0}, "gates": 0}
FALSE_ANSWER = {**MODEL, "model": "unhealthy at idle", "answers": 1, "share": None}


def make_transcript(*last_exit_codes):
    steps = [("preflight", 3), ("run smoke", 0), ("run capacity", 0), ("nightly nightly", 3)]
    steps += [("nightly nightly", code) for code in last_exit_codes]
    return {"commands": [{"command": command, "exit_code": code, "took_s": 60.0} for command, code in steps]}


@pytest.mark.parametrize(
    ("title", "figures", "status"),
    [
        ("Planted pods/s", [], Status.NOT_MEASURED),
        ("Planted pods/s", [SEARCH], Status.UNDECIDED),
        ("Planted pods/s", [SEARCH, SEARCH], Status.MET),
        ("Planted pods/s", [{**SEARCH, "error_ratio": 0.06}], Status.MISSED),
        ("Planted pods/s", [SEARCH, {**SEARCH, "ended_by": "ceiling"}], Status.MISSED),
        ("Planted pods/s", [SEARCH, {**SEARCH, "stop_s": [4.1]}], Status.MISSED),
        ("API searches agree", [REPEATS], Status.MET),
        ("API searches agree", [{**REPEATS, "vegeta_spread_ratio": 0.1}], Status.MISSED),
        ("API searches agree", [{**REPEATS, "searches": {"first": SEARCH}}], Status.MISSED),
        ("API rate against vegeta", [CONFIRMED], Status.MET),
        ("API rate against vegeta", [SLOW_MARGIN], Status.UNDECIDED),
        ("Pod rate against kubectl", [{**CONFIRMED, "above": CLEAN_RUN}], Status.MISSED),
        ("Pod rate against kubectl", [{**CONFIRMED, "at_answer": CONFIRMED["above"]}], Status.MISSED),
        ("Quick start", [QUICK_START], Status.MET),
        ("Quick start", [{**QUICK_START, "answers": {"cpu": "1 core"}}], Status.MISSED),
        ("Simulated searches", [{"rows": [MODEL]}], Status.MET),
        ("Simulated searches", [{"rows": [{**MODEL, "gates": 1}]}], Status.MISSED),
        ("Simulated searches", [{"rows": [MODEL, FALSE_ANSWER]}], Status.MISSED),
        ("A cluster in use", [make_transcript(0, 0)], Status.MET),
        ("A cluster in use", [make_transcript(0, 6)], Status.MISSED),
        ("A cluster in use", [make_transcript(0, 3)], Status.MISSED),
    ],
)
def test_recorded_result_decides_the_status(title, figures, status, tmp_path, monkeypatch):
    monkeypatch.setattr(results, "FOLDER", tmp_path)
    (case,) = [case for case in generate.CASES if case.title == title]
    for number, recorded in enumerate(figures):
        name = (case.evidence or case.experiment).replace("*", f"0.{number}")
        (tmp_path / f"{name}.json").write_text(json.dumps({"figures": recorded}))
    assert build_row(case).status is status


def test_missed_targets_come_first_and_are_bold():
    rows = [Row("a", "1 s", "2 s", Status.MET), Row("b", "3 s", "2 s", Status.MISSED)]
    assert list(render_summary(rows))[2:] == [
        "| **MISSED** |  |  |",
        "| b | **3 s** | 2 s |",
        "| **MET** |  |  |",
        "| a | 1 s | 2 s |",
    ]


def test_benchmark_without_results_meets_no_target():
    rows = list(list_abort_rows({"sizes": {}, "scenarios": {}}))
    assert {row.status for row in rows} == {Status.UNDECIDED}


def test_result_from_another_machine_is_named():
    recorded = [{"evidence": name, "machine": "2 cores, Linux 6"} for name in ("abort", "knee")]
    recorded.append({"evidence": "soak", "machine": "8 cores, Linux 7"})
    benchmark = {"machine": {"cores": 4, "cpu": "EPYC", "kernel": "6"}}
    assert list(render_machine(recorded, benchmark, benchmark)) == [
        "The machine: 2 cores, Linux 6.",
        'For `soak`, the record says "8 cores, Linux 7".',
        'For `bench-abort`, the record says "4 cores (EPYC), Linux 6".',
    ]


def test_page_without_markers_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr(generate, "PAGE", tmp_path / "page.md")
    generate.PAGE.write_text("no markers\n")
    with pytest.raises(ValueError, match="no markers for the section summary"):
        list(generate.render_result_pages())
