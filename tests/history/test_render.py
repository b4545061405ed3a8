"""Terminal output of `history` and `compare`."""

import re
from dataclasses import replace

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.history import render as history_render
from stressor.history.compare import VersionChange
from stressor.history.model import ComponentVersion, HistoryMetric, HistoryPoint
from stressor.history.render import render_import_result, render_run_list, render_series, render_sparkline
from stressor.history.verdict import evaluate_comparison
from tests.support.stored_runs import build_measurement, build_phase, build_run

P99 = HistoryMetric("lab", "nightly", "disk", "fsync_p99_s", "fio on *")
COLD = HistoryMetric("lab", "nightly", "density", "kubelet_p50_s", "API and node stamps of 1 s")


def build_points(*values: float | None, invalid_reasons: tuple[str, ...] = ()) -> tuple[HistoryPoint, ...]:
    """One point per day."""
    reasons = (*invalid_reasons, *[""] * (len(values) - len(invalid_reasons)))
    return tuple(
        HistoryPoint(f"r{index}", 1.79e9 + index * 86_400, value, value, value, 90, 100, reason, f"p{index // 4}")
        for index, (value, reason) in enumerate(zip(values, reasons, strict=True))
    )


def _assert_fits_terminal(lines: list[str]) -> str:
    assert max(map(len, lines)) <= 80
    assert "".join(lines).isprintable()
    assert "".join(lines).isascii()
    return "\n".join(lines)


def test_single_metric_is_shown_run_by_run(snapshot: SnapshotAssertion) -> None:
    values = build_points(0.012, 0.013, 0.9, None, 0.021, invalid_reasons=("", "", "etcd's leader m\x1bved " * 9))
    assert _assert_fits_terminal(list(render_series([(P99, values)]))) == snapshot


def test_several_metrics_get_a_line_each(snapshot: SnapshotAssertion) -> None:
    other = HistoryMetric("far", "weekly", "disk", "fsync_p99_s", "fio on *")
    both = [HistoryMetric("lab", "nightly", "disk", "x_s", f"fio on node{n}") for n in (1, 2)]
    all_series = [
        (other, build_points(None)),
        (COLD, build_points(2, 2, 3)),
        *((item, build_points(1)) for item in both),
    ]
    assert _assert_fits_terminal(list(render_series(all_series))) == snapshot


@pytest.mark.parametrize(
    ("values", "drawn"),
    [((), ""), ((None,), "?"), ((5.0, 5.0), "00"), ((0.0, 4.5, None, 9.0), "04?9"), ((-1.7e308, 0.0, 1.7e308), "049")],
)
def test_i4_sparkline_marks_unknown_values(values: tuple[float | None, ...], drawn: str) -> None:
    assert render_sparkline(build_points(*values)) == drawn


def test_invalid_value_is_not_drawn() -> None:
    assert render_sparkline(build_points(9.0, 1.0, 2.0, invalid_reasons=("the run was stopped",))) == "?09"


def test_run_list_matches_snapshot(snapshot: SnapshotAssertion) -> None:
    assert _assert_fits_terminal(list(render_run_list([build_run(1), build_run(2, suite="weekly")]))) == snapshot


def test_empty_store_suggests_import() -> None:
    assert list(render_run_list([])) == ["No runs imported yet. Run `stressor history import`."]


def test_import_line_counts_valid_measurements() -> None:
    half = build_phase(build_measurement("fsync_p99_s", 1.0), build_measurement("fsyncs_per_s", None))
    invalid = build_phase(
        build_measurement("sync_iops", 1.0), name="pods", invalid_reason="step 1: etcd's leader moved"
    )
    assert render_import_result(build_run(1, half, invalid), "") == [
        "r1  2026-09-22T14:13:20Z pass, 1 of 3 measurements valid"
    ]
    assert re.match("FAILED +not imported: damaged", render_import_result(None, "damaged")[0])


def test_comparison_matches_snapshot(snapshot: SnapshotAssertion) -> None:
    before = build_run(
        1,
        build_phase(
            build_measurement("fsync_p99_s", 0.012, low=0.011, high=0.013, n=9000),
            build_measurement("fsync_p50_s", 0.001, low=0.0009, high=0.0011),
            build_measurement("fsyncs_per_s", 800.0),
            build_measurement("slow_count", 0.0, low=0.0, high=0.0),
        ),
        build_phase(build_measurement("sync_iops", 1.0), name="pods"),
    )
    after = build_run(
        2,
        build_phase(
            build_measurement("fsync_p99_s", 0.03, low=0.02, high=0.04, n=9000),
            build_measurement("fsync_p50_s", 0.00105, low=0.0009, high=0.0012),
            build_measurement("fsyncs_per_s", 700.0),
            build_measurement("slow_count", 7.0, low=7.0, high=7.0),
        ),
        build_phase(build_measurement("sync_iops", 2.0), name="pods", invalid_reason="step 1: etcd's leader moved"),
        suite="weekly",
    )
    after = replace(after, versions=(ComponentVersion("node1", "kubelet", "v1.34.0"),))
    moved = (
        VersionChange("kubelet", "v1.33.1", "v1.34.0", ("node1", "node2")),
        VersionChange("stressor", "0.1.0", "0.2.0", ()),
    )
    output = list(
        history_render.render_comparison(before, after, evaluate_comparison(before, after), moved, verbose=True)
    )
    assert _assert_fits_terminal(output) == snapshot


def test_an_upgrade_of_a_large_cluster_takes_one_line() -> None:
    moved = VersionChange("kernel", "6.1", "6.12", tuple(f"node{index}" for index in range(500)))
    output = list(
        history_render.render_comparison(
            build_run(1), build_run(2), evaluate_comparison(build_run(1), build_run(2)), (moved,)
        )
    )
    assert "CHANGED   kernel 6.1 -> 6.12 on 500 nodes" in output


def test_runs_without_measurements_get_a_note() -> None:
    runs = build_run(1), replace(build_run(2), evaluator_version="0.2.0")
    output = list(history_render.render_comparison(*runs, evaluate_comparison(*runs), (), verbose=True))
    assert "NOTE      different stressor versions evaluated the runs: import both again" in output
    assert output[-1] == "neither run has measurements"
