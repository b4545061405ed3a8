from dataclasses import dataclass, field

from stressor.controller.leader_transfer import LEADER_SETTLE_S
from stressor.model import Plan, Step


@dataclass(slots=True)
class StepTimings:
    """How long steps really took. `took_s` sums each phase's finished steps, from one start to the next."""

    took_s: dict[str, float] = field(default_factory=dict)
    _last: tuple[Step, float] | None = None
    _finished_steps: int = 0
    _total_overhead_s: float = 0.0

    def record_start(self, step: Step, at_s: float) -> None:
        """Start timing `step`, which ends the previous one."""
        if self._last is not None:
            last, since_s = self._last
            planned_s = last.warm_up_s + last.hold_s + last.cool_down_s
            planned_s += LEADER_SETTLE_S if step.leader else 0.0
            self.took_s[last.phase] = self.took_s.get(last.phase, 0.0) + at_s - since_s
            self._total_overhead_s += max(0.0, at_s - since_s - planned_s)
            self._finished_steps += 1
        self._last = (step, at_s)

    @property
    def mean_overhead_s(self) -> float:
        """The mean time per step beyond its plan, for pod startup and proofs. About 10 s in the lab."""
        return self._total_overhead_s / self._finished_steps if self._finished_steps else 0.0


def format_step_params(plan: Plan, step: Step, *, only_varying: bool = False) -> str:
    """Format the step's parameters, starting with those that vary within its phase."""
    others = [other.params for other in plan.steps if other.phase == step.phase]
    varying = [name for name, value in step.params.items() if any(o.get(name) != value for o in others)]
    names = varying if only_varying else dict.fromkeys((*varying, *step.params))
    return " ".join(f"{name}={step.params[name]}" for name in names)
