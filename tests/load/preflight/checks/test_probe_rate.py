"""The fsync probe's rate must be a small share of the etcd disk's capacity."""

import pytest

from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.load.preflight.checks.etcd import check_probe_rate
from tests.load.preflight.checks.test_etcd_baseline import make_samples


def check_rate(rate: int, *means_s: float | None, disposable: bool = False) -> tuple[CheckFinding, ...]:
    members = {f"n{index}": [make_samples(etcd_wal_fsync_mean_s=s)] for index, s in enumerate(means_s)}
    return check_probe_rate({"fsync": rate}, members, disposable=disposable)


def test_20_fsyncs_per_second_on_a_43_ms_disk_fails() -> None:
    (finding,) = check_rate(20, 0.002, 0.043)
    assert finding.level is CheckLevel.FAIL
    assert "86% of the 23/s that etcd's disk on n1 sustains" in finding.text
    assert finding.remedy.startswith("set rate_iops: 2;")


@pytest.mark.parametrize(
    ("rate", "mean_s", "level"),
    [
        (20, 0.005, CheckLevel.PASS),
        (20, 0.0051, CheckLevel.FAIL),
        (2, 0.043, CheckLevel.PASS),
        (3, 0.043, CheckLevel.FAIL),
        (1, 0.1, CheckLevel.PASS),
    ],
)
def test_rate_above_a_tenth_of_capacity_fails(rate: int, mean_s: float, level: CheckLevel) -> None:
    assert [finding.level for finding in check_rate(rate, mean_s)] == [level]


def test_very_slow_disk_suggests_removing_the_probe() -> None:
    (finding,) = check_rate(1, 0.11)
    assert (finding.level, finding.remedy[:16]) == (CheckLevel.FAIL, "remove the probe")


@pytest.mark.parametrize("means_s", [(), (None,), (0.0,), (0.001, None)])
def test_i4_unknown_disk_capacity_fails(means_s: tuple[float | None, ...]) -> None:
    (finding,) = check_rate(1, *means_s)
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)


def test_a_disposable_cluster_is_warned() -> None:
    findings = check_rate(20, 0.06, None, disposable=True)
    assert [finding.level for finding in findings] == [CheckLevel.WARN, CheckLevel.WARN]
    assert all(finding.text.endswith("allowed: disposable: true") for finding in findings)


def test_plan_without_a_probe_has_no_findings() -> None:
    assert check_probe_rate({}, {}, disposable=False) == ()
