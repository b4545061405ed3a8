"""The direction in which each measurement gets worse."""

import pytest

from stressor.regression.model import infer_worse_direction
from stressor.stats.changepoint import WorseDirection


@pytest.mark.parametrize(
    ("name", "direction"),
    [
        ("fsync_p99_s", WorseDirection.HIGHER),
        ("at 1.5 cores: psi_cpu_some_ratio", WorseDirection.HIGHER),
        ("with_leader_against_spread_ratio", WorseDirection.HIGHER),
        ("api_429_count", WorseDirection.HIGHER),
        ("etcd_db_after_bytes", WorseDirection.HIGHER),
        ("sync_bytes_per_s", WorseDirection.LOWER),
        ("sync_iops", WorseDirection.LOWER),
        ("pod_tcp_8_received_bps", WorseDirection.LOWER),
        ("knee_cores", WorseDirection.LOWER),
        ("pod_of_host_tcp_ratio", WorseDirection.LOWER),
        ("at 1GiB: available_held_bytes", WorseDirection.LOWER),
        ("requests_made_count", WorseDirection.LOWER),
        ("at 1GiB: held_s", WorseDirection.EITHER),
        ("at 1GiB: written_bytes", WorseDirection.EITHER),
        ("fsyncs", None),
    ],
)
def test_direction_is_derived_from_measurement_name(name: str, direction: WorseDirection | None) -> None:
    assert infer_worse_direction(name) is direction
