"""/readyz requests are kept apart from the scrapes, whose parsing they would otherwise measure."""

import time
from queue import SimpleQueue
from types import SimpleNamespace

from stressor.run.monitors import ServerStatsRecorder, start_monitors
from stressor.signals.sampler import Sampler


def test_servers_are_probed_one_after_another_in_the_second_half_of_a_period():
    delays_s = {}
    sampler = SimpleNamespace(start=lambda name, _read, delay_s=0.0: delays_s.update({name: delay_s}))
    probes = dict.fromkeys("ab", SimpleNamespace(fetch_readyz=None))
    start_monitors((), probes, 0.5, sampler, ServerStatsRecorder(time.monotonic, print), print)
    assert delays_s == {"api-a": 0.5, "api-b": 0.75, "api-metrics-a": 0.0, "api-metrics-b": 0.0}


def test_the_first_read_waits_for_its_delay():
    reads = SimpleQueue()
    sampler, started_s = Sampler(SimpleNamespace(now_s=time.monotonic), None), time.monotonic()
    sampler.start("delayed", lambda at_s: reads.put(at_s) or (), 0.05)
    try:
        assert reads.get(timeout=10) - started_s >= 0.05
    finally:
        sampler.stop()
