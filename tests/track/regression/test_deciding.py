"""Which measurements can be a regression. The names are those of recorded lab runs."""

import sys

import pytest

from stressor.measure.registry import WORKLOADS
from stressor.measure.workloads.base.metric import CAPACITY, CEILING_LATENCY, Metric
from stressor.track.regression.metrics import is_deciding


@pytest.mark.parametrize(
    ("kind", "deciding", "context"),
    [
        ("density", "startup_mean_s", "startup_total_p99_s"),
        ("density", "apiserver_write_p50_s", "apiserver_queue_wait_p99_s"),
        ("density", "prom_highest_kubelet_cores", "quiet_apiserver_read_p50_s"),
        ("api", "at 20 requests/s: probe_write_p50_s", "baseline: probe_write_p50_s"),
        ("api", "etcd_cpu_per_request_s", "api_list_p99_s"),
        ("api_distributed", "client_read_p50_s", "client_read_p99_s"),
        ("cpu", "at 0.4 cores: probe_write_p50_s", "back_to_quiet_within_s"),
        ("memory", "at 256 MiB: apiserver_readyz_p50_s", "quiet: apiserver_readyz_p50_s"),
        ("disk", "fsync_p99_s", "fsync_max_s"),
        ("network", "pod_tcp_8_received_bps", "pod_tcp_8_retransmits_count"),
        ("control_plane", "etcd_writes_per_s", "etcd_write_slowest_s"),
        ("pod_rate", "kubelet_cpu_per_start_s", "apiserver_flap_count"),
        ("pods_held", "capacity_pods", "apiserver_flap_count"),
        ("soak_disk", "last third: etcd_wal_fsync_mean_s", "last third: psi_io_some_ratio"),
    ],
)
def test_each_kind_has_deciding_measurements_and_context(kind: str, deciding: str, context: str) -> None:
    assert is_deciding(kind, deciding)
    assert not is_deciding(kind, context)


@pytest.mark.parametrize(
    ("kind", "coarse", "fine"),
    [("density", "kubelet_p50_s", "startup_mean_s"), ("api", "client_list_p50_s", "first level: probe_read_p50_s")],
)
def test_a_coarse_measurement_decides_only_without_the_steadier_one(kind: str, coarse: str, fine: str) -> None:
    assert is_deciding(kind, coarse, (coarse,))
    assert not is_deciding(kind, coarse, (coarse, fine))


def test_i11_every_measurement_of_an_unknown_kind_decides() -> None:
    assert is_deciding("from_a_later_release", "anything_p99_s")


def test_every_declared_metric_is_listed_by_a_workload() -> None:
    """A metric that is not listed would silently be context."""
    listed = {CAPACITY, CEILING_LATENCY}.union(*(workload.tracking.metrics for workload in WORKLOADS))
    for name, module in list(sys.modules.items()):
        if name.startswith("stressor.measure.workloads."):
            assert {value for value in vars(module).values() if isinstance(value, Metric)} <= listed, name
