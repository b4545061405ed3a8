"""Readiness flaps from /readyz polls."""

from stressor.measure.workloads.base.analysis import SignalSeries, TimeWindow
from stressor.measure.workloads.base.readiness import ReadinessFlap, find_flaps, select_flaps_started_in


def build_ready_series(*values: float | None) -> SignalSeries:
    seconds = tuple(float(second) for second in range(len(values)))
    return SignalSeries("apiserver_ready", "n1", 2.0, seconds, values)


def test_flap_lasts_from_first_failure_to_next_success() -> None:
    (flap,) = find_flaps(build_ready_series(1, 1, 0, 0, 0, 1, 1))
    assert flap == ReadinessFlap("n1", 2.0, 5.0, unready_count=3, timeout_count=0)
    assert (flap.is_reported, flap.length_s) == (True, 3.0)


def test_always_ready_server_has_no_flaps() -> None:
    assert find_flaps(build_ready_series(1, 1, 1)) == ()
    assert find_flaps(build_ready_series()) == ()


def test_i4_timeout_is_no_reported_flap_and_does_not_end_one() -> None:
    (timeout,) = find_flaps(build_ready_series(1, None, None, 1))
    assert (timeout.is_reported, timeout.timeout_count) == (False, 2)
    (flap,) = find_flaps(build_ready_series(1, 0, None, 0, 1))
    assert (flap.unready_count, flap.timeout_count, flap.length_s) == (2, 1, 3.0)


def test_unfinished_flap_has_no_length() -> None:
    (flap,) = find_flaps(build_ready_series(1, 0, 0))
    assert (flap.until_s, flap.length_s) == (None, None)


def test_flaps_are_separate_and_selected_by_start_time() -> None:
    all_flaps = find_flaps(build_ready_series(0, 1, 0, 0, 1, 0, 1))
    assert [flap.from_s for flap in all_flaps] == [0.0, 2.0, 5.0]
    assert [flap.from_s for flap in select_flaps_started_in(all_flaps, [TimeWindow(1.0, 3.0)])] == [2.0]


def test_polls_that_are_reported_together_count_a_second_each() -> None:
    ready = SignalSeries("apiserver_ready", "n1", 2.0, (0.0, 4.25, 4.25, 4.25, 4.25), (1.0, None, None, None, 1.0))
    assert [flap.length_s for flap in find_flaps(ready)] == [2.0]
