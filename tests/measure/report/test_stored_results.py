"""A run stores the results of its phases, and reports prefer them."""

import gzip
import json
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from stressor.base.errors import ExitCode
from stressor.engine.controller.effects import Finish
from stressor.engine.journal.reader import read_journal
from stressor.load.run import evaluation
from stressor.load.run.evaluation import evaluate_run, record_results
from stressor.measure import registry
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.results import phases

COMPAT = Path(__file__).parents[2] / "compat"
RUNS = sorted(path.parent.name for path in COMPAT.glob("*/state/runs/*/journal.jsonl.gz"))
SMOKE_RUN = "r85c974"


def unpack_journal(run, folder):
    (packed,) = COMPAT.glob(f"*/state/runs/{run}/journal.jsonl.gz")
    path = folder / f"{run}.jsonl"
    path.write_bytes(gzip.decompress(packed.read_bytes()))
    return path


def read_report(path, **options):
    return json.loads(render_json_report(build_report(read_journal(path, **options))))


def count_figures(path):
    return [len(phase["figures"]) for phase in read_report(path)["phases"]]


def append_results(path):
    """Store the phases as `run` does: those of the JSON report."""
    report = SimpleNamespace(stdout=json.dumps(read_report(path)).encode())
    if results := evaluate_run("r1", Finish(0, "done"), lambda *_: report).phases:
        record_results(path, results)


@pytest.mark.slow
@pytest.mark.parametrize("run", RUNS)
def test_stored_results_give_the_same_report_without_any_analysis(run, tmp_path, monkeypatch):
    path = unpack_journal(run, tmp_path)
    computed = read_report(path)
    append_results(path)
    if computed["exit_code"] is not None:
        monkeypatch.delattr(phases, "evaluate_started_phases")
    stored = read_report(path)
    assert (stored["phases"], stored["summary"]) == (computed["phases"], computed["summary"])
    assert stored["headline"]["title"] == computed["headline"]["title"]


@pytest.mark.slow
def test_run_keeps_its_figures_when_the_analysis_of_its_kind_is_gone(tmp_path, monkeypatch):
    path = unpack_journal(SMOKE_RUN, tmp_path)
    without_note = path.read_bytes()
    figures = count_figures(path)
    append_results(path)
    monkeypatch.setattr(registry, "WORKLOADS_BY_KIND", {})
    assert count_figures(path) == figures
    path.write_bytes(without_note)
    assert sum(count_figures(path)) < sum(figures)


@pytest.mark.slow
@pytest.mark.parametrize("max_in_memory_bytes", [100, 2**30])
@pytest.mark.parametrize(
    ("old", "new", "is_last_phase_kept"),
    [(b'"verdict":"', b'"verdict":"x', True), (b'"figures":', b'"x":', True), (b'"figures":', b"\0\0", False)],
)
def test_damaged_result_is_computed_again(tmp_path, max_in_memory_bytes, old, new, is_last_phase_kept):
    path = unpack_journal(SMOKE_RUN, tmp_path)
    before, computed = path.read_bytes(), read_report(path)["phases"]
    append_results(path)
    note = path.read_bytes().removeprefix(before).replace(b'"confidence":"', b'"confidence":"stored ')
    path.write_bytes(before + note.replace(old, new, 1))
    shown = read_report(path, max_in_memory_bytes=max_in_memory_bytes)["phases"]
    assert (shown[0], len(shown)) == (computed[0], len(computed))
    assert shown[-1]["confidence"].startswith("stored") is is_last_phase_kept


def test_i8_hung_journal_does_not_keep_a_run_from_exiting(tmp_path, monkeypatch):
    monkeypatch.setattr(evaluation, "RECORD_LIMIT_S", 0.5)
    path = tmp_path / "journal.jsonl"
    os.mkfifo(path)
    record_results(path, ())
    with open(os.open(path, os.O_RDWR), "wb") as pipe:
        pipe.write(b"this ends the child\n")


def test_stopped_run_has_no_results_to_store():
    assert evaluate_run("r1", Finish(ExitCode.INTERRUPTED, "stopped"), run_child=None).phases == ()
