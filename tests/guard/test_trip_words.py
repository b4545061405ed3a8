"""Formatting of trip limits for the guard, and of trip reasons for operators."""

import pytest

from stressor.core.trips import described
from stressor.guard.limits import limit_words
from stressor.guard.protocol import Tripped, parse
from stressor.model import TRIP_LIMITS, Trip, TripLimit

URL = "http://127.0.0.1:2381/metrics"


def test_each_limit_has_its_word() -> None:
    fsync = TripLimit(Trip.ETCD_FSYNC, 0.5, 10.0)
    assert limit_words((*TRIP_LIMITS[:-1], fsync), URL) == (
        "psi_io_full=95:30",
        "psi_memory_full=60:30",
        "flush=500:5",
        f"etcd_fsync=0.512:10:{URL}",
    )


@pytest.mark.parametrize(("above", "url"), [(0.5, None), (0.5, "https://x:1/"), (9.0, URL)])
def test_no_word_for_what_no_guard_could_read(above: float, url: str | None) -> None:
    assert limit_words((TripLimit(Trip.ETCD_FSYNC, above, 10.0),), url) == ()


@pytest.mark.parametrize(("above", "bound"), [(0.512, "0.512"), (2.5, "4.096"), (0.0005, "0.001")])
def test_an_fsync_is_judged_at_a_bucket_that_is_certainly_slow(above: float, bound: str) -> None:
    (word,) = limit_words((TripLimit(Trip.ETCD_FSYNC, above, 10.0),), URL)
    assert word.startswith(f"etcd_fsync={bound}:10:")


@pytest.mark.parametrize(
    ("reason", "words"),
    [
        ("psi_io_full:97", "all tasks waited for I/O for 97 % of the time"),
        ("psi_io_full:unread", "became unreadable"),
        ("flush:812:vda", "mean flush time was 812 ms on vda"),
        ("etcd_fsync:2", "2 etcd fsyncs took longer"),
        ("etcd_silent", "no longer gave its metrics"),
        ("beat", "heartbeat timed out"),
    ],
)
def test_a_reason_says_what_it_means(reason: str, words: str) -> None:
    assert parse(f"! tripped {reason}") == Tripped(reason)
    assert described(reason).startswith(f"{reason} (")
    assert words in described(reason)


@pytest.mark.parametrize("reason", ["", "flush", "flush:1", "psi_io_full:1:2", "{}:{}", "odd"])
def test_a_reason_that_is_not_known_stands_for_itself(reason: str) -> None:
    assert described(reason) == reason
