"""Formatting of trip limits for the guard, and of trip reasons for operators."""

import pytest

from stressor.base.model.signals import TRIP_LIMITS, Trip, TripLimit
from stressor.engine.controller.trip_reasons import describe_trip_reason
from stressor.safety.guard.protocol import Tripped, format_limit_args, parse_guard_line

URL = "http://127.0.0.1:2381/metrics"


def test_limits_are_formatted_as_arm_arguments() -> None:
    fsync = TripLimit(Trip.ETCD_FSYNC, 0.5, 10.0)
    assert format_limit_args((*TRIP_LIMITS[:-1], fsync), URL) == (
        "psi_io_full=95:30",
        "psi_memory_full=60:30",
        "flush=500:5",
        f"etcd_fsync=0.512:10:{URL}",
    )


@pytest.mark.parametrize(("above", "url"), [(0.5, None), (9.0, URL)])
def test_unusable_etcd_limit_is_omitted(above: float, url: str | None) -> None:
    assert format_limit_args((TripLimit(Trip.ETCD_FSYNC, above, 10.0),), url) == ()


@pytest.mark.parametrize(("above", "bound"), [(0.512, "0.512"), (2.5, "4.096"), (0.0005, "0.001")])
def test_fsync_limit_is_rounded_up_to_bucket(above: float, bound: str) -> None:
    (arg,) = format_limit_args((TripLimit(Trip.ETCD_FSYNC, above, 10.0),), URL)
    assert arg.startswith(f"etcd_fsync={bound}:10:")


@pytest.mark.parametrize(
    ("reason", "expected"),
    [
        ("psi_io_full:97", "all tasks waited for I/O for 97 % of the time"),
        ("psi_io_full:unread", "became unreadable"),
        ("flush:812:vda", "mean flush time was 812 ms on vda"),
        ("etcd_fsync:2", "2 etcd fsyncs took longer"),
        ("etcd_silent", "stopped serving metrics"),
        ("beat", "heartbeat timed out"),
    ],
)
def test_known_reason_is_explained(reason: str, expected: str) -> None:
    assert parse_guard_line(f"! tripped {reason}") == Tripped(reason)
    assert describe_trip_reason(reason).startswith(f"{reason} (")
    assert expected in describe_trip_reason(reason)


@pytest.mark.parametrize("reason", ["", "flush", "flush:1", "psi_io_full:1:2", "{}:{}", "odd"])
def test_unknown_reason_is_returned_unchanged(reason: str) -> None:
    assert describe_trip_reason(reason) == reason
