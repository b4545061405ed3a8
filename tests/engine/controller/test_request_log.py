"""Counting the probe's requests during one trial."""

import math

import pytest

from stressor.base.common.request_results import RequestType
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller.capacity.request_log import RequestLog

FAST, SLOW, HALF_SLOW = (0.01,) * 6, (0.6,) * 4 + (0.01,) * 2, (0.6,) * 3 + (0.01,) * 3


def make_window(second, latencies_s=FAST, server="a", verb=ProbeVerb.WRITE, **counts):
    return ProbeWindow(server, verb, second, second + 1.0, count_by_bucket(latencies_s), **counts)


def record_windows(*windows, to_s=math.inf, **fields):
    return RequestLog(from_s=10.0, **fields).add_windows(windows, to_s)


def test_only_windows_that_start_in_the_trial_count():
    windows = [make_window(second, errors=1) for second in (9, 10, 11, 12)]
    assert record_windows(*windows, to_s=12.0).total_misses == 2
    assert RequestLog().add_windows(windows, math.inf).servers == {}


def test_each_server_has_its_own_misses_and_first_error_but_a_stall_spans_all():
    log = record_windows(
        make_window(10, errors=1, first_error="500"),
        make_window(10, server="b", timeouts=1),
        make_window(11, timeouts=1, first_error="timeout"),
    )
    assert (log.total_misses, log.servers["a"].first_error, log.has_stall) == (3, "500", True)


def test_reads_of_all_verbs_count_together_and_only_where_they_are_judged():
    windows = (make_window(10, verb=ProbeVerb.GET, errors=2), make_window(10, verb=ProbeVerb.LIST, errors=1))
    assert record_windows(*windows).total_misses == 0
    reads = record_windows(*windows, judged=RequestType.READS)
    assert (reads.total_misses, reads.has_stall) == (3, True)


def test_success_above_a_stricter_objective_is_a_miss():
    assert record_windows(make_window(10, SLOW), objective=Objective(0.5, 0.99)).total_misses == 4


@pytest.mark.parametrize(
    ("seconds", "server"),
    [
        ((SLOW, SLOW, SLOW), ""),
        ((SLOW, SLOW, SLOW, SLOW, FAST), "a"),
        ((SLOW, SLOW, FAST, SLOW, SLOW), ""),
        ((HALF_SLOW,) * 4, ""),
        ((SLOW, SLOW, (), SLOW, SLOW), "a"),
    ],
)
def test_margin_needs_four_slow_seconds_without_a_fast_one_between(seconds, server):
    log = record_windows(*(make_window(10 + number, latencies_s) for number, latencies_s in enumerate(seconds)))
    assert (log.find_slow_server(), log.total_misses) == (server, 0)


def test_i4_skipped_requests_and_silence_are_unknown():
    log = record_windows(*(make_window(second, FAST[:5], skipped=1) for second in range(10, 15)))
    requests = log.count_server_requests("a", (10.0, 20.0))
    assert (requests.sent, requests.missed, requests.unknown) == (25, 0, 5 + 30)
    assert log.count_server_requests("b", (10.0, 20.0)).sent == 0
