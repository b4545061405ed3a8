"""Tests for the change-point benchmark and its section of docs/changepoint.md."""

import json
from pathlib import Path

from bench.changepoint.measure import alarms, false_alarms, power
from bench.changepoint.page import render
from bench.changepoint.series import quiet
from bench.section import section_of
from stressor.core.changepoint import DetectionRules

ROOT = Path(__file__).resolve().parents[2]


def test_the_page_shows_what_was_measured() -> None:
    document = json.loads((ROOT / "bench/changepoint/results.json").read_text())
    shown = section_of((ROOT / "docs/changepoint.md").read_text(), "changepoint")
    assert shown == render(document), "regenerate it: python -m bench.changepoint table"
    assert document["made"]["revision"]


def test_a_page_without_otava_has_no_figures_of_it() -> None:
    document = json.loads((ROOT / "bench/changepoint/results.json").read_text())
    assert "Otava takes" not in render({**document, "otava": None})
    assert "| – |\n" in render({**document, "otava": None})


def test_a_change_that_is_told_every_night_is_one_alarm_though_it_moves() -> None:
    assert alarms([[], [20], [20], [21, 40], [18, 41], []]) == 2


def test_series_are_the_same_for_the_same_seed() -> None:
    assert quiet("normal", 1, 20) == quiet("normal", 1, 20) != quiet("normal", 2, 20)


def test_rates_are_of_a_hundred_nights_of_one_metric() -> None:
    """A very loose significance level raises an alarm in each of two metrics."""
    loose = false_alarms("normal", DetectionRules(max_p=0.09), 2)
    assert loose["confirmed"] * 2 >= 2
    assert false_alarms("normal", DetectionRules(1000.0), 1)["confirmed"] == 0


def test_a_step_is_found_as_soon_as_it_is_confirmed() -> None:
    found = power(1.0, 0.02, DetectionRules(), 2)
    assert found == {"suspected": [1, 1], "confirmed": [2, 2], "exact": 2, "series": 2}
