"""Counting cgroups and pressure series, with labels from real kubelets."""

import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.probes.cadvisor import CadvisorPage, parse
from tests.cadvisors import cgroups, page


def test_a_node_reports_pods_and_what_is_around_them() -> None:
    """containerd's sandbox has no container name; CRI-O's is named POD."""
    assert parse(page("containerd")) == CadvisorPage(9, around=3, pressure=54, moved=54)
    assert parse(page("crio")) == CadvisorPage(5, around=2, pressure=30, moved=30)


def test_a_page_without_pressure_still_tells_its_cgroups() -> None:
    assert parse(page("crio", pressure=None)) == CadvisorPage(5, 2, pressure=0, moved=0)


def test_zeros_are_told_from_measurements() -> None:
    found = parse(page("crio", pressure=0.0))
    assert isinstance(found, CadvisorPage)
    assert (found.pressure, found.moved) == (6 * len(cgroups("crio")), 0)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (b"", "the response lists no cgroups"),
        (b"<html>login</html>", "the response lists no cgroups"),
        (b'container_pressure_x{id="/"} soon', "not a metric: container_pressure_x"),
        (b"container_pressure_x", "not a metric: container_pressure_x"),
    ],
)
def test_i4_what_is_no_page_counts_nothing(text: bytes, why: str) -> None:
    found = parse(text)
    assert isinstance(found, str)
    assert found.startswith(why)


def test_a_page_is_not_copied() -> None:
    """A page may be 100 MB, and four are read at once."""
    text = page("crio") * 60
    tracemalloc.start()
    try:
        parse(text)
        _, most_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert most_bytes < len(text) / 4


@given(st.lists(st.sampled_from((*page("crio").split(b" ")[:40], b"\n", b"} ", b"{", b"\xff"))))
def test_no_page_breaks_it(pieces: list[bytes]) -> None:
    assert isinstance(parse(b" ".join(pieces)), CadvisorPage | str)
