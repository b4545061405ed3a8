"""Each first hop is probed once, and all callers share the result."""

import threading

import pytest

from stressor.access.ssh.base import UnreachableReason
from stressor.base.model.hosts import Route
from stressor.load.preflight.host_collector import SshProbeCache

JUMP = Route("192.0.2.1", 2222)
SILENT = UnreachableReason.SILENT


def test_concurrent_callers_share_one_probe() -> None:
    probes, barrier = list[Route](), threading.Barrier(9)
    results: list[UnreachableReason | None] = []

    def probe(route: Route, _deadline_s: float) -> UnreachableReason:
        probes.append(route)
        barrier.wait(30)
        return UnreachableReason.REFUSED

    cache = SshProbeCache(probe)

    def call_probe(index: int) -> None:
        if index:
            barrier.wait(30)
        results.append(cache.probe(Route(f"10.0.0.{index}", jumps=(JUMP,)), 30.0))

    threads = [threading.Thread(target=call_probe, args=(index,), daemon=True) for index in range(9)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(30)
    assert results == [UnreachableReason.REFUSED] * 9
    assert len(probes) == 1
    assert cache.probe(JUMP, 1.0) is UnreachableReason.REFUSED
    assert len(probes) == 1


def test_each_address_and_port_is_probed() -> None:
    probes = list[Route]()

    def probe(route: Route, _deadline_s: float) -> None:
        probes.append(route)

    cache = SshProbeCache(probe)
    routes = (JUMP, Route("192.0.2.1", 22), Route("192.0.2.2", 2222))
    assert [cache.probe(route_to_probe, 1.0) for route_to_probe in routes] == [None] * 3
    assert tuple(probes) == routes


def test_waiting_for_a_shared_probe_respects_the_deadline() -> None:
    entered, over = threading.Event(), threading.Event()

    def probe(_route: Route, _deadline_s: float) -> UnreachableReason:
        entered.set()
        over.wait(30)
        return UnreachableReason.REFUSED

    cache = SshProbeCache(probe)
    first = threading.Thread(target=cache.probe, args=(JUMP, 30.0), daemon=True)
    first.start()
    assert entered.wait(30)
    assert cache.probe(JUMP, 0.01) is SILENT
    over.set()
    first.join(30)
    assert cache.probe(JUMP, 1.0) is UnreachableReason.REFUSED


def test_probe_exception_reaches_all_callers() -> None:
    def probe(_route: Route, _deadline_s: float) -> None:
        raise ValueError("probe failed")

    cache = SshProbeCache(probe)
    for _ in range(2):
        with pytest.raises(ValueError, match="probe failed"):
            cache.probe(JUMP, 1.0)
