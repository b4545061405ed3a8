"""Terminal output of `history` and `compare`."""

import re
from dataclasses import replace

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.core.comparison import Upgrade, compare
from stressor.core.past import Metric, Point, Version
from stressor.report import comparison
from stressor.report.history import imported, listing, series, spark
from tests.history.runs import figure, phase, run

P99 = Metric("lab", "nightly", "disk", "fsync_p99_s", "fio on *")
COLD = Metric("lab", "nightly", "density", "kubelet_p50_s", "API and node stamps of 1 s")


def points(*values: float | None, doubts: tuple[str, ...] = ()) -> tuple[Point, ...]:
    """One point per day."""
    told = (*doubts, *[""] * (len(values) - len(doubts)))
    return tuple(
        Point(f"r{at}", 1.79e9 + at * 86_400, value, value, value, 90, 100, doubt, f"p{at // 4}")
        for at, (value, doubt) in enumerate(zip(values, told, strict=True))
    )


def _fits(lines: list[str]) -> str:
    assert max(map(len, lines)) <= 80
    assert "".join(lines).isprintable()
    assert "".join(lines).isascii()
    return "\n".join(lines)


def test_one_metric_run_by_run(snapshot: SnapshotAssertion) -> None:
    found = points(0.012, 0.013, 0.9, None, 0.021, doubts=("", "", "etcd's leader m\x1bved " * 9))
    assert _fits(list(series([(P99, found)]))) == snapshot


def test_several_metrics_with_a_line_each(snapshot: SnapshotAssertion) -> None:
    other = Metric("far", "weekly", "disk", "fsync_p99_s", "fio on *")
    both = [Metric("lab", "nightly", "disk", "x_s", f"fio on node{n}") for n in (1, 2)]
    shown = [(other, points(None)), (COLD, points(2, 2, 3)), *((one, points(1)) for one in both)]
    assert _fits(list(series(shown))) == snapshot


@pytest.mark.parametrize(
    ("values", "drawn"),
    [
        ((), ""),
        ((None,), "?"),
        ((5.0, 5.0), "00"),
        ((0.0, 4.5, None, 9.0), "04?9"),
        ((-1.7e308, 0.0, 1.7e308), "049"),
    ],
)
def test_i4_a_sparkline_has_a_sign_of_its_own_for_what_is_not_known(
    values: tuple[float | None, ...], drawn: str
) -> None:
    assert spark(points(*values)) == drawn


def test_a_value_that_does_not_count_is_not_drawn() -> None:
    assert spark(points(9.0, 1.0, 2.0, doubts=("the run was stopped",))) == "?09"


def test_runs(snapshot: SnapshotAssertion) -> None:
    assert _fits(list(listing([run(1), run(2, suite="weekly")]))) == snapshot


def test_a_store_without_runs_says_so() -> None:
    assert list(listing([])) == ["No runs imported yet. Run `stressor history import`."]


def test_what_an_import_says_of_a_journal() -> None:
    half = phase(figure("fsync_p99_s", 1.0), figure("fsyncs_per_s", None))
    void = phase(figure("sync_iops", 1.0), name="pods", doubt="step 1: etcd's leader moved")
    assert imported(run(1, half, void), "") == [
        "r1  2026-09-22T14:13:20Z pass, 1 of 3 measurements valid",
    ]
    assert re.match("FAILED +not imported: damaged", imported(None, "damaged")[0])


def test_two_runs_beside_each_other(snapshot: SnapshotAssertion) -> None:
    before = run(
        1,
        phase(
            figure("fsync_p99_s", 0.012, low=0.011, high=0.013),
            figure("fsync_p50_s", 0.001, low=0.0009, high=0.0011),
            figure("fsyncs_per_s", 800.0),
            figure("slow_count", 0.0, low=0.0, high=0.0),
        ),
        phase(figure("sync_iops", 1.0), name="pods"),
    )
    after = run(
        2,
        phase(
            figure("fsync_p99_s", 0.03, low=0.02, high=0.04),
            figure("fsync_p50_s", 0.00105, low=0.0009, high=0.0012),
            figure("fsyncs_per_s", 700.0),
            figure("slow_count", 7.0, low=7.0, high=7.0),
        ),
        phase(figure("sync_iops", 2.0), name="pods", doubt="step 1: etcd's leader moved"),
        suite="weekly",
    )
    after = replace(after, versions=(Version("node1", "kubelet", "v1.34.0"),))
    moved = (
        Upgrade("kubelet", "v1.33.1", "v1.34.0", ("node1", "node2")),
        Upgrade("stressor", "0.1.0", "0.2.0", ()),
    )
    shown = list(comparison.render(before, after, compare(before, after), moved))
    assert _fits(shown) == snapshot


def test_an_upgrade_of_a_large_cluster_takes_one_line() -> None:
    moved = Upgrade("kernel", "6.1", "6.12", tuple(f"node{at}" for at in range(500)))
    shown = list(comparison.render(run(1), run(2), (), (moved,)))
    assert "CHANGED   kernel 6.1 -> 6.12 on 500 nodes" in shown


def test_two_runs_without_a_figure() -> None:
    shown = list(comparison.render(run(1), replace(run(2), judged_by="0.2.0"), (), ()))
    assert "NOTE      different stressor versions evaluated the runs: import both again" in shown
    assert shown[-1] == "neither run has measurements"
