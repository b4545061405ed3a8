"""A simulated memory ramp in which a node runs out of memory, so that a step is ended early."""

import math
from dataclasses import dataclass, field
from functools import partial

from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.cluster import SimCluster

VICTIM = "cp ran out of memory, and the kernel killed java[7]"


@dataclass(slots=True)
class MemoryRampCluster(SimCluster):
    """From `out_of_memory_s` on, every check reports VICTIM. From `unreadable_s` on, final checks never arrive."""

    out_of_memory_s: float = math.inf
    unreadable_s: float = math.inf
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

    def _check_start(self, effect: fx.StartLoad) -> None:
        ramp = self.plan.ramps.get(effect.step.phase)
        is_ramp = ramp is not None and ramp.fills_memory
        if is_ramp and not self._may_continue_ramp:
            self._raise_violation("a memory ramp went on without a clean check of its last step (I4)")
        self._step = effect.step.index if is_ramp else None
        self._may_continue_ramp = not is_ramp
