from collections.abc import Iterable
from dataclasses import dataclass

from stressor.core.leadership import SETTLE_S
from stressor.core.state import STOPPED, RunState, Stage
from stressor.model import Step


@dataclass(frozen=True, slots=True)
class Left:
    """Planned seconds until the end of the current phase and of the run. Excludes leader transfers, load startup and
    proving."""

    phase_s: float
    run_s: float


def left(state: RunState, at_s: float) -> Left | None:
    """Return None while arming and after a stop."""
    if state.stage is Stage.ARMING or state.stage in STOPPED:
        return None
    now_s = _step_s(state, at_s)
    rest = state.plan.steps[max(state.step_index + 1, len(state.verdicts)) :]
    same = (step for step in rest if step.phase == state.step.phase)
    return Left(now_s + _planned_s(same), now_s + _planned_s(rest))


def _step_s(state: RunState, at_s: float) -> float:
    """Include the rest of the baseline if the step has not started."""
    step, elapsed_s = state.step, at_s - state.stage_since_s
    load_s = step.warm_up_s + step.hold_s
    match state.stage:
        case Stage.BASELINE:
            return max(0.0, state.plan.baseline_s - elapsed_s) + _planned_s((step,))
        case Stage.MOVING:  # A restore comes after the step.
            return 0.0 if state.lead.back else _planned_s((step,))
        case Stage.LOADING:
            return max(0.0, load_s - elapsed_s) + step.cool_down_s
        case Stage.PROVING:
            return step.cool_down_s
        case Stage.COOLING:
            return max(0.0, step.cool_down_s - elapsed_s)
        case _:
            return load_s + step.cool_down_s


def _planned_s(steps: Iterable[Step]) -> float:
    return sum(step.warm_up_s + step.hold_s + step.cool_down_s + (SETTLE_S if step.leader else 0.0) for step in steps)
