"""Counting cgroups and pressure series, with labels from real kubelets."""

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.track.psi.status import CadvisorCounts, parse_cadvisor_metrics
from tests.support.cadvisor_metrics import list_cgroup_labels, render_cadvisor_metrics
from tests.support.paths import ROOT


def test_pod_level_cgroups_are_counted_for_both_runtimes() -> None:
    """containerd's sandbox has no container name; CRI-O's is named POD."""
    assert parse_cadvisor_metrics(render_cadvisor_metrics("containerd")) == CadvisorCounts(
        9, pod_level=3, pressure=54, nonzero=54
    )
    assert parse_cadvisor_metrics(render_cadvisor_metrics("crio")) == CadvisorCounts(
        5, pod_level=2, pressure=30, nonzero=30
    )


def test_cgroups_are_counted_without_pressure_series() -> None:
    assert parse_cadvisor_metrics(render_cadvisor_metrics("crio", pressure=None)) == CadvisorCounts(
        5, 2, pressure=0, nonzero=0
    )


def test_zero_series_are_counted_separately() -> None:
    result = parse_cadvisor_metrics(render_cadvisor_metrics("crio", pressure=0.0))
    assert isinstance(result, CadvisorCounts)
    assert (result.pressure, result.nonzero) == (6 * len(list_cgroup_labels("crio")), 0)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (b"", "the response lists no cgroups"),
        (b"<html>login</html>", "the response lists no cgroups"),
        (b'container_pressure_x{id="/"} soon', "not a metric: container_pressure_x"),
        (b"container_pressure_x", "not a metric: container_pressure_x"),
    ],
)
def test_i4_invalid_page_returns_a_reason(text: bytes, reason: str) -> None:
    result = parse_cadvisor_metrics(text)
    assert isinstance(result, str)
    assert result.startswith(reason)


def test_a_page_is_not_copied() -> None:
    """A page may be 100 MB, and four are read at once."""
    text = render_cadvisor_metrics("crio") * 60
    tracemalloc.start()
    try:
        parse_cadvisor_metrics(text)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < len(text) / 4


@given(st.lists(st.sampled_from((*render_cadvisor_metrics("crio").split(b" ")[:40], b"\n", b"} ", b"{", b"\xff"))))
def test_arbitrary_input_raises_nothing(pieces: list[bytes]) -> None:
    assert isinstance(parse_cadvisor_metrics(b" ".join(pieces)), CadvisorCounts | str)


def test_page_of_a_real_kubelet_with_the_systemd_driver():
    page = (ROOT / "tests/fixtures/systemd_node/cadvisor-psi-on.txt").read_bytes()
    assert parse_cadvisor_metrics(page) == CadvisorCounts(9, pod_level=2, pressure=54, nonzero=29)


def test_real_kubelet_exports_zeros_without_psi():
    page = (ROOT / "tests/fixtures/systemd_node/cadvisor-psi-off.txt").read_bytes()
    assert parse_cadvisor_metrics(page) == CadvisorCounts(5, pod_level=0, pressure=30, nonzero=0)
