"""Counters that have lost their name, and gauges that are named like counters."""

import json
import random
from collections.abc import Collection
from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from tests.support.result_files import (
    NIGHTS,
    STEP_DATE,
    STEP_NIGHT,
    build_response,
    evaluate,
    format_night,
    invoke_changepoints,
    load_history,
    make_values,
    write_json,
)

LONG_NIGHTS = 30
FASTER, STEADY = make_values(400, 1.4, nights=LONG_NIGHTS), make_values(400, nights=LONG_NIGHTS)
RESET_NIGHTS = (4, 9, 11, 16, 18, 22, 26)


def count_up(increases: list[float], reset_nights: Collection[int] = (), start: float = 0) -> list[float]:
    totals, total = [], start
    for night, increase in enumerate(increases):
        total = increase / 2 if night in reset_nights else total + increase
        totals.append(round(total, 1))
    return totals


def format_prometheus(values: list[float], name: str = "") -> str:
    return json.dumps(build_response(values, **({"__name__": name} if name else {})))


def format_rows(header: str, row: str, values: list[float]) -> str:
    rows = [row.format(time=format_night(night), night=night, value=value) for night, value in enumerate(values)]
    return "\n".join([header, *rows])


UNNAMED_LAYOUTS = {
    "value": format_prometheus,
    "sum(x_total)": lambda values: format_rows('"Time","sum(x_total)"', "{time},{value}", values),
    "API requests": lambda values: format_rows('"Time","Metric","Value"', "{time},API requests,{value}", values),
    "requests": lambda values: format_rows("time,commit,requests", "{time},c{night},{value}", values),
}


@pytest.mark.parametrize("name", UNNAMED_LAYOUTS)
def test_i12_unnamed_counter_whose_rate_regresses_does_not_pass(name: str) -> None:
    text = UNNAMED_LAYOUTS[name](count_up(FASTER, RESET_NIGHTS))
    result = evaluate("-", stdin=text)
    assert result["exit_code"] == 6
    assert f"`{name}` mostly rises, and may be a counter: with --counter" in result["reasons"]
    assert evaluate("-", "--counter", name, stdin=text)["regressions"] == {name: STEP_DATE}
    assert evaluate("-", "--gauge", name, stdin=text)["exit_code"] == 0


@pytest.mark.parametrize("name", UNNAMED_LAYOUTS)
def test_unnamed_counter_with_a_steady_rate_passes(name: str) -> None:
    assert evaluate("-", stdin=UNNAMED_LAYOUTS[name](count_up(STEADY, RESET_NIGHTS)))["exit_code"] == 0


@pytest.mark.parametrize("name", ["", "x_total"])
@pytest.mark.parametrize(("increases", "code"), [(FASTER, 6), (STEADY, 0)])
def test_i12_counter_with_frequent_resets_passes_only_at_a_steady_rate(name: str, increases, code: int) -> None:
    totals = count_up(increases, (2, 6, 8, 11, 15, 17, 19, 23, 25, 28))
    assert evaluate("-", stdin=format_prometheus(totals, name))["exit_code"] == code


@pytest.mark.parametrize(("increases", "code"), [(FASTER, 6), (STEADY, 0)])
def test_i12_sum_of_counters_that_are_reset_in_turn_passes_only_at_a_steady_rate(increases, code: int) -> None:
    pods = [count_up(increases, range(first, 28, 9), start=400 * (9 - first)) for first in (1, 4, 7)]
    totals = [sum(values) for values in zip(*pods, strict=True)]
    result = evaluate("-", stdin=format_prometheus(totals))
    assert (result["exit_code"], "Pass --counter value" in result["reasons"]) == (code, code == 6)


def test_second_reset_in_a_row_is_no_low_rate() -> None:
    totals = count_up([400] * 5 + [410] + [400] * 8, reset_nights=(4, 5))
    (metric,) = load_history(format_prometheus(totals, "x_total")).history.metrics.values()
    assert set(metric.values) == {None, 400 / 86400}


@pytest.mark.parametrize(("step", "code"), [(0.6, 6), (1, 0)])
def test_i12_unnamed_counter_that_slows_down_is_no_improvement(step: float, code: int) -> None:
    text = format_prometheus(count_up(make_values(400, step)))
    assert evaluate("-", "--worse", "lower", stdin=text)["exit_code"] == code


def test_unnamed_series_that_grows_steadily_fails_and_names_the_option() -> None:
    text = format_prometheus(count_up(STEADY))
    result = invoke_changepoints("-", stdin=text)
    assert result.exit_code == 8
    assert "with --counter value, it does not regress" in result.stderr
    assert evaluate("-", stdin=text)["reasons"] == ""
    assert evaluate("-", "--counter", "value", stdin=text)["exit_code"] == 0


def test_i12_one_of_several_unnamed_queries_may_be_a_counter(tmp_path: Path) -> None:
    write_json(tmp_path / "cpu.json", build_response(STEADY))
    write_json(tmp_path / "requests.json", build_response(count_up(FASTER, RESET_NIGHTS)))
    assert "Pass --counter 'value{file=requests}'" in evaluate(tmp_path)["reasons"]
    assert evaluate(tmp_path, "--metric", "value{file=cpu}")["exit_code"] == 0
    for options in (["--counter", "value{file=requests}"], ["--counter", "value", "--gauge", "value{file=cpu}"]):
        result = evaluate(tmp_path, *options)
        assert result["regressions"] == {"value{file=requests}": STEP_DATE}
        assert result["input"]["units"] == {"value{file=requests}": "increase per second"}


def grow_gauge(jump: float, jump_nights: int = 1) -> list[float]:
    increases = make_values(100, nights=LONG_NIGHTS)
    for night in range(STEP_NIGHT, STEP_NIGHT + jump_nights):
        increases[night] += jump / jump_nights
    return count_up(increases, start=10_000)


@pytest.mark.parametrize(
    ("jump", "jump_nights", "worse"),
    [(4000, 1, "higher"), (4000, 4, "higher"), (1000, 1, "either"), (-4000, 1, "lower")],
)
@pytest.mark.parametrize("has_zero", [False, True])
def test_i12_jump_in_a_growing_gauge_named_like_a_counter_does_not_pass(jump, jump_nights, worse, has_zero) -> None:
    levels = grow_gauge(jump, jump_nights)
    if has_zero:
        levels[5] = 0
    text = format_prometheus(levels, "keys_total")
    result = evaluate("-", "--worse", worse, stdin=text)
    assert result["exit_code"] == 6
    assert "Pass --gauge keys_total or --counter keys_total" in result["reasons"]
    assert evaluate("-", "--worse", worse, "--gauge", "keys_total", stdin=text)["exit_code"] == 8
    assert evaluate("-", "--worse", worse, "--counter", "keys_total", stdin=text)["exit_code"] == 0


def test_i12_one_jump_on_each_of_many_nodes_does_not_pass() -> None:
    levels = [100] * STEP_NIGHT + [140] * (NIGHTS - STEP_NIGHT)
    responses = [build_response(levels, __name__="mounts_total", node=f"n{node}") for node in range(12)]
    assert "Pass --gauge mounts_total" in evaluate("-", stdin=json.dumps(responses))["reasons"]


BURST = [*STEADY[:12], 4000, *STEADY[13:]]


@pytest.mark.parametrize(
    "totals",
    [
        pytest.param(count_up(STEADY), id="from zero"),
        pytest.param(count_up(random.Random(1).choices(range(100, 900), k=LONG_NIGHTS)), id="noisy"),
        pytest.param(count_up(BURST, start=1e6), id="burst in an old counter"),
        pytest.param(count_up(BURST, [6]), id="burst after a reset"),
        pytest.param(count_up([*STEADY, 4000]), id="burst in the newest run"),
        pytest.param([*count_up(STEADY)[:10], *["NaN"] * 8, *count_up(STEADY)[18:]], id="outage of Prometheus"),
    ],
)
def test_healthy_counter_passes(totals: list[float]) -> None:
    assert evaluate("-", stdin=format_prometheus(totals, "x_total"))["exit_code"] == 0


@pytest.mark.parametrize("folder", ["run-{night}", "{date}"])
def test_counter_continues_across_files_that_overlap(tmp_path: Path, folder: str) -> None:
    totals = count_up(FASTER)
    for night in range(NIGHTS):
        name = folder.format(night=night, date=format_night(night)[:10])
        write_json(tmp_path / name / "x.json", build_response(totals[night : night + 2], night, __name__="x_total"))
    assert evaluate(tmp_path)["regressions"] == {"x_total": STEP_DATE}


def test_counters_that_are_kept_together_each_have_their_own_rate(tmp_path: Path) -> None:
    write_json(tmp_path / "a.json", build_response(count_up(FASTER), __name__="x_total"))
    write_json(tmp_path / "b.json", build_response(count_up(STEADY, start=1e6), __name__="x_total"))
    assert evaluate(tmp_path, "--label", "file")["regressions"] == {"x_total": STEP_DATE}


@pytest.mark.parametrize("option", ["--counter", "--gauge"])
def test_option_with_an_unknown_metric_is_refused(option: str) -> None:
    with pytest.raises(ConfigError, match="no run has measured 'x_totl'"):
        evaluate("-", option, "x_totl", stdin=format_prometheus(STEADY, "x_total"))


def test_metric_cannot_be_both_counter_and_gauge() -> None:
    result = invoke_changepoints("-", "--counter", "value", "--gauge", "value", stdin=format_prometheus(STEADY))
    assert (result.exit_code, "--counter value contradicts --gauge" in result.stderr) == (2, True)
