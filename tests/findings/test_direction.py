"""The direction in which each measurement gets worse."""

import pytest

from stressor.core.changepoint import Worse
from stressor.findings.direction import worse


@pytest.mark.parametrize(
    ("name", "direction"),
    [
        ("fsync_p99_s", Worse.HIGHER),
        ("at 1.5 cores: psi_cpu_some_ratio", Worse.HIGHER),
        ("with_leader_against_spread_ratio", Worse.HIGHER),
        ("api_429_count", Worse.HIGHER),
        ("etcd_db_after_bytes", Worse.HIGHER),
        ("sync_bytes_per_s", Worse.LOWER),
        ("sync_iops", Worse.LOWER),
        ("pod_tcp_8_received_bps", Worse.LOWER),
        ("knee_cores", Worse.LOWER),
        ("pod_of_host_tcp_ratio", Worse.LOWER),
        ("at 1GiB: available_held_bytes", Worse.LOWER),
        ("requests_made_count", Worse.LOWER),
        ("at 1GiB: held_s", Worse.EITHER),
        ("at 1GiB: written_bytes", Worse.EITHER),
        ("fsyncs", None),
    ],
)
def test_direction_is_derived_from_measurement_name(name: str, direction: Worse | None) -> None:
    assert worse(name) is direction
