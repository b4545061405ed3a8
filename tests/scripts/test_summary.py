"""The table of results marks a target as met only on complete evidence, also for experiments that have not run."""

import json

import pytest

from scripts.pages import generate, results
from scripts.pages.benchmarks import list_abort_rows
from scripts.pages.machine import render_machine
from scripts.pages.summary import Row, Status, build_row, render_summary

PLANTED = {"truth": 1.0, "cause": "the disk", "is_exact": False, "found": None}
SEARCH = {**PLANTED, "found": 0.9, "component": "the disk on a", "ended_by": "saturated", "bad_full_holds": 0}
NEAR = {"commit": "a", "before": {"highest_per_s": 100}, "search": {"carried": 150}, "after": {"highest_per_s": 300}}
FAR = {**NEAR, "search": {"carried": 129}}
ANSWER = {"kind": "api_distributed", "judged": "writes", "hold_s": 120}
ANSWERS = dict.fromkeys(("cpu", "memory", "api", "pods-held", "pod-starts", "network"), ANSWER)
UNFINISHED = {"commit": "a", "steal_ratio": 0.01, "last_command": "run"}
PASSED = {**UNFINISHED, "exit_code": 0, "minutes": 39, "answers": ANSWERS, "stops": 0, "is_cleaned_up": True}
STOLEN = {**PASSED, "exit_code": 99, "steal_ratio": 0.11}


def make_attempts(*attempts):
    return [{"attempts": attempts}]


def make_third_attempt(**changes):
    return make_attempts(PASSED, PASSED, PASSED | changes)


def make_suite(phase, verdict):
    return [{"exit_code": 6, "took_s": 60, "phases": [{"phase": phase, "verdict": verdict}]}]


def make_transcript(*last_exit_codes):
    steps = [("preflight", 3), ("run smoke", 0), ("run capacity", 0), ("nightly nightly", 3)]
    steps += [("nightly nightly", code) for code in last_exit_codes]
    return {"commands": [{"command": command, "exit_code": code, "took_s": 60.0} for command, code in steps]}


@pytest.mark.parametrize(
    ("title", "figures", "status"),
    [
        ("Planted pods/s", [], Status.NOT_MEASURED),
        ("Planted pods/s", [SEARCH], Status.MET),
        ("Planted pods/s", [PLANTED], Status.MISSED),
        ("Planted pods/s", [{**SEARCH, "found": 1.06}], Status.MISSED),
        ("Planted pods/s", [{**SEARCH, "found": 0.74}], Status.MISSED),
        ("Planted pods/s", [{**SEARCH, "ended_by": "ceiling"}], Status.MISSED),
        ("Planted pods/s", [{**SEARCH, "component": "CPU pressure"}], Status.MISSED),
        ("Planted pod addresses", [{**SEARCH, "is_exact": True}], Status.MISSED),
        ("A bad level's pods are gone", [{"stop_s": [2.0]}], Status.MET),
        ("A bad level's pods are gone", [{"stop_s": [2.0, 4.1]}], Status.MISSED),
        ("A bad level's pods are gone", [{"stop_s": []}], Status.UNDECIDED),
        ("API rate against vegeta", make_attempts(NEAR, FAR, NEAR), Status.MET),
        ("API rate against vegeta", make_attempts(NEAR, FAR), Status.UNDECIDED),
        ("API rate against vegeta", make_attempts(UNFINISHED, FAR, NEAR, NEAR), Status.MISSED),
        ("Healthy runs", [{"soak": {"exit_codes": [0, 6]}}], Status.MET),
        ("Healthy runs", [{"soak": {"exit_codes": [0, 7]}}], Status.MISSED),
        ("Healthy runs", [{"disk": {"exit_codes": [7]}}], Status.UNDECIDED),
        ("staging-full", make_suite("pulses", "unknown"), Status.MET),
        ("staging-full", make_suite("soak", "fail"), Status.MISSED),
        ("staging-full", make_suite("fsync", "fail"), Status.UNDECIDED),
        ("Quick start", make_attempts(UNFINISHED, PASSED, STOLEN, STOLEN, PASSED, PASSED), Status.MET),
        ("Quick start", make_attempts(PASSED, STOLEN, STOLEN, STOLEN, PASSED, PASSED), Status.MISSED),
        ("Quick start", make_attempts(PASSED, UNFINISHED, PASSED, PASSED), Status.MISSED),
        ("Quick start", make_third_attempt(commit="b"), Status.UNDECIDED),
        ("Quick start", make_third_attempt(minutes=40.1), Status.MISSED),
        ("Quick start", make_third_attempt(stops=1), Status.MISSED),
        ("Quick start", make_third_attempt(is_cleaned_up=False), Status.MISSED),
        ("Quick start", make_third_attempt(answers={**ANSWERS, "api": {**ANSWER, "kind": "api"}}), Status.MISSED),
        ("Quick start", make_third_attempt(answers={**ANSWERS, "cpu": {**ANSWER, "judged": "reads"}}), Status.MISSED),
        ("Quick start", make_third_attempt(answers={**ANSWERS, "cpu": {**ANSWER, "hold_s": 60}}), Status.MISSED),
        ("Quick start", make_third_attempt(answers={"cpu": ANSWER}), Status.MISSED),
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
