"""Stuck work is abandoned at its deadline, and a late result is discarded."""

import threading
import time

import pytest

from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall


def test_stuck_work_is_abandoned_and_late_result_discarded() -> None:
    release, discarded = threading.Event(), threading.Event()
    late: list[str] = []

    def work() -> str:
        release.wait(10)
        return "connection"

    def discard(value: str) -> None:
        late.append(value)
        discarded.set()

    start_s = time.monotonic()
    with pytest.raises(DeadlineExceeded):
        TimedCall(work, discard).wait(Deadline.after(0.05))
    assert time.monotonic() - start_s < 1.0
    release.set()
    assert discarded.wait(5)
    assert late == ["connection"]


def test_timely_work_returns_value_or_raises() -> None:
    late: list[int] = []
    assert TimedCall(lambda: 3, late.append).wait(Deadline.after(5)) == 3

    def fail() -> int:
        raise KeyError("why")

    with pytest.raises(KeyError, match="why"):
        TimedCall(fail, late.append).wait(Deadline.after(5))
    assert late == []
