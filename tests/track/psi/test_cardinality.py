"""PSI memory estimates, checked against the numbers in kubernetes#136642."""

import pytest

from stressor.track.psi.cardinality import PsiCost, estimate_node_cgroups

REPORT = PsiCost(500 * 3 * 6)


def test_9000_series_take_at_most_72_mb() -> None:
    steady, peak, observed = REPORT.list_estimates()
    assert (steady.min_bytes, steady.max_bytes) == (27_000_000, 72_000_000)
    assert (observed.min_bytes, observed.max_bytes) == (None, 1_300_000_000)
    assert (peak.min_bytes, peak.max_bytes) == (72_000_000, None)


def test_every_estimate_names_its_formula_and_its_source() -> None:
    for estimate in REPORT.list_estimates():
        assert "9,000" in estimate.formula
        assert "Robust Perception" in estimate.source or "#" in estimate.source


def test_churn_reduces_the_unexplained_series() -> None:
    """1.3 GB are 162,500 series of 8 kB."""
    assert REPORT.unexplained_series == 162_500 - 9_000
    assert PsiCost(9_000, churned=150_000).unexplained_series == 3_500
    assert PsiCost(9_000, churned=200_000).unexplained_series == 0


def test_peak_is_bounded_if_churn_is_known() -> None:
    _, peak, _ = PsiCost(9_000, churned=150_000).list_estimates()
    assert peak.min_bytes == peak.max_bytes == 159_000 * 8_000
    assert "150,000" in peak.formula


@pytest.mark.parametrize(("pods", "containers", "cgroups"), [(0, 0, 4), (1, 1, 7), (10, 12, 36)])
def test_a_pod_has_two_cgroups_beside_those_of_its_containers(pods: int, containers: int, cgroups: int) -> None:
    """A node without pods also has cgroups."""
    counts = estimate_node_cgroups("w-1", pods, containers, "it hangs")
    assert (counts.cgroups, counts.pod_level, counts.is_counted) == (cgroups, 2 * pods, False)
