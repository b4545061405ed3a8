"""The result line that a run prints before its cleanup has ended."""

import queue
import threading
import time

import pytest

from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import read_journal
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.run.early_verdict import EarlyVerdict, evaluate_unfinished, open_early_verdict
from stressor.measure.report.builder import build_report
from stressor.measure.report.results.headline import build_headline
from stressor.measure.workloads.base.collector_threads import start_collector
from tests.support.controller_scenario import ControllerScenario
from tests.support.journals import build_journal, build_passed_run, encode_journal

UNFINISHED = [item for item in build_passed_run() if item[1] != "effect.Finish"]


def observe(verdict, scenario):
    lines = queue.SimpleQueue()
    verdict.sync_journal, verdict.print_line = lambda _: True, lines.put
    for _ in range(2):
        verdict.observe_event(scenario.state, ev.Tick(0.0, 0.0), ())
    return lines


@pytest.mark.parametrize("max_in_memory_bytes", [0, 2**20])
def test_result_equals_that_of_the_finished_journal(tmp_path, max_in_memory_bytes):
    (path := tmp_path / "j").write_bytes(encode_journal(UNFINISHED))
    assert build_report(read_journal(path)).exit_code is None
    final = build_report(build_journal(build_passed_run()))
    line = evaluate_unfinished(read_journal(path, max_in_memory_bytes), {"exit_code": 0, "summary": "completed"})
    assert line.endswith(f"exit code {final.exit_code}: {build_headline(final).title}")


def test_i5_stopped_run_prints_its_result_once_and_only_after_every_proof():
    scenario = ControllerScenario(make_plan()).advance_to_loading().request_stop()
    assert observe(EarlyVerdict(None), scenario).empty()
    lines = observe(EarlyVerdict(None), scenario.tick().report_proofs())
    assert (
        "STOPPED by the operator (provisional), exit code 130: stopped, every host proven clean" in lines.get_nowait()
    )
    assert lines.empty()


@pytest.mark.slow
def test_completed_run_is_evaluated_once_its_facts_are_collected(tmp_path):
    release = threading.Event()
    scenario = ControllerScenario(make_plan()).advance_to_loading().report_finished().tick().report_proofs()
    assert scenario.run_healthy(20.0).is_at(Stage.CLEANING)
    with open_early_verdict(path := tmp_path / "j") as verdict:
        path.write_bytes(encode_journal(UNFINISHED))
        start_collector(release.wait, "slow")
        lines = observe(verdict, scenario)
        time.sleep(3.0)
        was_early = not lines.empty()
        release.set()
        assert lines.get(timeout=30.0).startswith("RESULT ")
    assert not was_early
