"""Keep a saved plan within the steps and deadlines that were reviewed, where this version would plan others.

Only three things may differ without being drift: the number of spare steps in a search, the time to add pods, and a
fill in place of the search for the pod start rate.
"""

from collections.abc import Sequence
from dataclasses import replace

from stressor.model import Phase, Step, Suite
from stressor.plan.drift import PlanInputs
from stressor.plan.levels import resolve_levels
from stressor.plan.search_ranges import is_capacity_search
from stressor.workloads.base.paced_pods import SELF_PACED_PARAM, is_self_paced
from stressor.workloads.registry import get_workload


def add_saved_limits(saved: PlanInputs) -> Suite:
    """Return the plan's suite, with limits on each phase that would now exceed its saved steps.

    The suite carries them because preflight and the run each plan it again.
    """
    return replace(saved.suite, phases=tuple(_add_phase_limits(phase, saved) for phase in saved.suite.phases))


def _add_phase_limits(phase: Phase, saved: PlanInputs) -> Phase:
    steps = _list_phase_steps(saved.steps, phase)
    if not steps:
        return phase
    resolved = resolve_levels(phase, saved.usable)
    if is_capacity_search(phase) and resolved.ramp is not None and resolved.ramp.max_steps > len(steps):
        phase = replace(phase, max_steps=len(steps))
    # With less time, a slow node gets fewer pods, and the result counts them. Other load needs its whole warm-up.
    is_paced = get_workload(phase.kind).pacing is not None
    if is_paced and phase.warm_up_s <= steps[0].warm_up_s < resolved.warm_up_s:
        phase = replace(phase, max_warm_up_s=steps[0].warm_up_s)
    return phase


def apply_saved_limits(phase: Phase) -> Phase:
    """Cut a phase whose levels are resolved down to its limits. The deadline shrinks with the warm-up (I2)."""
    if phase.max_warm_up_s is not None and phase.warm_up_s > phase.max_warm_up_s:
        excess_s = phase.warm_up_s - phase.max_warm_up_s
        phase = replace(phase, warm_up_s=phase.max_warm_up_s, deadline_s=phase.deadline_s - excess_s)
    if phase.max_steps is not None and phase.ramp is not None and phase.ramp.max_steps > phase.max_steps:
        phase = replace(phase, ramp=replace(phase.ramp, max_steps=phase.max_steps))
    return phase


def drop_unused_spare_steps(saved: PlanInputs, current: Sequence[Step]) -> tuple[Step, ...]:
    """Return the saved steps without those that a search no longer needs, to compare them with `current`."""
    unused: set[int] = set()
    for phase in filter(is_capacity_search, saved.suite.phases):
        steps = _list_phase_steps(saved.steps, phase)
        needed = len(_list_phase_steps(current, phase))
        # The last step stays: it has the time for the idle check, and the next phase's baseline.
        unused.update(step.index for step in steps[needed - 1 : -1] if step.is_spare)
    if not unused:
        return saved.steps
    kept = [step for step in saved.steps if step.index not in unused]
    return tuple(replace(step, index=index) for index, step in enumerate(kept))


def accept_self_paced_fills(saved: Sequence[Step], current: Sequence[Step]) -> tuple[Step, ...]:
    """Return the saved steps with the fill's parameters, where that is no faster than the ceiling that was reviewed."""
    steps = list(saved)
    for index, (old, new) in enumerate(zip(saved, current, strict=False)):
        scale = get_workload(new.kind).scale
        if scale is None or old.kind != new.kind or is_self_paced(old.params) or not is_self_paced(new.params):
            continue
        if scale.measure_params(new.params) <= scale.measure_params(old.params):
            params = {**old.params, SELF_PACED_PARAM: True, scale.param: new.params[scale.param]}
            steps[index] = replace(old, params=params)
    return tuple(steps)


def _list_phase_steps(steps: Sequence[Step], phase: Phase) -> list[Step]:
    return [step for step in steps if step.phase == phase.name]
