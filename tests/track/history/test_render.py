"""Terminal output of `history` and `compare`."""

import re
from dataclasses import replace

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.track.history.model import HistoryMetric, HistoryPoint
from stressor.track.history.render import render_import_result, render_run_list, render_series, render_sparkline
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
    assert "kept stored figures of" in " ".join(render_import_result(build_run(1, half), "", ("disk",)))
    lines = render_import_result(build_run(1, build_phase(invalid_reason="no leader")), "", (), ("disk",))
    assert "the figures of disk are no longer valid: no leader" in " ".join(" ".join(lines).split())
    assert re.match("FAILED +not imported: damaged", render_import_result(None, "damaged")[0])


@pytest.mark.parametrize(
    ("name", "unit"),
    [("fsync_p99_s", "s"), ("fsyncs_per_s", "1/s"), ("sync_bytes_per_s", "B/s"), ("db_bytes", "B"), ("up_ratio", "")],
)
def test_unit_follows_name_suffix(name: str, unit: str) -> None:
    assert replace(P99, name=name).unit == unit
