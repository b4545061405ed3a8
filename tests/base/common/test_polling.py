"""Bounded polling."""

import pytest

from stressor.base.common.polling import poll_until
from stressor.base.errors import KubeError


def poll(read, sleeps):
    return poll_until(
        read, lambda value: value < 0, is_expired=lambda: sum(sleeps) >= 1, interval_s=0.5, sleep=sleeps.append
    )


@pytest.mark.parametrize(("values", "result", "sleep_count"), [([-1], -1, 0), ([1, -2], -2, 1), ([1, 2, 0, -4], 0, 2)])
def test_polling_returns_the_first_done_result_or_the_last_before_expiry(values, result, sleep_count):
    sleeps = []
    assert poll(iter(values).__next__, sleeps) == result
    assert sleeps == [0.5] * sleep_count


def test_error_is_raised_without_a_retry():
    def read():
        raise KubeError("connection refused")

    sleeps = []
    with pytest.raises(KubeError):
        poll(read, sleeps)
    assert sleeps == []
