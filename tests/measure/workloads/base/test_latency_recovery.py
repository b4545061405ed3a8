"""Whether latency returns to its baseline after load."""

import pytest

from stressor.measure.workloads.base.api_latency import LatencyRecovery, LatencyRecoveryState, evaluate_latency_recovery

BASELINE_S = (0.1,) * 10


def evaluate_samples(*latencies_s: float | None) -> LatencyRecovery:
    """Evaluate one sample per second from the end of the load."""
    samples = [(float(second), latency) for second, latency in enumerate(latencies_s, 1)]
    return evaluate_latency_recovery(BASELINE_S, samples, end_s=len(samples) + 0.5, period_s=1.0)


def test_immediate_recovery_is_detected_after_first_median() -> None:
    recovery = evaluate_samples(*[0.11] * 20)
    assert (recovery.state, recovery.within_s) == (LatencyRecoveryState.RECOVERED, 5.0)
    assert recovery.ratio == pytest.approx(1.1)


def test_delayed_recovery_reports_its_time() -> None:
    recovery = evaluate_samples(*[0.5] * 12, *[0.1] * 10)
    # At 15 s, three of the last five are at baseline.
    assert (recovery.state, recovery.within_s) == (LatencyRecoveryState.RECOVERED, 15.0)


def test_recovery_time_counts_from_end_of_relapse() -> None:
    assert evaluate_samples(*[0.1] * 10, *[0.5] * 5, *[0.1] * 10).within_s == 18.0


def test_single_slow_sample_is_not_a_relapse() -> None:
    assert evaluate_samples(*[0.1] * 10, 3.0, *[0.1] * 10).within_s == 5.0


def test_latency_that_stays_high_is_not_recovered() -> None:
    recovery = evaluate_samples(*[0.5] * 20, *[0.2] * 10)
    assert (recovery.state, recovery.within_s, recovery.ratio) == (LatencyRecoveryState.NOT_RECOVERED, None, 2.0)


@pytest.mark.parametrize(
    ("latencies_s", "reason"),
    [
        ([0.1] * 4, "4 samples after the load"),
        ([], "0 samples after the load"),
        ([0.1] * 8, "just before the cool-down ended"),
        ([*[0.5] * 10, *[0.1] * 6], "just before the cool-down ended"),
        ([*[0.1] * 10, *[None] * 5], "most of the last requests timed out"),
    ],
)
def test_too_few_good_samples_give_unknown(latencies_s: list[float | None], reason: str) -> None:
    recovery = evaluate_samples(*latencies_s)
    assert (recovery.state, recovery.within_s) == (LatencyRecoveryState.UNKNOWN, None)
    assert reason in recovery.reason


@pytest.mark.parametrize(("gap_at", "end_s"), [(0, 20.0), (10, 20.0), (None, 24.0)])
def test_gap_in_samples_gives_unknown(gap_at: int | None, end_s: float) -> None:
    """A gap of 4 s at the beginning, in the middle or at the end."""
    missing = range(0) if gap_at is None else range(gap_at, gap_at + 4)
    samples = [(float(at), 0.1) for at in range(1, 21) if at not in missing]
    recovery = evaluate_latency_recovery(BASELINE_S, samples, end_s=end_s, period_s=1.0)
    assert (recovery.state, recovery.reason) == (LatencyRecoveryState.UNKNOWN, f"no sample for {5 if gap_at else 4} s")


def test_short_baseline_gives_unknown() -> None:
    recovery = evaluate_latency_recovery((0.1,) * 4, [(1.0, 0.1)] * 20, end_s=1.0, period_s=1.0)
    assert (recovery.state, recovery.reason) == (LatencyRecoveryState.UNKNOWN, "the baseline has only 4 samples")
