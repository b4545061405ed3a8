"""Simulated steps with several pods per node, where the last pod starts late."""

import random
from collections import Counter
from dataclasses import replace
from functools import partial

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.stopping import START_BY_S
from stressor.errors import ExitCode
from stressor.testing.sim import SimCluster
from stressor.testing.simhost import Fault
from stressor.testing.story import a_plan, one_step

SEEDS = range(5)
STEP = one_step(deadline_s=90.0, hold_s=8.0)


class BurstCluster(SimCluster):
    """Each node gets a second pod up to 55 s after the first. Its load ends when both have ended."""

    def _start(self, effect: fx.StartLoad) -> None:
        self.ended: Counter[str] = Counter()
        super()._start(effect)
        last_s = effect.issued_at_s + START_BY_S
        for node in effect.step.nodes:
            late = partial(self._appear, node, effect, last_s)
            self._later(self.rng.uniform(7.0, 55.0), late)

    def _tell(self, event: ev.Event) -> None:
        super()._tell(replace(event, pods=2) if isinstance(event, ev.LoadCreated) else event)

    def _ended(self, name: str, effect: fx.StartLoad) -> None:
        self.ended[name] += 1
        if self.ended[name] == 2:
            super()._ended(name, effect)


def build_burst(seed: int, *faults: Fault) -> SimCluster:
    rng = random.Random(seed)
    fault_times = {fault: round(rng.uniform(5.0, 40.0), 2) for fault in faults}
    return BurstCluster(seed, rng, a_plan(STEP), fault_times)


def test_burst_passes_after_its_last_pod_ends() -> None:
    for seed in SEEDS:
        assert build_burst(seed).run() == ExitCode.PASS


def test_i5_host_is_never_clean_while_a_pod_may_still_start() -> None:
    """Holds whether or not the API can suspend the late pods."""
    for seed in SEEDS:
        stopped = build_burst(seed, Fault.OPERATOR_STOPS, Fault.API_REFUSES)
        assert stopped.run() in (ExitCode.INTERRUPTED, ExitCode.NOT_PROVEN_DEAD, ExitCode.PASS)
