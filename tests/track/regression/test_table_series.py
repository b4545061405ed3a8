"""Tables whose rows are several series or several samples of a run, and tables with more than one reading."""

import json
import random
from collections.abc import Iterable

import pytest

from stressor.base.errors import ConfigError
from tests.support.result_files import (
    NIGHTS,
    STEP_DATE,
    STEP_NIGHT,
    evaluate,
    format_night,
    invoke_changepoints,
    make_values,
)

SLOWER, STEADY, OTHER = make_values(400, 1.4), make_values(400, seed=1), make_values(1200)


def evaluate_rows(header: str, rows: Iterable[Iterable[object]], *args: str) -> dict:
    text = "\n".join([header, *(",".join(map(str, row)) for row in rows)])
    return evaluate("-", "--worse", "higher", *args, stdin=text)


def interleave(offset_s: int, first: object = "a", second: object = "b", values: list[float] = SLOWER) -> list[tuple]:
    rows = []
    for night in range(NIGHTS):
        rows.append((format_night(night), f"c{night}a", first, values[night]))
        rows.append((format_night(night, offset_s), f"c{night}b", second, OTHER[night]))
    return rows


@pytest.mark.parametrize("offset_s", [0, 5, 1800, 9000, 12 * 3600])
@pytest.mark.parametrize(
    ("column", "first", "second"), [("flavour", "a", "b"), ("nodes", 10, 100), ("io", "4k", "64k")]
)
def test_column_with_values_side_by_side_splits_the_metric(offset_s: int, column: str, first, second) -> None:
    header = f"time,commit,{column},ms"
    result = evaluate_rows(header, interleave(offset_s, first, second))
    assert result["regressions"] == {f"ms{{{column}={first}}}": STEP_DATE}
    assert result["input"]["series_labels"] == [column]
    assert evaluate_rows(header, interleave(offset_s, first, second, STEADY))["exit_code"] == 0


def test_series_may_have_their_own_run_names_at_the_same_time() -> None:
    result = evaluate_rows("time,run,branch,ms", interleave(0))
    (change,) = result["metrics"][0]["changes"]
    assert change["first_after"]["uuid"] == f"c{STEP_NIGHT}a"


@pytest.mark.parametrize("offset_s", [0, 5, 9000])
@pytest.mark.parametrize("missing", [-1, -2])
def test_i12_series_that_the_newest_night_lacks_is_unknown(offset_s: int, missing: int) -> None:
    rows = interleave(offset_s, values=STEADY)
    del rows[missing]
    # The later series is not due yet when the earlier one ends.
    is_due = missing == -2 or offset_s < 9000
    assert evaluate_rows("time,commit,branch,ms", rows)["exit_code"] == (6 if is_due else 0)


def test_only_the_labels_that_are_needed_name_a_series() -> None:
    rows = [
        (format_night(night), f"z{node % 2}", "new" if night > 5 + node else "old", f"n{node}", STEADY[night])
        for night in range(NIGHTS)
        for node in range(3)
    ]
    result = evaluate_rows("time,zone,kubelet,machine,ms", rows)
    assert result["names"] == ["ms{machine=n0}", "ms{machine=n1}", "ms{machine=n2}"]


def test_matrix_of_two_numeric_parameters_is_split_by_both() -> None:
    rows = [
        (
            format_night(night, 4000 * (2 * size + threads)),
            size,
            threads,
            (SLOWER if size == threads == 1 else OTHER)[night],
        )
        for night in range(NIGHTS)
        for size in (1, 2)
        for threads in (1, 2)
    ]
    assert evaluate_rows("time,size,threads,ms", rows)["regressions"] == {"ms{size=1,threads=1}": STEP_DATE}


@pytest.mark.parametrize(
    "labels",
    [
        ["small"] * 9 + ["large"] * 11,
        ["v1"] * 5 + ["v2"] * 5 + ["v1"] * 10,
        [f"c{night}" for night in range(NIGHTS)],
        random.Random(1).choices(["r1", "r2", "r3"], k=NIGHTS),
        ["r1", "r2"] * 10,
    ],
)
@pytest.mark.parametrize(("values", "code"), [(STEADY, 0), (SLOWER, 8)])
def test_label_that_only_describes_a_run_does_not_split(labels: list[str], values: list[float], code: int) -> None:
    result = evaluate_rows("time,runner,ms", zip(map(format_night, range(NIGHTS)), labels, values, strict=True))
    assert (result["names"], result["exit_code"]) == (["ms"], code)


def alternate_nights(second_level: float) -> list[tuple]:
    first, second = make_values(400, 1.4), make_values(second_level, 0.6, seed=2)
    rows = [(format_night(2 * night), "x", first[night]) for night in range(STEP_NIGHT + 3)]
    return rows + [(format_night(2 * night + 1), "y", second[night]) for night in range(STEP_NIGHT + 3)]


def test_label_on_alternate_nights_splits_if_the_levels_differ() -> None:
    assert list(evaluate_rows("time,rig,ms", alternate_nights(1200))["regressions"]) == ["ms{rig=x}"]


def test_i12_regression_in_a_possible_series_names_the_column_and_does_not_pass() -> None:
    rows = alternate_nights(400)
    result = evaluate_rows("time,rig,ms", rows)
    assert result["exit_code"] == 6
    assert "ms{rig=x} regresses. Pass --series rig or --label rig" in result["reasons"]
    assert evaluate_rows("time,rig,ms", rows, "--series", "rig")["exit_code"] == 8
    assert "3 of the last 10 runs were far worse" in evaluate_rows("time,rig,ms", rows, "--label", "rig")["reasons"]


@pytest.mark.parametrize(("last_restarts", "code"), [(1, 0), (3, 6)])
def test_i12_small_count_in_a_possible_series_regresses_only_with_a_new_value(last_restarts: int, code: int) -> None:
    first = [0] * 18 + [last_restarts] * 2
    second = random.Random(2).choices((0, 1), k=NIGHTS)
    rows = []
    for night in range(NIGHTS):
        rows += [(format_night(2 * night), "x", first[night]), (format_night(2 * night + 1), "y", second[night])]
    assert evaluate_rows("time,rig,restarts", rows)["exit_code"] == code


def test_i12_numeric_parameter_that_alternates_may_tell_series_apart() -> None:
    rows = [(time, {"x": 10, "y": 100}[rig], value) for time, rig, value in alternate_nights(400)]
    assert "Pass --series nodes or --value nodes" in evaluate_rows("time,nodes,ms", rows)["reasons"]


def test_i12_acknowledged_regression_is_no_other_reading(tmp_path) -> None:
    acks = tmp_path / "acks.yaml"
    acks.write_text(f"- {{metric: ms, run: r{STEP_NIGHT}, reason: known, expires: 2027-01-31}}")
    values = make_values(400, 1.4, nights=30)
    rows = [(format_night(night), f"r{night}", "xy"[night % 2], value) for night, value in enumerate(values)]
    assert evaluate_rows("time,run,runner,ms", rows, "--ack", str(acks))["exit_code"] == 0


def run_twice_a_day(first: list[float], second: list[float], slots: tuple = ("am", "pm")) -> list[tuple]:
    rows = []
    for night, (morning, evening) in enumerate(zip(first, second, strict=True)):
        rows.append((format_night(night), f"r{night}a", slots[0], morning))
        rows.append((format_night(night, 12 * 3600), f"r{night}b", slots[1], evening))
    return rows


@pytest.mark.parametrize("column", ["slot", "name", "runner"])
@pytest.mark.parametrize(("step", "code"), [(1, 0), (1.4, 8)])
@pytest.mark.parametrize("days", [6, NIGHTS])
def test_label_that_repeats_daily_does_not_split_runs_that_agree(column: str, step: float, code: int, days) -> None:
    recent = slice(STEP_NIGHT + 2 - days, STEP_NIGHT + 2) if days < NIGHTS else slice(None)
    rows = run_twice_a_day(make_values(400, step)[recent], make_values(400, step, seed=1)[recent])
    result = evaluate_rows(f"time,run,{column},ms", rows)
    assert (result["names"], result["exit_code"], result["reasons"]) == (["ms"], code, "")


def test_number_that_repeats_daily_stays_a_metric_if_the_runs_agree() -> None:
    result = evaluate_rows("time,run,slot,ms", run_twice_a_day(STEADY, make_values(400), (1, 2)))
    assert (result["names"], result["exit_code"]) == (["slot", "ms"], 0)


@pytest.mark.parametrize("slow_days", [2, 6])
@pytest.mark.parametrize(("days", "code"), [(8, 6), (STEP_NIGHT, 8)])
def test_i12_regression_in_one_daily_slot_splits_the_metric(slow_days: int, days: int, code: int) -> None:
    recent = slice(STEP_NIGHT + slow_days - days, STEP_NIGHT + slow_days)
    result = evaluate_rows("time,run,slot,ms", run_twice_a_day(STEADY[recent], SLOWER[recent]))
    assert (result["names"], result["exit_code"]) == (["ms{slot=am}", "ms{slot=pm}"], code)


def test_small_count_that_follows_a_daily_slot_by_chance_does_not_split() -> None:
    rows = run_twice_a_day(STEADY, make_values(400))
    rows = [(*row, int(position in (8, 10, 12))) for position, row in enumerate(rows)]
    assert evaluate_rows("time,run,slot,ms,restarts", rows)["names"] == ["ms", "restarts"]


@pytest.mark.parametrize(("machines", "missing_days", "code"), [(4, 2, 6), (4, 1, 0), (2, 2, 0)])
def test_i12_machine_that_is_no_longer_measured_daily_does_not_pass(machines, missing_days: int, code: int) -> None:
    rows = []
    for machine in range(machines):
        days = NIGHTS - missing_days if machine == machines - 1 else NIGHTS
        for night, value in enumerate(make_values(400, seed=machine, nights=days)):
            rows.append((format_night(night, 4000 * machine), f"m{machine}", value))
    assert evaluate_rows("time,machine,ms", rows)["exit_code"] == code


def test_branches_that_are_tested_daily_are_series_even_if_they_agree() -> None:
    result = evaluate_rows("time,run,branch,ms", run_twice_a_day(STEADY, make_values(400), ("main", "next")))
    assert result["names"] == ["ms{branch=main}", "ms{branch=next}"]


def add_manual_runs(nightly: list[float], manual: list[float], nights: Iterable[int]) -> list[tuple]:
    rows = [(format_night(night), "nightly", value) for night, value in enumerate(nightly)]
    return rows + [(format_night(night, 9 * 3600), "manual", manual[night]) for night in nights]


@pytest.mark.parametrize("nights", [(2, 7, 8, 15), (0, 1, 2, 4, 5, 8, 9, 10, 13, 15, 16)])
@pytest.mark.parametrize(("step", "code"), [(1, 0), (1.4, 8)])
def test_manual_runs_that_agree_with_the_nightly_ones_do_not_split(nights, step: float, code: int) -> None:
    rows = add_manual_runs(make_values(400, step), make_values(400, step, seed=1), nights)
    result = evaluate_rows("time,name,ms", rows)
    assert (result["names"], result["exit_code"], result["reasons"]) == (["ms"], code, "")


def test_i12_regression_in_a_test_with_few_runs_does_not_pass() -> None:
    result = evaluate_rows("time,name,ms", add_manual_runs(STEADY, SLOWER, (2, 7, 8, 15, 19)))
    assert (result["names"], result["exit_code"]) == (["ms{name=nightly}", "ms{name=manual}"], 6)


@pytest.mark.parametrize("options", [(), ("--metric", "ms{slot=pm}")])
@pytest.mark.parametrize(("run", "code", "unmatched"), [(f"r{STEP_NIGHT}a", 0, []), ("r5a", 8, ["regression"])])
def test_ack_for_a_metric_applies_to_all_of_its_series(tmp_path, options, run: str, code: int, unmatched) -> None:
    acks = tmp_path / "acks.yaml"
    acks.write_text(f"- {{metric: ms, run: {run}, reason: known, expires: 2027-01-31}}")
    rows = run_twice_a_day(SLOWER, make_values(480, 1.4))
    result = evaluate_rows("time,run,slot,ms", rows, "--ack", str(acks), *options)
    assert result["input"]["series_labels"] == ["slot"]
    assert (result["exit_code"], [ack["no_such"] for ack in result["unmatched_acks"]]) == (code, unmatched)


def test_option_for_a_metric_applies_to_all_of_its_series() -> None:
    result = evaluate_rows("time,commit,branch,ms", interleave(0), "--metric", "ms", "--worse", "ms=lower")
    assert (len(result["names"]), result["exit_code"]) == (2, 0)


@pytest.mark.parametrize(
    ("column", "gap_s", "args"),
    [
        ("run", 30, ()),
        ("run", 3600, ()),
        ("build_id", 3600, ()),
        ("note", 30, ()),
        ("note", 0, ("--aggregate", "mean")),
        ("batch", 3600, ("--run-column", "batch")),
        ("note", 3600, ("--run-gap", "2h")),
    ],
)
def test_samples_of_one_bad_night_do_not_confirm_it(column: str, gap_s: int, args: tuple[str, ...]) -> None:
    rows = [
        (format_night(night, gap_s * sample), f"n{night}", sample, SLOWER[night] + sample)
        for night in range(STEP_NIGHT + 1)
        for sample in range(5)
    ]
    result = evaluate_rows(f"time,{column},iteration,ms", rows, *args)
    (change,) = result["metrics"][0]["changes"]
    assert (result["input"]["runs"], result["exit_code"], change["standing"]) == (STEP_NIGHT + 1, 0, "suspect")
    assert change["first_after"]["value"] == pytest.approx(SLOWER[STEP_NIGHT] + 2)


@pytest.mark.parametrize(("column", "gap_s"), [("run", 86400), ("uuid", 86400), ("run", 3600), ("note", 60)])
def test_regular_rows_that_share_a_name_are_separate_runs(column: str, gap_s: int) -> None:
    rows = [(format_night(0, gap_s * index), "nightly", value) for index, value in enumerate(SLOWER)]
    assert evaluate_rows(f"time,{column},ms", rows)["input"]["runs"] == NIGHTS


@pytest.mark.parametrize("gap_s", [0, 5])
def test_i12_average_of_unlabelled_series_does_not_hide_a_regression(gap_s: int) -> None:
    small, large = make_values(10, 1.4), make_values(50_000)
    rows = [
        (format_night(night, offset_s), values[night])
        for night in range(NIGHTS)
        for offset_s, values in ((0, small), (gap_s, large))
    ]
    result = evaluate_rows("time,ms", rows)
    assert (result["exit_code"], "--aggregate min" in result["reasons"]) == (6, True)


@pytest.mark.parametrize("levels", [(10, 50_000), (10, 30, 2000, 50_000)])
@pytest.mark.parametrize(("values", "code"), [(SLOWER, 6), (STEADY, 0)])
def test_i12_regression_in_the_middle_one_of_unlabelled_series_does_not_pass(levels, values, code: int) -> None:
    rows = []
    for series in (values, *map(make_values, levels)):
        rows += [(format_night(night), value) for night, value in enumerate(series)]
    result = evaluate_rows("time,ms", rows)
    assert (result["exit_code"], "one of them regresses" in result["reasons"]) == (code, code == 6)
    assert evaluate_rows("time,ms", rows, "--aggregate", "mean")["exit_code"] == 0


def build_nights(*columns: Iterable[object]) -> list[tuple]:
    return list(zip(map(format_night, range(NIGHTS)), *columns, strict=True))


@pytest.mark.parametrize("header", ["time,value,unit,metric", "time,ready,unit,note", "time,ready,ready_unit,note"])
def test_unit_column_that_changes_is_applied(header: str) -> None:
    values = make_values(800, 1.5)
    cells = [f"{value},ms" if value < 1000 else f"{value / 1000:.4f},s" for value in values]
    assert evaluate_rows(header, build_nights(cells, ["ready"] * NIGHTS))["regressions"] == {"ready": STEP_DATE}


@pytest.mark.parametrize(
    ("column", "cells", "option"),
    [
        ("latency", [f"{value} ± 3" for value in SLOWER], "--label latency"),
        ("latency", [f"p99={value}ms" for value in SLOWER], "--label latency"),
        ("memory", ["760 MiB"] * STEP_NIGHT + ["1.2 GiB"] * 6, "--value memory"),
        ("latency", SLOWER[:STEP_NIGHT] + ["timeout"] * 6, "timeout"),
        ("latency", ["timeout"] * NIGHTS, "timeout"),
        ("latency", SLOWER[:10] + ["skipped"] * 10, "not measured in the latest run"),
        ("latency", SLOWER[:5] + ["too slow"] * 15, "--label latency"),
        ("latency", [*map(round, make_values(900)[:STEP_NIGHT]), *["1.604"] * 6], "--decimal comma"),
    ],
)
def test_i12_measurement_that_is_not_evaluated_prevents_a_pass(column: str, cells: list[object], option: str) -> None:
    result = evaluate_rows(f"time,pids,{column}", build_nights([30] * NIGHTS, cells))
    assert (result["exit_code"], option in result["reasons"]) == (6, True)


@pytest.mark.parametrize(("status", "value", "option"), [("ok", -1, "--gauge ms"), ("failed", 0, "--label status")])
def test_i12_number_that_stands_for_a_failure_is_no_improvement(status: str, value: int, option: str) -> None:
    rows = build_nights(["ok"] * 17 + [status] * 3, STEADY[:17] + [value] * 3)
    result = evaluate_rows("time,status,ms", rows)
    assert (result["exit_code"], option in result["reasons"]) == (6, True)
    assert evaluate_rows("time,status,ms", rows, *option.split())["exit_code"] == 0


@pytest.mark.parametrize(
    ("status", "values"),
    [
        pytest.param("ok", [*STEADY[:17], 0, 0, 0], id="errors after a fix"),
        pytest.param("failed", [0, 1, 0, 0] * 5, id="restarts"),
        pytest.param("ok", [*random.Random(1).choices(range(-20, 20), k=19), -1], id="clock offset"),
        pytest.param("ok", [*STEADY[:5], -1, *STEADY[6:]], id="old failure"),
    ],
)
def test_newest_value_that_may_have_been_measured_passes(status: str, values: list[float]) -> None:
    assert evaluate_rows("time,status,x", build_nights(["ok"] * 19 + [status], values))["exit_code"] == 0


def test_i12_unit_column_that_is_empty_for_old_runs_is_refused() -> None:
    cells = ["780,"] * STEP_NIGHT + ["1.25,s"] * 6
    with pytest.raises(ConfigError, match="`ready` has the units `` and `s` in `unit`"):
        evaluate_rows("time,ready,unit", build_nights(cells))


def test_i12_second_number_in_the_long_form_prevents_a_pass_if_it_regresses() -> None:
    rows = build_nights(["ready"] * NIGHTS, STEADY, SLOWER)
    assert "Pass --value p99 or --label p99" in evaluate_rows("time,metric,value,p99", rows)["reasons"]
    assert evaluate_rows("time,metric,value,p99", rows, "--value", "p99")["regressions"] == {"ready/p99": STEP_DATE}


def test_measurement_that_is_named_like_an_identifier_is_evaluated() -> None:
    assert evaluate_rows("time,test,build", build_nights(STEADY, SLOWER))["regressions"] == {"build": STEP_DATE}


def test_nested_json_measurement_is_evaluated() -> None:
    rows = [{"time": at, "pids": 3, "ready": {"p99": value}, "env": {"nodes": 3}} for at, value in build_nights(SLOWER)]
    result = evaluate("-", stdin=json.dumps(rows))
    assert (result["regressions"], result["input"]["labels"]) == ({"ready.p99": STEP_DATE}, ["env.nodes"])


def test_i12_duration_named_time_does_not_order_the_runs_silently() -> None:
    rows = build_nights(make_values(60)[::-1], SLOWER)
    rows = [(at, 100 - night + duration / 1000, value) for night, (at, duration, value) in enumerate(rows)]
    assert "Pass --time created" in evaluate_rows("created,time,ms", rows)["reasons"]
    assert evaluate_rows("created,time,ms", rows, "--time", "created")["regressions"] == {"ms": STEP_DATE}


@pytest.mark.parametrize("option", ["--series", "--label", "--value", "--run-column"])
def test_option_with_an_unknown_column_is_refused(option: str) -> None:
    with pytest.raises(ConfigError, match=f"{option} `brnch` matches no column. Use one of .*`branch`"):
        evaluate_rows("time,commit,branch,ms", interleave(0), option, "brnch")


def test_label_option_with_the_stem_of_an_unknown_column_is_refused() -> None:
    with pytest.raises(ConfigError, match=r"--label `comit\.stem` matches no column"):
        evaluate_rows("time,commit,branch,ms", interleave(0), "--label", "comit.stem")
    assert evaluate_rows("time,commit,branch,ms", interleave(0), "--label", "commit.stem")["exit_code"] == 8


def test_output_starts_with_how_the_input_was_read() -> None:
    text = "Nightly\ntime,commit,branch,ready\n" + "".join(",".join(map(str, row)) + " ms\n" for row in interleave(5))
    assert invoke_changepoints("-", stdin=text).stdout.splitlines()[:7] == [
        "INPUT     table: 20 runs up to 2026-05-20T02:00:00Z, 2 series",
        "TIME      from time",
        "RUNS      by time",
        "SERIES    split by branch (--label keeps one together)",
        "UNIT      s: ready",
        "LABELS    not read as metrics: commit (--series splits by one)",
        "IGNORED   titles, comments, units or totals on line 1",
    ]


@pytest.mark.parametrize("column", ["run", "build_url", "job"])
def test_i12_series_that_only_the_stem_of_a_name_tells_apart_does_not_pass(column: str) -> None:
    rows = [(time, f"{rig}-{number}", value) for number, (time, rig, value) in enumerate(alternate_nights(400))]
    assert f"Pass --series {column}.stem" in evaluate_rows(f"time,{column},ms", rows)["reasons"]
    result = evaluate_rows(f"time,{column},ms", rows, "--series", f"{column}.stem")
    assert list(result["regressions"]) == [f"ms{{{column}.stem=x}}"]


@pytest.mark.parametrize(("other_level", "is_regular"), [(1200, True), (600, True), (1500, False)])
@pytest.mark.parametrize(("values", "code"), [(SLOWER, 6), (STEADY, 0)])
def test_i12_regression_in_one_of_two_levels_without_a_label_does_not_pass(other_level, is_regular, values, code):
    rng = random.Random(1)
    cells = []
    for night, other in enumerate(make_values(other_level)):
        cells += [values[night], other] if is_regular or rng.random() < 0.5 else [other, values[night]]
    result = evaluate_rows("time,ms", [(format_night(night), cell) for night, cell in enumerate(cells)])
    assert (result["exit_code"], "alternate between levels" in result["reasons"]) == (code, code == 6)


def test_i12_parameter_in_random_order_among_noisy_values_may_tell_series_apart() -> None:
    rng = random.Random(3)
    rows = []
    for night, nodes in enumerate([rng.choice((10, 20)) for _ in range(60)]):
        level = 560 if nodes == 20 or night > 44 else 400
        rows.append((format_night(night), nodes, round(level * rng.gauss(1, 0.08), 1)))
    assert "Pass --series nodes" in evaluate_rows("time,nodes,ms", rows)["reasons"]


@pytest.mark.parametrize("nodes", [random.Random(1).choices("abc", k=NIGHTS), list("abcd") * 5])
@pytest.mark.parametrize(("values", "code"), [(STEADY, 0), (SLOWER, 8)])
def test_node_on_which_a_run_was_scheduled_does_not_split(nodes: list[str], values: list[float], code: int) -> None:
    result = evaluate_rows("time,node,ms", build_nights(nodes, values))
    assert (result["names"], result["exit_code"]) == (["ms"], code)


def test_i12_whole_seconds_in_a_column_named_build_may_be_a_measurement() -> None:
    assert "Pass --value build" in evaluate_rows("time,test,build", build_nights(STEADY, map(round, SLOWER)))["reasons"]
    rows = [(time, branch, {"a": 100, "b": 900}[branch] + int(commit[1:-1]), value)
            for time, commit, branch, value in interleave(9000, values=STEADY)]  # fmt: skip
    assert evaluate_rows("time,branch,build,ms", rows)["exit_code"] == 0


@pytest.mark.parametrize(("values", "code"), [(SLOWER, 6), (STEADY, 0)])
def test_i12_builds_of_one_day_may_be_separate_runs(values: list[float], code: int) -> None:
    rows = [(format_night(min(build, STEP_NIGHT))[:10], build, value) for build, value in enumerate(values)]
    assert evaluate_rows("date,build,ms", rows)["exit_code"] == code
    assert evaluate_rows("date,build,ms", rows, "--label", "build")["exit_code"] == 0


def test_i12_json_measurements_beside_the_metrics_object_or_in_an_array_prevent_a_pass() -> None:
    beside = [{"time": at, "metrics": {"pids": 3}, "p99": value} for at, value in build_nights(SLOWER)]
    assert "Pass --value p99" in evaluate("-", stdin=json.dumps(beside))["reasons"]
    listed = [{"time": at, "pids": 3, "tests": [{"name": "a", "p99": value}]} for at, value in build_nights(SLOWER)]
    assert "--label tests" in evaluate("-", stdin=json.dumps(listed))["reasons"]


def test_json_with_a_new_key_in_each_row_is_refused_before_its_columns_are_read() -> None:
    rows = [{"time": number, f"m{number}": 1} for number in range(4500)]
    with pytest.raises(ConfigError, match="4,501 different keys"):
        evaluate("-", stdin=json.dumps(rows))


@pytest.mark.parametrize(
    ("column", "cells"),
    [
        ("branch", ["main" if night % 5 else f"fix-{night}" for night in range(NIGHTS)]),
        ("disk", ["8Gi"] * 10 + ["16Gi"] * 10),
        ("message", random.Random(1).choices(["3 tests skipped", "12 retries", "7 warnings"], k=NIGHTS)),
        ("begin", [f"02:{7 * night % 60:02}" for night in range(NIGHTS)]),
        ("machine", random.Random(1).choices(["2xlarge", "4xlarge", "8xlarge"], k=NIGHTS)),
    ],
)
def test_description_of_a_run_is_neither_a_metric_nor_a_series(column: str, cells: list[str]) -> None:
    result = evaluate_rows(f"time,{column},ms", build_nights(cells, STEADY))
    assert (result["names"], result["exit_code"]) == (["ms"], 0)


def test_nested_unix_time_is_not_a_metric() -> None:
    rows = [{"time": at, "ms": 3, "env": {"started": 1e9 + night}} for at, night in build_nights(range(NIGHTS))]
    assert evaluate("-", stdin=json.dumps(rows))["names"] == ["ms"]


@pytest.mark.parametrize("column", ["git_hash", "rev", "author"])
def test_commits_that_are_tested_minutes_apart_are_separate_runs(column: str) -> None:
    rows = [(format_night(index // 4, index % 4 * 600), f"c{index}", value) for index, value in enumerate(STEADY)]
    assert evaluate_rows(f"time,{column},ms", rows)["input"]["runs"] == NIGHTS
