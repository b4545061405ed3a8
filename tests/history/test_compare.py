"""Comparing the measurements and versions of two runs."""

from dataclasses import replace

import pytest

from stressor.common.results import Measurement
from stressor.history.compare import (
    DifferenceStatus,
    MeasurementDifference,
    VersionChange,
    compare_runs,
    find_version_changes,
)
from stressor.history.model import (
    NOT_MEASURED,
    ComponentVersion,
    HistoryMetric,
    StoredMeasurement,
    StoredPhase,
    StoredRun,
)
from stressor.model import Verdict

Span = tuple[float | None, float | None, float | None]
"""A value and its interval."""


def _build_run(*measurements: StoredMeasurement, invalid_reason: str = "", phase: str = "disk") -> StoredRun:
    phases = (StoredPhase(phase, "disk", Verdict.PASS, "", invalid_reason, measurements),)
    return StoredRun("r", "lab", "nightly", 1.0, Verdict.PASS, 0, phases=phases)


def _build_measurement(span: Span, host: str = "node1") -> StoredMeasurement:
    value, low, high = span
    return StoredMeasurement(Measurement("fsync_p99_s", value, f"fio on {host}", None, None, low, high), "fio on *")


def _compare_single(before: StoredRun, after: StoredRun) -> MeasurementDifference:
    (difference,) = compare_runs(before, after)
    return difference


@pytest.mark.parametrize(
    ("old", "new", "change"),
    [
        ((10.0, 9.0, 11.0), (12.0, 11.5, 13.0), DifferenceStatus.UNPROVEN),
        ((10.0, 9.0, 11.0), (14.0, 11.5, 15.0), DifferenceStatus.PROVEN),
        ((10.0, 9.0, 11.0), (14.0, 10.5, 15.0), DifferenceStatus.NONE),
        ((14.0, 11.5, 15.0), (10.0, 9.0, 11.0), DifferenceStatus.PROVEN),
        ((10.0, 9.0, 11.0), (12.0, 11.0, 13.0), DifferenceStatus.NONE),
        ((10.0, 5.0, 20.0), (12.0, 11.0, 13.0), DifferenceStatus.NONE),
        ((10.0, None, None), (10.0, None, None), DifferenceStatus.NONE),
        ((10.0, None, None), (10.1, None, None), DifferenceStatus.UNPROVEN),
        ((10.0, 9.0, 11.0), (12.0, None, None), DifferenceStatus.UNPROVEN),
        ((10.0, 9.0, 11.0), (10.5, None, None), DifferenceStatus.NONE),
        ((10.0, 10.0, None), (10.5, 10.5, 11.0), DifferenceStatus.UNPROVEN),
        ((10.0, 9.0, 11.0), (None, None, None), DifferenceStatus.UNKNOWN),
        ((None, None, None), (None, None, None), DifferenceStatus.UNKNOWN),
    ],
)
def test_status_follows_interval_overlap(old: Span, new: Span, change: DifferenceStatus) -> None:
    assert _compare_single(_build_run(_build_measurement(old)), _build_run(_build_measurement(new))).status is change


@pytest.mark.parametrize(("samples", "status"), [(999, DifferenceStatus.UNPROVEN), (1000, DifferenceStatus.PROVEN)])
def test_quantile_of_few_samples_proves_no_difference(samples: int, status: DifferenceStatus) -> None:
    runs = []
    for value in (2.0, 3.0):
        measurement = Measurement("startup_total_p99_s", value, "watch", samples, samples, value - 0.1, value + 0.1)
        runs.append(_build_run(StoredMeasurement(measurement, "watch")))
    assert _compare_single(*runs).status is status


def test_i4_missing_value_is_unknown_with_reason() -> None:
    measured = _build_run(_build_measurement((10.0, 9.0, 11.0)))
    for other, reason in (
        (_build_run(), NOT_MEASURED),
        (_build_run(phase="cpu"), "no such phase"),
        (_build_run(invalid_reason="no load was held"), "no load was held"),
        (
            _build_run(_build_measurement((20.0, 19.0, 21.0)), invalid_reason="etcd's leader moved"),
            "etcd's leader moved",
        ),
        (_build_run(_build_measurement((None, None, None))), NOT_MEASURED),
    ):
        for difference, side in (
            (_compare_single(measured, other), "after"),
            (_compare_single(other, measured), "before"),
        ):
            assert (difference.status, difference.ratio) == (DifferenceStatus.UNKNOWN, None)
            assert getattr(difference, side).invalid_reason == reason


def test_ratio_is_relative_change_from_first_value() -> None:
    def get_ratio(old: float, new: float) -> float | None:
        return _compare_single(
            _build_run(_build_measurement((old, old, old))), _build_run(_build_measurement((new, new, new)))
        ).ratio

    assert get_ratio(10.0, 15.0) == 0.5
    assert get_ratio(10.0, 5.0) == -0.5
    assert get_ratio(-10.0, -5.0) == 0.5
    assert get_ratio(0.0, 5.0) is None
    assert get_ratio(1e-300, 1e300) is None


def test_sources_are_split_only_if_a_run_has_several() -> None:
    span = (1.0, 1.0, 1.0)
    first, other = _build_run(_build_measurement(span)), _build_run(_build_measurement(span, "node2"))
    assert [(d.source, d.status) for d in compare_runs(first, other)] == [("fio on *", DifferenceStatus.NONE)]
    both = _build_run(_build_measurement(span), _build_measurement(span, "node2"))
    assert [(d.source, d.status) for d in compare_runs(other, both)] == [
        ("fio on node2", DifferenceStatus.NONE),
        ("fio on node1", DifferenceStatus.UNKNOWN),
    ]


@pytest.mark.parametrize(
    ("name", "unit"),
    [
        ("fsync_p99_s", "s"),
        ("fsyncs_per_s", "1/s"),
        ("sync_bytes_per_s", "B/s"),
        ("at 1 GiB: available_before_bytes", "B"),
        ("evictions_count", ""),
        ("apiserver_readyz_ratio", ""),
    ],
)
def test_unit_follows_name_suffix(name: str, unit: str) -> None:
    assert HistoryMetric("lab", "demo", "disk", name, "fio").unit == unit


def test_version_change_lists_affected_nodes() -> None:
    def build_run(version: str, **kubelets: str) -> StoredRun:
        versions = tuple(ComponentVersion(node, "kubelet", item) for node, item in kubelets.items())
        kernel = ComponentVersion("n1", "kernel", "6.1")
        return replace(_build_run(), version=version, versions=(*versions, kernel))

    old, new = build_run("0.1", n1="v1.33", n2="v1.33", n3="v1.33"), build_run("0.2", n1="v1.34", n2="v1.34")
    assert find_version_changes(old, new) == (
        VersionChange("stressor", "0.1", "0.2", ()),
        VersionChange("kubelet", "v1.33", "v1.34", ("n1", "n2")),
    )
    assert find_version_changes(old, replace(_build_run(), version="")) == ()


def test_upgrade_by_node_replacement_is_a_version_change() -> None:
    old = replace(_build_run(), versions=(ComponentVersion("old-node", "kubelet", "v1.33"),))
    new = replace(_build_run(), versions=(ComponentVersion("new-node", "kubelet", "v1.34"),))

    assert find_version_changes(old, new) == (VersionChange("kubelet", "v1.33", "v1.34", ("new-node",)),)
