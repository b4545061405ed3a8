from collections.abc import Iterable
from dataclasses import dataclass

from stressor.core.leadership import LEADER_SETTLE_S
from stressor.core.state import STOPPED_STAGES, RunState, Stage
from stressor.model import Step


@dataclass(frozen=True, slots=True)
class RemainingTime:
    """Planned seconds until the end of the current phase and of the run. Excludes leader transfers, load startup and
    proving."""

    phase_s: float
    run_s: float


def estimate_remaining_time(state: RunState, at_s: float) -> RemainingTime | None:
    """Return None while arming and after a stop."""
    if state.stage is Stage.ARMING or state.stage in STOPPED_STAGES:
        return None
    current_s = _estimate_step_remaining_s(state, at_s)
    later_steps = state.plan.steps[max(state.step_index + 1, len(state.verdicts)) :]
    same_phase = (step for step in later_steps if step.phase == state.step.phase)
    return RemainingTime(current_s + _sum_planned_s(same_phase), current_s + _sum_planned_s(later_steps))


def _estimate_step_remaining_s(state: RunState, at_s: float) -> float:
    """Include the rest of the baseline if the step has not started."""
    step, elapsed_s = state.step, at_s - state.stage_since_s
    load_s = step.warm_up_s + step.hold_s
    match state.stage:
        case Stage.BASELINE:
            return max(0.0, state.plan.baseline_s - elapsed_s) + _sum_planned_s((step,))
        case Stage.MOVING:  # A restore comes after the step.
            return 0.0 if state.leader_state.is_restoring else _sum_planned_s((step,))
        case Stage.LOADING:
            return max(0.0, load_s - elapsed_s) + step.cool_down_s
        case Stage.PROVING:
            return step.cool_down_s
        case Stage.COOLING:
            return max(0.0, step.cool_down_s - elapsed_s)
        case _:
            return load_s + step.cool_down_s


def _sum_planned_s(steps: Iterable[Step]) -> float:
    return sum(
        step.warm_up_s + step.hold_s + step.cool_down_s + (LEADER_SETTLE_S if step.leader else 0.0) for step in steps
    )
