"""The output of `stressor changepoints`, including hostile names."""

import json
from collections.abc import Sequence
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.stats.changepoint import DetectionRules, WorseDirection
from stressor.track.regression import render as regression_render
from stressor.track.regression.model import HistoryRun, MetricSeries, RunHistory, evaluate_history
from tests.support.line_width import find_wide_lines

FIRST_START_S = 1750316400.0
RULES = DetectionRules(worse=WorseDirection.HIGHER)
CPU = (25.1, 24.6, 25.4, 24.9, 25.3, 24.7, 25.0, 25.2, 24.8, 25.1, None, None, 32.3, 31.9, 32.4)


def build_history(values: Sequence[float | None] = CPU, name: str = "cpu_percent") -> RunHistory:
    runs = tuple(
        HistoryRun(FIRST_START_S + 86400 * index, f"run-{index}", f"https://ci.example.org/builds/{index:070}")
        for index in range(len(values))
    )
    metrics = {
        name: MetricSeries(tuple(values), RULES),
        "fsync_p99_s": MetricSeries(tuple(0.004 for _ in values), RULES),
        "new": MetricSeries((*(None for _ in values[1:]), 1.0), RULES),
    }
    return RunHistory(runs, metrics)


def render_text(history: RunHistory, since: int = 0) -> str:
    return regression_render.render_changepoints_text(history, evaluate_history(history), since)


def test_a_regression_is_shown_between_its_runs() -> None:
    cut = [line for line in render_text(build_history()).splitlines() if "https" not in line]
    assert cut == [
        "METRIC    cpu_percent: higher is worse, measured by 13 of 15 runs",
        "ID  timestamp             value  is_changepoint  delta",
        "9   2025-06-28T07:00:00Z  25.1",
        "12  2025-07-01T07:00:00Z  32.3   regression      +28.9%",
        "13  2025-07-02T07:00:00Z  31.9",
        "14  2025-07-03T07:00:00Z  32.4",
        "  25.05 -> 32.3 between 2025-06-28T07:00:00Z and 2025-07-01T07:00:00Z, p 2e-13",
        "    runs between them without a valid value: 2",
        "    last before: run-9",
        "    first after: run-12",
        "",
        "UNKNOWN   new: measured by 1 runs; 10 are needed",
        "UNCHANGED 1 of 3 metrics",
        "--------------------------------------------------------------",
        "VERDICT   FAIL  exit code 8",
        "  cpu_percent +28.9% since 2025-07-01T07:00:00Z",
    ]


def test_many_unknown_metrics_collapse_into_one_line() -> None:
    history = build_history((*CPU, None))
    metrics = {f"cpu{index}": history.metrics["cpu_percent"] for index in range(5)}
    named = [line for line in render_text(replace(history, metrics=metrics)).splitlines() if "UNKN" in line]
    assert named == [f"UNKNOWN   cpu{index}: not measured in the latest run" for index in range(5)]
    metrics["cpu5"] = metrics["cpu0"]
    output = render_text(replace(history, metrics=metrics))
    assert "UNKNOWN   6 metrics: not measured in the latest run" in output


def test_links_are_unwrapped_and_other_lines_fit() -> None:
    history = build_history(name="cpu \x1b[31m\u202e" + "x" * 200)
    hostile = replace(history.runs[9], name="\x1b[2J", build_url="https://ci\x1b[2J\n")
    history = replace(history, runs=(*history.runs[:9], hostile, *history.runs[10:]))
    output = render_text(history)
    assert f"      https://ci.example.org/builds/{12:070}\n" in output
    assert find_wide_lines(output) == []
    assert "\x1b" not in output
    assert output.isascii()


@pytest.mark.parametrize(
    ("values", "message"),
    [
        (CPU[:13], "cpu_percent +28.9% in 2025-07-01T07:00:00Z only: run it again to confirm"),
        ((*CPU, *CPU[:10]), "resolved by 2025-07-04T07:00:00Z"),
        ((*CPU[:10], 12.0, 12.1, 11.9), "10  2025-06-29T07:00:00Z  12     better          -52.1%"),
        ((*(0.0 for _ in CPU), 5.0, 5.1, 5.0), "15  2025-07-04T07:00:00Z  5      regression      +5"),
        ((*(1e-17 for _ in CPU), 5.0, 5.1, 5.0), "15  2025-07-04T07:00:00Z  5      regression      +5"),
        ((*(-20.0 for _ in CPU), -10.0, -10.0), "15  2025-07-04T07:00:00Z  -10    regression      +10"),
    ],
)
def test_each_kind_of_change_is_described(values: tuple[float | None, ...], message: str) -> None:
    assert message in render_text(build_history(values))


def test_an_outlier_is_named_beside_a_change() -> None:
    values = [*CPU[:13], 60.0, *CPU[13:], *CPU[12:] * 4]
    values[26] = 70.0
    output = render_text(build_history(values))
    assert "run 13, 2025-07-02T07:00:00Z: 60 is an outlier" in output
    assert output.count("is an outlier") == 1


def test_an_outlier_between_two_levels_is_shown() -> None:
    output = render_text(build_history((*CPU[:10], 90.0, *CPU[12:], *CPU[12:])))
    assert "\n10  2025-06-29T07:00:00Z  90\n" in output
    assert "run 10, 2025-06-29T07:00:00Z: 90 is an outlier" in output


def test_since_filters_changes_and_exit_code() -> None:
    history = build_history()
    evaluations = evaluate_history(history)
    assert regression_render.get_history_exit_code(evaluations, 12) is ExitCode.REGRESSION
    assert regression_render.get_history_exit_code(evaluations, 13) is ExitCode.INCONCLUSIVE
    assert "METRIC" not in render_text(history, 13)
    assert regression_render.get_history_exit_code({"fsync_p99_s": evaluations["fsync_p99_s"]}, 0) is ExitCode.PASS


def test_json_has_the_runs_on_either_side() -> None:
    history = build_history()
    document = json.loads(regression_render.render_changepoints_json(history, evaluate_history(history), 0))
    head = {key: document[key] for key in ("schema_version", "verdict", "exit_code")}
    assert head == {"schema_version": 1, "verdict": "fail", "exit_code": 8}
    cpu, _, new = document["metrics"]
    assert (cpu["metric"], cpu["worse"], cpu["verdict"]) == ("cpu_percent", "higher", "fail")
    (change,) = cpu["changes"]
    assert (change["standing"], change["regression"]) == ("confirmed", True)
    assert change["last_before"]["uuid"] == "run-9"
    assert change["first_after"] == {
        "id": 12,
        "uuid": "run-12",
        "timestamp": "2025-07-01T07:00:00Z",
        "build_url": f"https://ci.example.org/builds/{12:070}",
        "value": 32.3,
    }
    assert new["unknown"] == "measured by 1 runs; 10 are needed"
