"""Simulated steps with several pods per node, where the last pod starts late."""

import random
from collections import Counter
from dataclasses import replace
from functools import partial

from stressor.base.errors import ExitCode
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.stop import START_BY_S
from stressor.lab.simulation.cluster import SimCluster, SimFault
from stressor.lab.simulation.scenarios import make_plan, make_step

SEEDS = range(5)
STEP = make_step(deadline_s=90.0, hold_s=8.0)


class BurstCluster(SimCluster):
    """Each node gets a second pod up to 55 s after the first. Its load ends when both have ended."""

    def _start_load(self, effect: fx.StartLoad) -> None:
        self.ended: Counter[str] = Counter()
        super()._start_load(effect)
        last_s = effect.issued_at_s + START_BY_S
        for node in effect.step.nodes:
            late = partial(self._start_pod_load, node, effect, last_s)
            self._schedule(self.rng.uniform(7.0, 55.0), late)

    def _dispatch_event(self, event: ev.Event) -> None:
        super()._dispatch_event(replace(event, pods=2) if isinstance(event, ev.LoadCreated) else event)

    def _end_pod_load(self, name: str, effect: fx.StartLoad) -> None:
        self.ended[name] += 1
        if self.ended[name] == 2:
            super()._end_pod_load(name, effect)


def build_burst(seed: int, *faults: SimFault) -> SimCluster:
    rng = random.Random(seed)
    fault_times = {fault: round(rng.uniform(5.0, 40.0), 2) for fault in faults}
    return BurstCluster(seed, rng, make_plan(STEP), fault_times)


def test_burst_passes_after_its_last_pod_ends() -> None:
    for seed in SEEDS:
        assert build_burst(seed).run() == ExitCode.PASS


def test_i5_host_is_never_clean_while_a_pod_may_still_start() -> None:
    """Holds whether or not the API can suspend the late pods."""
    for seed in SEEDS:
        stopped = build_burst(seed, SimFault.OPERATOR_STOPS, SimFault.API_REFUSES)
        assert stopped.run() in (ExitCode.INTERRUPTED, ExitCode.NOT_PROVEN_DEAD, ExitCode.PASS)
