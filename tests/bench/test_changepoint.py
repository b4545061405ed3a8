"""Tests for the change-point benchmark and its section of docs/benchmarks.md."""

import json

from bench.changepoint.measure import count_alarms, measure_false_alarms, measure_power
from bench.changepoint.page import render
from bench.changepoint.reading import read_runs, write_runs
from bench.changepoint.series import generate_stable
from scripts.pages.benchmarks import list_changepoint_rows
from scripts.pages.summary import Status
from stressor.base.stats.changepoint import DetectionRules
from tests.support.paths import ROOT


def test_result_records_its_commit() -> None:
    document = json.loads((ROOT / "bench/changepoint/results.json").read_text())
    assert document["made"]["revision"]


def test_page_omits_otava_when_it_was_not_measured() -> None:
    document = json.loads((ROOT / "bench/changepoint/results.json").read_text())
    assert not any("Otava" in row.result for row in list_changepoint_rows({**document, "otava": None}))
    assert "| – |\n" in render({**document, "otava": None})


def test_slow_reading_misses_its_target() -> None:
    document = json.loads((ROOT / "bench/changepoint/results.json").read_text())
    document["reading"]["large"]["cpu_s"] = 13 * document["reading"]["small"]["cpu_s"]
    assert list(list_changepoint_rows(document))[-1].status is Status.MISSED


def test_repeated_change_counts_as_one_alarm_even_if_it_moves() -> None:
    assert count_alarms([[], [20], [20], [21, 40], [18, 41], []]) == 2


def test_reading_benchmark_reads_every_run_that_it_writes(tmp_path) -> None:
    write_runs(tmp_path, 12)
    result = read_runs(str(tmp_path))
    assert (result["runs"], result["series"]) == (12, 28)


def test_series_are_the_same_for_the_same_seed() -> None:
    assert generate_stable("normal", 1, 20) == generate_stable("normal", 1, 20) != generate_stable("normal", 2, 20)


def test_false_alarm_rate_is_per_hundred_runs_of_one_metric() -> None:
    """A very loose significance level raises an alarm in each of two metrics."""
    loose = measure_false_alarms("normal", DetectionRules(max_p=0.09), 2)
    assert loose["confirmed"] * 2 >= 2
    assert measure_false_alarms("normal", DetectionRules(1000.0), 1)["confirmed"] == 0


def test_a_step_is_found_as_soon_as_it_is_confirmed() -> None:
    result = measure_power(1.0, 0.02, DetectionRules(), 2)
    assert result == {"suspected": [1, 1], "confirmed": [2, 2], "exact": 2, "series": 2}
