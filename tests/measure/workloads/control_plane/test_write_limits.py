"""The limits of `etcdctl check perf`, and database growth."""

from dataclasses import replace

import pytest

from stressor.measure.workloads.control_plane.spec import (
    DbGrowth,
    DbSize,
    WritePerf,
    compute_db_growth,
    describe_missed_limits,
)

GOOD = WritePerf("s", 149.0, 0.087, 0.011, 0.0)


def test_result_within_all_limits_misses_none() -> None:
    assert describe_missed_limits(GOOD) == ()
    assert describe_missed_limits(replace(GOOD, writes_per_s=135.0, slowest_s=0.5, stddev_s=0.1)) == ()


@pytest.mark.parametrize(
    ("bad", "line"),
    [
        (replace(GOOD, writes_per_s=134.0), "134 writes/s (minimum 135)"),
        (replace(GOOD, slowest_s=0.51), "slowest write 0.51 s (limit 0.5 s)"),
        (replace(GOOD, stddev_s=0.12), "standard deviation 120 ms (limit 100 ms)"),
        (replace(GOOD, error_count=7.0), "7 writes failed"),
    ],
)
def test_each_missed_limit_has_a_message(bad: WritePerf, line: str) -> None:
    assert describe_missed_limits(bad) == (line,)


def test_70_percent_of_target_misses_throughput_limit() -> None:
    perf = WritePerf.from_metrics("s", {"etcd_writes_per_s": 105.0})
    assert perf.ratio == pytest.approx(0.7)
    assert describe_missed_limits(perf) == ("105 writes/s (minimum 135)",)


def test_larger_load_has_higher_minimum() -> None:
    assert describe_missed_limits(replace(GOOD, load="m")) == ("149 writes/s (minimum 900)",)


def test_reclaimable_is_size_minus_previous_use() -> None:
    before = (DbSize("node1", 12_000_000, 9_000_000), DbSize("node2", 12_000_000))
    after = (
        DbSize("node1", 39_000_000, 38_000_000),
        DbSize("node2", 39_000_000, 38_000_000),
        DbSize("node3", 39_000_000, 38_000_000),
    )
    assert compute_db_growth(before, after) == (
        DbGrowth("node1", 12_000_000, 39_000_000, 30_000_000),
        DbGrowth("node2", 12_000_000, 39_000_000, 27_000_000),
    )


def test_shrunk_db_has_nothing_to_reclaim() -> None:
    (growth,) = compute_db_growth((DbSize("node1", 9, 9),), (DbSize("node1", 5, 5),))
    assert growth.reclaimable_bytes == 0
