"""The direction in which each measurement gets worse."""

import pytest

from stressor.base.stats.changepoint import WorseDirection
from stressor.track.regression.metrics import find_metric


@pytest.mark.parametrize(
    ("name", "direction"),
    [
        ("fsync_p99_s", WorseDirection.HIGHER),
        ("at 1.5 cores: psi_cpu_some_ratio", WorseDirection.HIGHER),
        ("with_leader_against_spread_ratio", WorseDirection.HIGHER),
        ("api_429_count", WorseDirection.HIGHER),
        ("sync_bytes_per_s", WorseDirection.LOWER),
        ("sync_iops", WorseDirection.LOWER),
        ("pod_tcp_8_received_bps", WorseDirection.LOWER),
        ("knee_cores", WorseDirection.LOWER),
        ("fsyncs", WorseDirection.EITHER),
    ],
)
def test_direction_is_derived_from_measurement_name(name: str, direction: WorseDirection) -> None:
    assert find_metric("", name).worse is direction


@pytest.mark.parametrize(
    ("kind", "name", "direction"),
    [
        ("control_plane", "etcd_db_after_bytes", WorseDirection.HIGHER),
        ("network", "pod_of_host_tcp_ratio", WorseDirection.LOWER),
        ("memory", "at 1GiB: available_held_bytes", WorseDirection.LOWER),
        ("memory", "at 1GiB: held_s", WorseDirection.EITHER),
        ("memory", "at 1GiB: written_bytes", WorseDirection.EITHER),
        ("api", "requests_made_count", WorseDirection.LOWER),
        ("soak", "etcd_resident_bytes", WorseDirection.HIGHER),
        ("soak_disk", "etcd_resident_bytes", WorseDirection.HIGHER),
        ("cpu", "requests_made_count", WorseDirection.HIGHER),
        ("from_a_later_version", "fsync_p99_s", WorseDirection.HIGHER),
    ],
)
def test_workload_overrides_direction_of_its_own_measurements(kind: str, name: str, direction: WorseDirection) -> None:
    assert find_metric(kind, name).worse is direction
