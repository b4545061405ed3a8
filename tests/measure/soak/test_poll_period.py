"""A soak polls its hosts no more often than its rules need, because a poll delays the pod starts that it times."""

from dataclasses import replace

import pytest

from stressor.measure.soak.events_hosts import MAX_LOGINS, HostPoller
from stressor.measure.soak.node_state import compute_poll_period_s
from stressor.measure.workloads.base import leftovers
from tests.measure.soak.test_events import HOSTS


@pytest.mark.parametrize(
    ("hold_s", "period_s"), [(60, 300), (180, 27.5), (300, 57.5), (1200, 60), (1800, 30), (28_800, 60)]
)
def test_period_of_a_hold_with_churn(hold_s, period_s):
    assert compute_poll_period_s(hold_s, 5, has_churn=True) == period_s


@pytest.mark.parametrize("hold_s", [180, 225, 300, 310, 600, 1200])
@pytest.mark.parametrize(("leaked_per_s", "is_growing"), [(0.1, True), (0.0, False)])
def test_so_few_readings_tell_a_leak_from_one_event(hold_s, leaked_per_s, is_growing):
    tracker, counts = leftovers.LeftoverTracker("a"), []
    for at_s in (*range(0, hold_s, round(compute_poll_period_s(hold_s, 5, has_churn=True))), hold_s + 10):
        count = int(leaked_per_s * at_s) or 10 * (at_s > 20)
        found = {(leftovers.LeftoverKind.SHIMS, f"pid {pid}") for pid in range(count)}
        counts.append(next(tracker.count_leftovers(at_s, found)).count)
    assert leftovers._is_growing(counts) is is_growing


@pytest.mark.parametrize("host_count", [3, MAX_LOGINS + 2])
def test_hosts_take_turns_after_the_first_poll(soak, host_count):
    hosts, waits = [replace(HOSTS["n1"], name=f"h{index}") for index in range(host_count)], []
    poller = HostPoller(hosts, lambda _: soak.connect(HOSTS["n1"]), soak, 0.0, wait_turns=waits.append)
    assert (poller.poll(lambda: False).pending, waits) == ((), [])
    assert poller.poll(lambda: False).pending == ()
    assert sorted(waits) == [min(place, MAX_LOGINS) for place in range(host_count)]
