"""A simulated memory ramp in which a node runs out of memory, so that a step is ended early."""

import math
import random
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.lab.simulation.cluster import SimCluster, SimFault
from stressor.lab.simulation.ramps import make_cpu_phase, make_cpu_ramp, make_search_plan

VICTIM = "cp ran out of memory, and the kernel killed java[7]"
END_LIMIT_S = 4.0
"""How long the load of an ended step may live on a healthy host. Overload then has little time to fire a gate."""


@dataclass(slots=True)
class MemoryRampCluster(SimCluster):
    """From `out_of_memory_s` on, every check reports VICTIM. From `unreadable_s` on, final checks never arrive.

    `ended_steps` has the time at which each step was ended early.
    """

    out_of_memory_s: float = math.inf
    unreadable_s: float = math.inf
    ended_steps: dict[int, float] = field(default_factory=dict, init=False)
    _step: int | None = field(default=None, init=False)
    _may_continue_ramp: bool = field(default=True, init=False)

    def _take_samples(self) -> None:
        if self._step is not None and self.at_s >= self.out_of_memory_s:
            self._dispatch_event(ev.MemoryChecked(self.at_s, self._step, (VICTIM,)))
        SimCluster._take_samples(self)

    def _apply_other_effect(self, effect: fx.Effect) -> None:
        match effect:
            case fx.StartLoad():
                self._check_start(effect)
            case fx.EndStep():
                self.ended_steps.setdefault(effect.step, self.at_s)
                for name in effect.hosts:
                    self._schedule(0.02, partial(self._end_load, name, self.at_s))
            case fx.ProveClean() if self._step is not None and self.at_s < self.unreadable_s:
                self._schedule(self.rng.uniform(0.2, 6.0), partial(self._send_final_check, self._step))
            case _:
                pass
        SimCluster._apply_other_effect(self, effect)

    def _send_final_check(self, step: int) -> None:
        faults = (VICTIM,) if self.at_s >= self.out_of_memory_s else ()
        if step == self._step and not faults:
            self._may_continue_ramp = True
        self._dispatch_event(ev.MemoryChecked(self.at_s, step, faults, is_final=True))

    def _end_load(self, name: str, sent_s: float) -> None:
        """Imitate the guard's `end`: a kill that leaves no tombstone."""
        host = self._hosts[name]
        if not host.is_reachable(self.at_s):
            return
        if host.tombstone:
            self._dispatch_event(ev.GuardTripped(self.at_s, name, "tombstone"))
            return
        proof = host.make_proof(self.at_s, kill=True, cold=False)
        host.tombstone = False

        def deliver_proof() -> None:
            self._dispatch_event(ev.HostProven(self.at_s, replace(proof, took_s=self.at_s - sent_s)))

        self._schedule(0.6 + host.proof_delay_s, deliver_proof)

    def _check_start(self, effect: fx.StartLoad) -> None:
        is_ramp = effect.step.phase in self.plan.ramps
        if is_ramp and not self._may_continue_ramp:
            self._raise_violation("a memory ramp went on without a clean check of its last step (I4)")
        if self.ended_steps and any(host.has_load(self.at_s) for host in self._hosts.values()):
            self._raise_violation("a step started while the load of an ended step was alive (I5)")
        self._step = effect.step.index if is_ramp else None
        self._may_continue_ramp = False

    def _check_invariants(self) -> None:
        SimCluster._check_invariants(self)
        if self.faults:
            return
        for name, (step, _) in self._last_loads.items():
            host = self._hosts[name]
            gone_by_s = max(self.ended_steps.get(step.index, math.inf), host.started_s) + END_LIMIT_S
            if self.at_s > gone_by_s and host.has_load(self.at_s):
                self._raise_violation(f"the load of ended step {step.index} lived for over {END_LIMIT_S:g} s")


def create_seeded_memory_ramp(seed: int) -> MemoryRampCluster:
    """Create a ramp and a later phase, with the time of the OOM kill and up to two faults drawn from the seed."""
    rng = random.Random(seed)
    # The controller knows a memory ramp by this field alone, and the simulated latencies follow CPU levels.
    ramp = replace(make_cpu_ramp(levels=4, stride=1, max_steps=4), fills_memory=True)
    plan = make_search_plan(make_cpu_phase(ramp=ramp, hold_s=15.0, deadline_s=30.0), make_cpu_phase("next"))
    faults = {fault: round(rng.uniform(0.0, 60.0), 2) for fault in rng.sample(tuple(SimFault), rng.randint(0, 2))}
    unreadable_s = rng.choice((math.inf, math.inf, math.inf, rng.uniform(0.0, 50.0)))
    return MemoryRampCluster(seed, rng, plan, faults, out_of_memory_s=rng.uniform(0.0, 50.0), unreadable_s=unreadable_s)
