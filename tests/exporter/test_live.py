"""Metrics of a run in progress, from a compacted journal."""

from dataclasses import replace
from itertools import chain

import pytest

from stressor.core import events as ev
from stressor.report.exposition import Families
from stressor.report.fold import fold
from stressor.report.live import OLD_S, STAGES, Present, add_live
from tests.exporter.pages import Series, told, value
from tests.report.journals import (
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


def page(items: list[Item], now_s: float, is_open: bool | None = True, *, whole: bool = False) -> dict[Series, float]:
    read = build_journal(items)
    present = Present()
    for record in read.records:
        present.take([record])
    stand = present.stand(HEADER)
    families = Families()
    add_live(families, replace(stand, report=fold(read)) if whole else stand, now_s, is_open)
    return told(families)


def test_a_run_under_load_says_what_it_is_at_and_what_it_sees() -> None:
    found = page([*build_loading_run(), build_sample_item(12.0, 3.0), build_sample_item(12.0, None, "node2")], 12.5)
    assert value(found, "stressor_run_running", cluster="lab", suite="demo") == 1
    assert value(found, "stressor_run_stage", stage="loading") == 1
    assert value(found, "stressor_phase_running", phase="disk") == 1
    assert value(found, "stressor_run_deadline_timestamp_seconds") == 1_790_000_275.0
    assert value(found, "stressor_run_last_record_timestamp_seconds") == 1_790_000_012.0
    assert value(found, "stressor_run_steps", state="begun") == 1
    assert value(found, "stressor_run_steps", state="waiting") == 0
    assert value(found, "stressor_run_warnings_total") == 1
    assert value(found, "stressor_guard_armed", host="node1") == 1
    assert value(found, "stressor_signal_etcd_wal_fsync_slow", source="node1") == 3
    # Still running, so there is no outcome yet.
    for name in ("exit_code", "verdict", "load_unproven", "end_timestamp_seconds"):
        assert value(found, f"stressor_run_{name}") is None


def test_i4_a_signal_that_is_unknown_or_old_has_no_series() -> None:
    signal = "stressor_signal_etcd_wal_fsync_slow"
    assert value(page([*build_loading_run(), build_sample_item(12.0, None)], 12.5), signal) is None
    later = build_event_item(ev.GuardAcknowledged(7.0 + OLD_S, "node1", "beat", 0.01))
    found = page([*build_armed_run(), build_sample_item(5.0, 1.0), later], 7.0 + OLD_S)
    assert (value(found, "stressor_run_running"), value(found, signal)) == (1, None)


def test_a_run_that_cleans_up_has_no_phase_any_more() -> None:
    cleaning = next(at for at, item in enumerate(build_passed_run()) if item[1] == "effect.CleanUp")
    for items, phases in ((build_passed_run()[:cleaning], 1), (build_passed_run()[: cleaning + 1], 0)):
        found = page(items, items[-1][0] + 0.5)
        assert value(found, "stressor_run_running") == 1
        assert [name for name, _ in found].count("stressor_phase_running") == phases


def test_a_guard_that_is_lost_is_not_armed() -> None:
    found = page([*build_loading_run(), build_event_item(ev.GuardLost(11.6, "far1", "channel closed"))], 12.0)
    guards = [value(found, "stressor_guard_armed", host=host) for host in ("node1", "far1")]
    assert guards == [1, 0]


@pytest.mark.parametrize("is_open", [True, False, None])
def test_i5_of_a_run_that_was_killed_the_lifeline_file_says_whether_its_load_is_dead(
    is_open: bool | None,
) -> None:
    found = page(build_loading_run(), 60.0, is_open)
    assert value(found, "stressor_run_running") == 0
    assert value(found, "stressor_run_exit_code") is None
    assert value(found, "stressor_run_load_unproven") == is_open
    # Its last stage was "loading".
    assert [name for name, _ in found if name in ("stressor_run_stage", "stressor_phase_running")] == []


@pytest.mark.parametrize("items", [build_recovered_run(), build_unproven_run(), build_passed_run()])
def test_the_records_that_are_kept_say_as_much_as_all(items: list[Item]) -> None:
    for length in range(1, len(items) + 1):
        now_s = items[length - 1][0] + 1.0
        found = page(items[:length], now_s)
        assert found == page(items[:length], now_s, whole=True)
        assert sum(name == "stressor_run_stage" for name, _ in found) == len(STAGES)


def test_i5_of_a_run_that_came_through_nobody_has_judged_what_it_measured() -> None:
    ended = [page(items, 99.0, False) for items in (build_passed_run(), build_aborted_run(), build_unproven_run())]
    assert [value(found, "stressor_run_exit_code") for found in ended] == [None, 99, 98]
    assert [value(found, "stressor_run_running") for found in ended] == [0, 0, 0]
    assert [
        value(page(items, 99.0), "stressor_run_load_unproven") for items in (build_passed_run(), build_unproven_run())
    ] == [0, 1]


def test_a_run_of_days_is_no_more_to_remember_than_one_of_minutes() -> None:
    present = Present()
    hours = (
        [
            build_sample_item(at_s, 1.0),
            build_sample_item(at_s, 2.0, "node2"),
            build_event_item(ev.GuardAcknowledged(at_s, "node1", "beat", 0.1)),
        ]
        for at_s in map(float, range(12, 500))
    )
    present.take(build_journal([*build_loading_run(), *chain.from_iterable(hours)]).records)
    assert len(present.records) < len(build_loading_run()) + 4
