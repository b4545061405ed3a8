"""PSI memory estimates, checked against the numbers in kubernetes#136642."""

import pytest

from stressor.core.psi_cost import Cost, reckoned

REPORT = Cost(500 * 3 * 6)


def test_the_report_has_nine_thousand_series_that_take_72_mb_at_most() -> None:
    steady, peak, observed = REPORT.estimates()
    assert (steady.least_bytes, steady.most_bytes) == (27_000_000, 72_000_000)
    assert (observed.least_bytes, observed.most_bytes) == (None, 1_300_000_000)
    assert (peak.least_bytes, peak.most_bytes) == (72_000_000, None)


def test_every_estimate_names_its_formula_and_its_source() -> None:
    for one in REPORT.estimates():
        assert "9,000" in one.formula
        assert "Robust Perception" in one.source or "#" in one.source


def test_the_rest_takes_many_series_that_are_not_of_pressure() -> None:
    """1.3 GB are 162,500 series of 8 kB."""
    assert REPORT.unexplained_series == 162_500 - 9_000
    assert Cost(9_000, churned=150_000).unexplained_series == 3_500
    assert Cost(9_000, churned=200_000).unexplained_series == 0


def test_the_peak_is_known_with_the_churn() -> None:
    _, peak, _ = Cost(9_000, churned=150_000).estimates()
    assert peak.least_bytes == peak.most_bytes == 159_000 * 8_000
    assert "150,000" in peak.formula


@pytest.mark.parametrize(("pods", "containers", "cgroups"), [(0, 0, 4), (1, 1, 7), (10, 12, 36)])
def test_a_pod_has_two_cgroups_beside_those_of_its_containers(pods: int, containers: int, cgroups: int) -> None:
    """A node without pods also has cgroups."""
    found = reckoned("w-1", pods, containers, "it hangs")
    assert (found.cgroups, found.around, found.counted) == (cgroups, 2 * pods, False)
