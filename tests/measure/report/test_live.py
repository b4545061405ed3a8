"""Metrics of a run in progress, from a compacted journal."""

from dataclasses import replace
from itertools import chain

import pytest

from stressor.engine.controller import events as ev
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.state import STAGES, CompactedJournal
from stressor.track.exporter.collector import MAX_SAMPLE_AGE_S, add_live_metrics
from stressor.track.exporter.families import MetricFamilies
from tests.support.exposition import Series, get_value, scrape_families
from tests.support.journals import (
    HEADER,
    Item,
    build_aborted_run,
    build_armed_run,
    build_event_item,
    build_journal,
    build_loading_run,
    build_passed_run,
    build_recovered_run,
    build_sample_item,
    build_unproven_run,
)


def scrape_live(
    items: list[Item], now_s: float, is_open: bool | None = True, *, whole: bool = False
) -> dict[Series, float]:
    parsed = build_journal(items)
    compacted = CompactedJournal()
    for record in parsed.records:
        compacted.apply_records([record])
    status = compacted.build_status(HEADER)
    families = MetricFamilies()
    add_live_metrics(families, replace(status, report=build_report(parsed)) if whole else status, now_s, is_open)
    return scrape_families(families)


def test_running_run_exports_stage_guards_and_signals() -> None:
    series = scrape_live(
        [*build_loading_run(), build_sample_item(12.0, 3.0), build_sample_item(12.0, None, "node2")], 12.5
    )
    assert get_value(series, "stressor_run_running", cluster="lab", suite="demo") == 1
    assert get_value(series, "stressor_run_stage", stage="loading") == 1
    assert get_value(series, "stressor_phase_running", phase="disk") == 1
    assert get_value(series, "stressor_run_deadline_timestamp_seconds") == 1_790_000_275.0
    assert get_value(series, "stressor_run_last_record_timestamp_seconds") == 1_790_000_012.0
    assert get_value(series, "stressor_run_steps", state="begun") == 1
    assert get_value(series, "stressor_run_steps", state="waiting") == 0
    assert get_value(series, "stressor_run_warnings_total") == 1
    assert get_value(series, "stressor_guard_armed", host="node1") == 1
    assert get_value(series, "stressor_signal_etcd_wal_fsync_slow", source="node1") == 3
    # Still running, so there is no outcome yet.
    for name in ("exit_code", "verdict", "load_unproven", "end_timestamp_seconds"):
        assert get_value(series, f"stressor_run_{name}") is None


def test_i4_a_signal_that_is_unknown_or_old_has_no_series() -> None:
    signal = "stressor_signal_etcd_wal_fsync_slow"
    assert get_value(scrape_live([*build_loading_run(), build_sample_item(12.0, None)], 12.5), signal) is None
    later = build_event_item(ev.GuardAcknowledged(7.0 + MAX_SAMPLE_AGE_S, "node1", "beat", 0.01))
    series = scrape_live([*build_armed_run(), build_sample_item(5.0, 1.0), later], 7.0 + MAX_SAMPLE_AGE_S)
    assert (get_value(series, "stressor_run_running"), get_value(series, signal)) == (1, None)


def test_no_phase_is_running_during_cleanup() -> None:
    cleaning = next(index for index, item in enumerate(build_passed_run()) if item[1] == "effect.CleanUp")
    for items, phases in ((build_passed_run()[:cleaning], 1), (build_passed_run()[: cleaning + 1], 0)):
        series = scrape_live(items, items[-1][0] + 0.5)
        assert get_value(series, "stressor_run_running") == 1
        assert [name for name, _ in series].count("stressor_phase_running") == phases


def test_a_guard_that_is_lost_is_not_armed() -> None:
    series = scrape_live([*build_loading_run(), build_event_item(ev.GuardLost(11.6, "far1", "channel closed"))], 12.0)
    guards = [get_value(series, "stressor_guard_armed", host=host) for host in ("node1", "far1")]
    assert guards == [1, 0]


@pytest.mark.parametrize("is_open", [True, False, None])
def test_i5_killed_run_takes_load_state_from_lifeline_file(is_open: bool | None) -> None:
    series = scrape_live(build_loading_run(), 60.0, is_open)
    assert get_value(series, "stressor_run_running") == 0
    assert get_value(series, "stressor_run_exit_code") is None
    assert get_value(series, "stressor_run_load_unproven") == is_open
    # Its last stage was "loading".
    assert [name for name, _ in series if name in ("stressor_run_stage", "stressor_phase_running")] == []


@pytest.mark.parametrize("items", [build_recovered_run(), build_unproven_run(), build_passed_run()])
def test_compacted_journal_gives_same_metrics_as_full(items: list[Item]) -> None:
    for length in range(1, len(items) + 1):
        now_s = items[length - 1][0] + 1.0
        series = scrape_live(items[:length], now_s)
        assert series == scrape_live(items[:length], now_s, whole=True)
        assert sum(name == "stressor_run_stage" for name, _ in series) == len(STAGES)


def test_i5_completed_run_has_no_exit_code_before_its_verdict() -> None:
    ended = [
        scrape_live(items, 99.0, False) for items in (build_passed_run(), build_aborted_run(), build_unproven_run())
    ]
    assert [get_value(series, "stressor_run_exit_code") for series in ended] == [None, 99, 98]
    assert [get_value(series, "stressor_run_running") for series in ended] == [0, 0, 0]
    assert [
        get_value(scrape_live(items, 99.0), "stressor_run_load_unproven")
        for items in (build_passed_run(), build_unproven_run())
    ] == [0, 1]


def test_compacted_size_does_not_grow_with_run_length() -> None:
    compacted = CompactedJournal()
    hours = (
        [
            build_sample_item(at_s, 1.0),
            build_sample_item(at_s, 2.0, "node2"),
            build_event_item(ev.GuardAcknowledged(at_s, "node1", "beat", 0.1)),
        ]
        for at_s in map(float, range(12, 500))
    )
    compacted.apply_records(build_journal([*build_loading_run(), *chain.from_iterable(hours)]).records)
    assert len(compacted.records) < len(build_loading_run()) + 4
