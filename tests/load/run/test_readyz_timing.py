"""/readyz requests are kept apart from the scrapes, whose parsing they would otherwise measure."""

import time
from queue import SimpleQueue
from types import SimpleNamespace

from stressor.engine.signals.sampler import Sampler
from stressor.load.run.monitors import ServerStatsRecorder, start_monitors


def test_servers_are_probed_one_after_another_in_the_second_half_of_a_period():
    delays_s = {}
    sampler = SimpleNamespace(
        clock=SimpleNamespace(now_s=lambda: 0.0),
        start=lambda name, _read, delay_s=0.0: delays_s.update({name: delay_s}),
    )
    probes = dict.fromkeys("ab", SimpleNamespace(fetch_readyz=None))
    start_monitors((), probes, 0.5, sampler, ServerStatsRecorder(time.monotonic, print), print, {})
    assert delays_s == {"api-a": 0.5, "api-b": 0.75, "api-metrics-a": 0.0, "api-metrics-b": 0.0}


def test_metrics_are_read_as_often_as_the_plan_says():
    readers = {}
    sampler = SimpleNamespace(
        clock=SimpleNamespace(now_s=lambda: 0.0), start=lambda name, read, _delay_s=0.0: readers.update({name: read})
    )
    probes = {"a": SimpleNamespace(fetch_readyz=lambda _: (200, b"ok", 0.01))}
    for period_s, seconds in ((15.0, [1, 11, 21]), (25.0, [1, 21])):
        periods_s = {"apiserver_throttled_count": period_s}
        start_monitors((), probes, 0.5, sampler, ServerStatsRecorder(time.monotonic, print), print, periods_s)
        assert [second for second in range(30) if not readers["api-a"](second)] == seconds


def test_the_first_read_waits_for_its_delay():
    reads = SimpleQueue()
    sampler, started_s = Sampler(SimpleNamespace(now_s=time.monotonic), None), time.monotonic()
    sampler.start("delayed", lambda at_s: reads.put(at_s) or (), 0.05)
    try:
        assert reads.get(timeout=10) - started_s >= 0.05
    finally:
        sampler.stop()
