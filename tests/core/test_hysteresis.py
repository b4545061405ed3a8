"""Whether latency returns to its baseline after load."""

import pytest

from stressor.core.hysteresis import Hysteresis, Return, judge

BASELINE_S = (0.1,) * 10


def after(*latencies_s: float | None) -> Hysteresis:
    """Evaluate one sample per second from the end of the load."""
    samples = [(float(at), latency) for at, latency in enumerate(latencies_s, 1)]
    return judge(BASELINE_S, samples, end_s=len(samples) + 0.5, period_s=1.0)


def test_back_at_once() -> None:
    found = after(*[0.11] * 20)
    assert (found.state, found.within_s) == (Return.BACK, 5.0)
    assert found.ratio == pytest.approx(1.1)


def test_back_after_a_while() -> None:
    found = after(*[0.5] * 12, *[0.1] * 10)
    # At 15 s, three of the last five are at baseline.
    assert (found.state, found.within_s) == (Return.BACK, 15.0)


def test_a_relapse_counts_from_its_end() -> None:
    assert after(*[0.1] * 10, *[0.5] * 5, *[0.1] * 10).within_s == 18.0


def test_one_slow_answer_is_no_relapse() -> None:
    assert after(*[0.1] * 10, 3.0, *[0.1] * 10).within_s == 5.0


def test_what_stays_slow_is_not_back() -> None:
    found = after(*[0.5] * 20, *[0.2] * 10)
    assert (found.state, found.within_s, found.ratio) == (Return.NOT_BACK, None, 2.0)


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
def test_what_was_not_seen_is_unknown(latencies_s: list[float | None], why: str) -> None:
    found = after(*latencies_s)
    assert (found.state, found.within_s) == (Return.UNKNOWN, None)
    assert why in found.why


@pytest.mark.parametrize(("gap_at", "end_s"), [(0, 20.0), (10, 20.0), (None, 24.0)])
def test_silence_is_not_calm(gap_at: int | None, end_s: float) -> None:
    """A gap of 4 s at the beginning, in the middle or at the end."""
    silent = range(0) if gap_at is None else range(gap_at, gap_at + 4)
    samples = [(float(at), 0.1) for at in range(1, 21) if at not in silent]
    found = judge(BASELINE_S, samples, end_s=end_s, period_s=1.0)
    assert (found.state, found.why) == (Return.UNKNOWN, f"no sample for {5 if gap_at else 4} s")


def test_without_a_baseline_there_is_nothing_to_come_back_to() -> None:
    found = judge((0.1,) * 4, [(1.0, 0.1)] * 20, end_s=1.0, period_s=1.0)
    assert (found.state, found.why) == (Return.UNKNOWN, "the baseline has only 4 samples")
