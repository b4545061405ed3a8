"""The limits of `etcdctl check perf`, and database growth."""

from dataclasses import replace

import pytest

from stressor.core.write_capacity import DbSize, Growth, Measured, growths, shortfalls

GOOD = Measured("s", 149.0, 0.087, 0.011, 0.0)


def test_what_reaches_every_limit_is_carried() -> None:
    assert shortfalls(GOOD) == ()
    assert shortfalls(replace(GOOD, writes_per_s=135.0, slowest_s=0.5, stddev_s=0.1)) == ()


@pytest.mark.parametrize(
    ("bad", "line"),
    [
        (replace(GOOD, writes_per_s=134.0), "134 writes/s (minimum 135)"),
        (replace(GOOD, slowest_s=0.51), "slowest write 0.51 s (limit 0.5 s)"),
        (replace(GOOD, stddev_s=0.12), "standard deviation 120 ms (limit 100 ms)"),
        (replace(GOOD, error_count=7.0), "7 writes failed"),
    ],
)
def test_each_limit_is_named_by_itself(bad: Measured, line: str) -> None:
    assert shortfalls(bad) == (line,)


def test_the_cluster_of_the_field_report_falls_short() -> None:
    found = Measured.of("s", {"etcd_writes_per_s": 105.0})
    assert found.ratio == pytest.approx(0.7)
    assert shortfalls(found) == ("105 writes/s (minimum 135)",)


def test_a_larger_load_has_a_larger_least() -> None:
    assert shortfalls(replace(GOOD, load="m")) == ("149 writes/s (minimum 900)",)


def test_what_was_in_use_before_is_what_a_defragmentation_leaves() -> None:
    before = (DbSize("node1", 12_000_000, 9_000_000), DbSize("node2", 12_000_000))
    after = (
        DbSize("node1", 39_000_000, 38_000_000),
        DbSize("node2", 39_000_000, 38_000_000),
        DbSize("node3", 39_000_000, 38_000_000),
    )
    assert growths(before, after) == (
        Growth("node1", 12_000_000, 39_000_000, 30_000_000),
        Growth("node2", 12_000_000, 39_000_000, 27_000_000),
    )


def test_a_db_that_has_shrunk_has_nothing_to_give_back() -> None:
    (found,) = growths((DbSize("node1", 9, 9),), (DbSize("node1", 5, 5),))
    assert found.back_bytes == 0
