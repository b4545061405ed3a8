"""What an experiment records when it, or one of its runs, does not pass."""

import json
from contextlib import nullcontext

import pytest

from scripts.pages import generate, results
from scripts.pages.summary import Status, build_row
from tests.e2e import test_healthy as healthy
from tests.e2e.capacity import CompletedRun

SIM = {"seeds": 50_000, "mutants": {"a": "seed 0"}}
SLOW_FSYNC = {"severity": "fail", "code": "fsync-p99-above-limit", "text": "p99 12 ms"}


@pytest.fixture(autouse=True)
def use_empty_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(results, "FOLDER", tmp_path)


def store_result(name, data, revision="old"):
    result = {"evidence": name, "revision": revision, "machine": "2 cores", "figures": data}
    (results.FOLDER / f"{name}.json").write_text(json.dumps(result))


def read_row(experiment):
    (case,) = [case for case in generate.CASES if case.experiment == experiment]
    return build_row(case)


def make_failed_run(verdict, *findings):
    phase = {"verdict": verdict, "findings": findings, "reasons": [], "measured": "API not ready"}
    report = {"run": "r1", "verdict": "fail", "stop": None, "summary": "a step failed", "phases": [phase]}
    return CompletedRun(7, 60, 0.0, report)


@pytest.mark.slow
def test_failure_before_recording_is_a_miss_until_the_next_result(pytester):
    store_result("sim", SIM)
    for body, status in (
        # A skipped experiment measured nothing, so the stored result stands, under its own commit.
        ("pytest.skip()", Status.MET),
        ("assert False", Status.MISSED),
        (f"record({SIM})", Status.MET),
    ):
        pytester.makepyfile(f"import pytest\ndef test_evidence_sim(record): {body}")
        pytester.runpytest_inprocess("-p", "tests.support.evidence")
        assert read_row("sim").status is status
        assert results.load_result("sim")["figures"] == SIM


@pytest.mark.parametrize(("verdict", "text"), [("fail", "API not ready"), ("pass", "a step failed")])
def test_failure_without_a_finding_still_has_a_cause(verdict, text):
    assert make_failed_run(verdict).list_causes() == [{"run": "r1", "severity": "fail", "code": "", "text": text}]


def test_selected_suite_gains_its_causes_and_the_others_keep_their_commit(monkeypatch):
    store_result("healthy", {"smoke": {"exit_codes": [0]}, "disk": {"exit_codes": [7, 7]}})
    monkeypatch.setenv("STRESSOR_SUITES", "disk")
    monkeypatch.setattr(healthy, "start_stock_lab", lambda: None)
    monkeypatch.setattr(healthy, "limit_cpu", lambda *_: nullcontext())
    monkeypatch.setattr(healthy, "read_commit", lambda: "new")
    monkeypatch.setattr(healthy, "run_suite", lambda *_, **__: make_failed_run("fail", SLOW_FSYNC))
    healthy.test_evidence_healthy(lambda suites: store_result("healthy", suites, "new"))
    row = read_row("healthy")
    assert row.result == "1 of 3 runs pass; disk exits 7 and 7 (`fsync-p99-above-limit`)"
    assert row.status is Status.UNDECIDED
    assert [suite["commit"] for suite in results.load_result("healthy")["figures"].values()] == ["old", "new"]
