"""The fsync probe's rate must be a small share of the etcd disk's capacity."""

import pytest

from stressor.checks.base import Finding, Level
from stressor.checks.probe_pace import judge
from tests.checks.test_baseline import samples


def judged(rate: int, *means_s: float | None, disposable: bool = False) -> tuple[Finding, ...]:
    members = {f"n{at}": [samples(etcd_wal_fsync_mean_s=s)] for at, s in enumerate(means_s)}
    return judge({"fsync": rate}, members, disposable=disposable)


def test_the_disk_of_field_report_003_is_not_probed_20_times_a_second() -> None:
    (found,) = judged(20, 0.002, 0.043)
    assert found.level is Level.FAIL
    assert "86% of the 23/s that etcd's disk on n1 sustains" in found.text
    assert found.remedy.startswith("set rate_iops: 2;")


@pytest.mark.parametrize(
    ("rate", "mean_s", "level"),
    [
        (20, 0.005, Level.PASS),
        (20, 0.0051, Level.FAIL),
        (2, 0.043, Level.PASS),
        (3, 0.043, Level.FAIL),
        (1, 0.1, Level.PASS),
    ],
)
def test_a_tenth_is_the_most(rate: int, mean_s: float, level: Level) -> None:
    assert [one.level for one in judged(rate, mean_s)] == [level]


def test_a_disk_too_slow_for_any_probe_is_told_no_rate() -> None:
    (found,) = judged(1, 0.11)
    assert (found.level, found.remedy[:16]) == (Level.FAIL, "remove the probe")


@pytest.mark.parametrize("means_s", [(), (None,), (0.0,), (0.001, None)])
def test_i4_an_unknown_disk_is_no_fast_one(means_s: tuple[float | None, ...]) -> None:
    (found,) = judged(1, *means_s)
    assert (found.level, found.unknown) == (Level.FAIL, True)


def test_a_disposable_cluster_is_warned() -> None:
    found = judged(20, 0.06, None, disposable=True)
    assert [one.level for one in found] == [Level.WARN, Level.WARN]
    assert all(one.text.endswith("allowed: disposable: true") for one in found)


def test_without_a_probe_nothing_is_said() -> None:
    assert judge({}, {}, disposable=False) == ()
