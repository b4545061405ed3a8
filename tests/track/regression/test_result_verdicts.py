"""Result files of an unattended job: small changes, unmeasured latencies, and series that come and go."""

from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from tests.support.result_files import (
    NIGHTS,
    build_response,
    evaluate,
    format_night,
    invoke_changepoints,
    make_values,
    write_json,
    write_kube_burner_run,
)

STEADY, SLOWER = make_values(3000), make_values(3000, 1.6)


def build_table(**columns: list) -> str:
    rows = [",".join(("time", *columns))]
    for night, cells in enumerate(zip(*columns.values(), strict=True)):
        rows.append(",".join((format_night(night), *map(str, cells))))
    return "\n".join(rows)


def render_text(*args: object) -> str:
    return " ".join(invoke_changepoints(*args).stdout.split())


def write_responses(folder: Path, responses: list[dict]) -> Path:
    """Write the series as one response, beside a healthy metric."""
    merged = build_response(STEADY, __name__="steady")
    for response in responses:
        merged["data"]["result"] += response["data"]["result"]
    write_json(folder / "query.json", merged)
    return folder / "query.json"


def write_summaries(folder: Path, values: list[float], unit: str = "ms", metric: str = "run") -> None:
    for night, value in enumerate(values):
        item = {"data": {"Perc99": value}, "unit": unit, "labels": {"Metric": metric}}
        write_json(folder / f"Summary_load_{format_night(night)}.json", {"dataItems": [item]})


def write_quantiles(folder: Path, values: list[float]) -> None:
    for night, value in enumerate(values):
        write_kube_burner_run(folder / str(night), night, value)


@pytest.mark.parametrize(
    ("count", "options", "code"),
    [
        (1481, (), 0),
        (1610, (), 0),
        (1650, (), 8),
        (1481, ("--precision", "0"), 8),
        (1481, ("--precision", "secrets=0"), 8),
        (1481, ("--precision", "latency=0"), 0),
        (1650, ("--precision", "200"), 0),
    ],
)
def test_change_must_exceed_a_tenth_of_the_level_unless_a_precision_is_given(count, options, code) -> None:
    table = build_table(secrets=[1480] * 14 + [count] * 6, latency=STEADY)
    assert evaluate("-", *options, stdin=table)["exit_code"] == code


@pytest.mark.parametrize(("precision", "code"), [(0, 8), ("", 0)])
def test_precision_column_replaces_the_default(precision, code) -> None:
    table = build_table(secrets=[1480] * 14 + [1481] * 6, precision=[precision] * NIGHTS)
    assert evaluate("-", stdin=table)["exit_code"] == code


@pytest.mark.parametrize(("step", "code"), [(1.5, 6), (1.07, 0)])
def test_lower_of_two_alternating_levels_has_its_own_default_precision(step, code) -> None:
    values = []
    for pair in zip(make_values(100, step), STEADY, strict=True):
        values += pair
    assert evaluate("-", stdin=build_table(latency=values))["exit_code"] == code


@pytest.mark.parametrize("write_runs", [write_summaries, write_quantiles])
@pytest.mark.parametrize(
    ("values", "code"),
    [
        ([*SLOWER, 0, 0, 0], 6),
        ([*STEADY, 0], 6),
        ([*STEADY[:5], 0, *SLOWER, 0, 0, 0], 6),
        ([*STEADY, 0, *STEADY[:3]], 0),
        ([1000, 0, 1000, 1000, 0] * 4, 0),
        ([0] * NIGHTS, 0),
        (SLOWER, 8),
    ],
)
def test_newest_zero_of_a_positive_latency_is_unknown(tmp_path, write_runs, values, code) -> None:
    write_runs(tmp_path, values)
    result = evaluate(tmp_path)
    assert (result["exit_code"], "--gauge" in result["reasons"]) == (code, code == 6)


def test_zero_counts_for_a_gauge_and_for_lost_packets(tmp_path) -> None:
    write_summaries(tmp_path, [*SLOWER, 0, 0, 0])
    assert evaluate(tmp_path)["exit_code"] == 6
    assert evaluate(tmp_path, "--gauge", "Summary_load/run/Perc99")["exit_code"] == 0
    write_summaries(tmp_path, [*SLOWER, 0, 0, 0], unit="", metric="Lost_Packets")
    assert evaluate(tmp_path)["exit_code"] == 0


@pytest.mark.parametrize(
    ("values", "first_night", "code"),
    [([5], 4, 0), ([5] * 9, 0, 0), ([5] * 3, 17, 0), (["NaN"] * 20, 0, 0), ([5] * 10, 0, 6), (["+Inf"] * 2, 18, 6)],
)
def test_series_without_a_baseline_is_a_note(tmp_path, values, first_night, code) -> None:
    usual = build_response(STEADY, __name__="rate", code="200")
    path = write_responses(tmp_path, [usual, build_response(values, first_night, __name__="rate", code="409")])
    result = evaluate(path, "--html", tmp_path / "trends.html")
    assert (result["exit_code"], list(result["too_new"])) == (code, ["rate{code=409}"] * (code == 0))
    assert "rate{code=409}" in render_text(path)
    assert evaluate(path, "--metric", "rate")["exit_code"] == code
    assert evaluate(path, "--metric", "steady", "--metric", "rate{code=409}")["exit_code"] == 6


@pytest.mark.parametrize(
    ("lifetime", "step", "code", "joined_code"), [(14, 1.5, 6, 8), (14, 1, 6, 0), (7, 1.5, 6, 8), (7, 1, 0, 0)]
)
def test_replaced_pods_name_the_labels_that_join_their_series(tmp_path, lifetime, step, code, joined_code) -> None:
    responses = []
    for first in range(0, NIGHTS, lifetime):
        for replica in "ab":
            values = make_values(600, step, seed=replica)[first : first + lifetime]
            pod = f"{replica}{first}"
            responses.append(build_response(values, first, __name__="memory", pod=pod, id=f"/{pod}"))
    path = write_responses(tmp_path, responses)
    result = evaluate(path)
    assert (result["exit_code"], "--label id --label pod" in result["reasons"]) == (code, code == 6)
    assert evaluate(path, "--label", "id", "--label", "pod")["exit_code"] == joined_code


def test_empty_column_is_named_with_its_option() -> None:
    table = build_table(bridge=[""] * NIGHTS, throughput=STEADY)
    result = evaluate("-", stdin=table)
    assert (result["exit_code"], "--label bridge" in result["reasons"]) == (6, True)
    assert evaluate("-", "--label", "bridge", stdin=table)["exit_code"] == 0


def test_missing_time_column_is_reported_once(tmp_path) -> None:
    for night in range(NIGHTS):
        (tmp_path / f"result-{night}.csv").write_text("Driver,Throughput\nnetperf,900\n")
    with pytest.raises(ConfigError) as raised:
        evaluate(tmp_path)
    _, message = raised.value.problems
    assert message.startswith("result-0.csv: has no time column")
    assert message.endswith("(also in 19 more)")


def test_each_kind_of_ignored_file_is_listed_once(tmp_path) -> None:
    write_summaries(tmp_path, STEADY)
    for night in range(NIGHTS):
        for kind in ("ResourceUsage", "SchedulingThroughput"):
            write_json(tmp_path / f"{kind}_load_{format_night(night)}.json", {"perc50": 100})
    text = render_text(tmp_path)
    assert (text.count("ResourceUsage"), text.count("SchedulingThroughput")) == (1, 1)
    assert len(evaluate(tmp_path)["input"]["ignored"]) == 2 * NIGHTS
