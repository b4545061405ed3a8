"""One account of a run's stage. The simulator compares it with the controller's on every seed."""

import lzma
import re
from pathlib import Path

import pytest

from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import parse_journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.state import CompactedJournal
from stressor.measure.report.live.tui.state import DashboardState
from stressor.measure.report.replay.stages import StageTracker
from tests.measure.report.test_live import scrape_live
from tests.support.exposition import get_value
from tests.support.journals import (
    HEADER,
    HOSTS,
    STEP,
    build_effect_item,
    build_event_item,
    build_journal,
    build_loading_run,
    build_proof_item,
    build_unproven_run,
)
from tests.support.status import render_status

QUICK_START = Path(__file__).parents[2] / "fixtures/cli/quick-start.jsonl.xz"


def read_stages(items):
    """The stage by `status`, the live screen and the exporter."""
    journal, dashboard, compacted = build_journal(items), DashboardState(), CompactedJournal()
    dashboard.apply_records(journal.records)
    compacted.apply_records(journal.records)
    return {build_report(journal).stage, dashboard.stage, compacted.build_status(HEADER).report.stage}


@pytest.mark.slow
def test_a_real_run_cools_down_once_every_host_is_proven():
    tracker = StageTracker()
    for record in parse_journal(lzma.decompress(QUICK_START.read_bytes()), "quick-start").digest.records:
        if record.t > 975.0:
            break
        tracker.apply_record(record)
    assert (tracker.name, round(tracker.since_s)) == ("cooling", 968)


def test_i5_suspending_the_jobs_does_not_end_an_abort():
    stop = fx.StopLoad(StopReason.OPERATOR, "Ctrl-C", None)
    items = [*build_loading_run(), build_effect_item(12.0, stop), build_effect_item(12.0, fx.CleanUp(True))]
    assert read_stages(items) == {"aborting"}
    assert get_value(scrape_live(items, 12.5), "stressor_phase_running", phase="disk") == 1
    items += [*(build_proof_item(13.0, host) for host in HOSTS), build_effect_item(13.0, fx.CleanUp(True))]
    assert read_stages(items) == {"cleaning"}


def test_i5_a_cleanup_without_proofs_does_not_say_that_the_load_has_ended():
    items = [item for item in build_unproven_run() if item[0] < 43.0]
    assert read_stages(items) == {"cleaning"}
    assert get_value(scrape_live(items, 42.5), "stressor_phase_running", phase="disk") == 1
    text = render_status(build_journal(items), 42.5)
    assert text.startswith("LOAD MAY BE ALIVE")
    assert re.findall(r"UNPROVEN  (\w+)", text) == ["node2", "far1"]


def test_i5_clean_hosts_do_not_complete_a_step_while_a_pod_may_still_start():
    items = build_loading_run()
    items += [build_event_item(ev.LoadFinished(20.0, 0, LoadResult(node, Verdict.UNKNOWN))) for node in STEP.nodes]
    for at_s, is_interim, stage in ((30.0, True, "proving"), (70.0, False, "cooling")):
        items.append(build_effect_item(at_s, fx.ProveClean(HOSTS, is_interim)))
        items += [build_proof_item(at_s + 0.5, host) for host in HOSTS]
        assert read_stages(items) == {stage}


def test_the_exporter_keeps_the_stage_when_a_later_scan_finds_no_process():
    items = [*build_loading_run(), build_event_item(ev.LoadSeen(17.5, STEP.nodes[0], 0, ()))]
    assert read_stages(items) == {"loading"}


def test_status_gives_no_age_for_a_record_from_the_future():
    text = render_status(build_journal(build_loading_run()), -400.0)
    assert "ahead of this machine's clock" in text
    assert "0:12 elapsed" in text
    assert " ago" not in text
