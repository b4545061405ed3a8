"""The simulated latency probe, which sends whenever its last grant allows it, and the invariants of its requests."""

import math
from collections.abc import Iterator
from dataclasses import dataclass

from stressor.base.model.plans import Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev

HUNG_LIMIT_S = 1.0
SLACK_S = 0.01


@dataclass(slots=True)
class SimProbe:
    """`decided_s` is when the controller last handled an event. `has_run_stopped`: it killed the load, or ended."""

    until_s: float = -math.inf
    may_write: bool = False
    rate_per_s: float | None = None
    decided_s: float = 0.0
    load_phase: str | None = None
    has_run_stopped: bool = False

    def observe_event(self, event: ev.Event) -> None:
        self.decided_s = max(self.decided_s, event.at_s)
        if isinstance(event, ev.LoadFinished):
            self.load_phase = None

    def apply_effect(self, effect: fx.Effect) -> None:
        match effect:
            case fx.GrantProbe():
                self.until_s, self.may_write = effect.until_s, effect.may_write
                self.rate_per_s = effect.rate_per_s
            case fx.StopProbe():
                self.until_s = -math.inf
            case fx.StartLoad():
                self.load_phase = effect.step.phase
            case fx.StopLoad() | fx.CleanUp() | fx.Finish():
                self.has_run_stopped = True
            case _:
                pass

    def get_rate_per_s(self, plan: Plan) -> float:
        return plan.probe_rate_per_s if self.rate_per_s is None else self.rate_per_s

    def is_sending(self, at_s: float) -> bool:
        return at_s < self.until_s

    def check_requests(self, plan: Plan, at_s: float, *, is_armed: bool) -> Iterator[str]:
        """Yield the invariants that a request at `at_s`, or later under the same grant, violates."""
        if not self.is_sending(at_s):
            return
        if not is_armed:
            yield "a probe request before every guard is armed (I1)"
        if self.until_s > self.decided_s + HUNG_LIMIT_S + SLACK_S:
            yield "a probe request more than 1 s after the controller's last decision (I2)"
        if self.has_run_stopped:
            yield "a probe request after the stop (I3)"
        if not plan.probe_rate_per_s or self.rate_per_s not in (None, plan.search_probe_rate_per_s):
            yield "a probe request that the plan does not declare (I10)"
        if self.may_write and self.load_phase not in (None, *plan.probe_write_phases):
            yield f"a probe write during {self.load_phase} (I10)"
