"""A run stores the results of its phases, and reports prefer them."""

import gzip
import json
import os
from pathlib import Path

import pytest

from stressor.errors import ExitCode
from stressor.journal.reader import read_journal
from stressor.report import phases
from stressor.report.builder import build_report
from stressor.report.json import render_json_report
from stressor.run import stored_results
from stressor.run.stored_results import append_results, store_results
from stressor.workloads import registry

COMPAT = Path(__file__).parents[1] / "compat"
RUNS = sorted(path.parent.name for path in COMPAT.glob("*/state/runs/*/journal.jsonl.gz"))
SMOKE_RUN, KILLED_RUN = "r85c974", "r0d7e25"


def unpack_journal(run, folder):
    (packed,) = COMPAT.glob(f"*/state/runs/{run}/journal.jsonl.gz")
    path = folder / f"{run}.jsonl"
    path.write_bytes(gzip.decompress(packed.read_bytes()))
    return path


def read_report(path, **options):
    return json.loads(render_json_report(build_report(read_journal(path, **options))))


def count_figures(path):
    return [len(phase["figures"]) for phase in read_report(path)["phases"]]


def has_results(path):
    return b'"kind":"note.Results"' in path.read_bytes()


@pytest.mark.parametrize("run", RUNS)
def test_stored_results_give_the_same_report_without_any_analysis(run, tmp_path, monkeypatch):
    path = unpack_journal(run, tmp_path)
    computed = read_report(path)
    append_results(path)
    if computed["exit_code"] is not None:
        monkeypatch.delattr(phases, "evaluate_started_phases")
    stored = read_report(path)
    assert (stored["phases"], stored["summary"]) == (computed["phases"], computed["summary"])
    assert (stored["last_s"], stored["headline"]["title"]) == (computed["last_s"], computed["headline"]["title"])


def test_run_keeps_its_figures_when_the_analysis_of_its_kind_is_gone(tmp_path, monkeypatch):
    path = unpack_journal(SMOKE_RUN, tmp_path)
    without_note = path.read_bytes()
    figures = count_figures(path)
    append_results(path)
    monkeypatch.setattr(registry, "WORKLOADS_BY_KIND", {})
    assert count_figures(path) == figures
    path.write_bytes(without_note)
    assert sum(count_figures(path)) < sum(figures)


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


def test_child_stores_each_finished_run_and_keeps_which_is_the_latest(tmp_path):
    paths = [unpack_journal(run, tmp_path) for run in (SMOKE_RUN, KILLED_RUN, "rac4853")]
    os.utime(paths[0], (1, 1))
    store_results(paths, ExitCode.PASS, 0.0)
    assert list(map(has_results, paths)) == [True, False, True]
    assert paths[0].stat().st_mtime == 1


@pytest.mark.parametrize("exit_code", [ExitCode.NOT_PROVEN_DEAD, ExitCode.TERMINATED])
def test_i8_urgent_exit_does_not_wait_for_results(tmp_path, exit_code):
    path = unpack_journal(SMOKE_RUN, tmp_path)
    store_results([path], exit_code, 0.0)
    assert not has_results(path)


def test_i8_hung_journal_does_not_keep_a_stopped_run_from_exiting(tmp_path, monkeypatch):
    monkeypatch.setattr(stored_results, "RECORD_LIMIT_S", 0.5)
    os.mkfifo(tmp_path / "journal.jsonl")
    store_results([tmp_path / "journal.jsonl"], ExitCode.INTERRUPTED, 86_400.0)
