"""How long a run usually takes. This is the one estimate behind `--help`, `plan`, the live screen and `status`.

It bounds no load: the plan's deadlines do. Its terms are those of a small, healthy cluster, such as the lab.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby

from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.capacity.duration import USUAL_STEP_OVERHEAD_S, estimate_search_in_plan_s
from stressor.engine.controller.capacity.trial import find_capacity_ramp
from stressor.engine.controller.parts import find_fill_part
from stressor.engine.controller.pod_schedule import PodSchedule
from stressor.engine.controller.probe_grants import add_probe_baselines
from stressor.engine.controller.state import STOPPED_STAGES, RunState, Stage
from stressor.measure.registry import TRAITS_BY_KIND, get_workload
from stressor.measure.report.replay.searches import SearchTracker
from stressor.measure.workloads.base.pod_fill import MAX_PODS_IN_PROGRESS

PREPARATION_S = 15.0
"""Before the baseline: preflight logs in to each host and reads the API, and then the guards are armed."""
ENDING_S = 20.0
"""After the last cool-down: Kubernetes takes 10 to 15 s to delete a namespace, and then the journal is evaluated."""
POD_CHANGE_S = 2.5
"""A pod's start or end takes 2 to 3 s to show in a list. Paced pods wait for that, a few at a time."""
BURST_POD_S = 1.0
"""For each further pod of a burst on a node. A kubelet starts about two pods a second, and ends as many."""


@dataclass(frozen=True, slots=True)
class RemainingTime:
    """The seconds until the end of the current phase, and until the verdict of the run or of its last follow-up."""

    phase_s: float
    run_s: float


@dataclass(frozen=True, slots=True)
class _LoadTime:
    """The seconds of a step until its own load runs, and from then until that load is proven dead.

    `fill_s` is for the idle pods of a soak, which come first.
    """

    fill_s: float
    start_s: float
    running_s: float

    @property
    def total_s(self) -> float:
        return self.fill_s + self.start_s + self.running_s


def estimate_run_s(plan: Plan) -> float:
    """Return the time from the start of `stressor run` to its verdict, with the follow-up runs."""
    return PREPARATION_S + plan.baseline_s + sum(estimate_phases_s(plan).values()) + ENDING_S + plan.follow_up_s


def estimate_phases_s(plan: Plan) -> dict[str, float]:
    """Return the time of each phase, with its last cool-down."""
    plan = add_probe_baselines(plan)
    times_s = {}
    for phase, steps in _group_by_phase(plan.steps):
        if find_capacity_ramp(plan, phase) is None:
            times_s[phase] = _estimate_steps_s(steps)
        else:
            times_s[phase] = estimate_search_in_plan_s(plan, TRAITS_BY_KIND, phase) + steps[-1].cool_down_s
    return times_s


def estimate_remaining(state: RunState, searches: SearchTracker, now_s: float) -> RemainingTime | None:
    """Return None while arming and after a stop. A step that overruns takes no time from the later ones."""
    if state.stage is Stage.ARMING or state.stage in STOPPED_STAGES:
        return None
    times_s = {}
    for phase, steps in _group_by_phase(state.plan.steps[state.next_step_index :]):
        if phase not in searches.searches:
            times_s[phase] = _estimate_steps_s(steps)
    times_s |= _estimate_searches_s(searches, now_s)
    if searches.current is not None:
        current_phase = searches.current.step.phase
    else:
        current_phase = state.step.phase
        is_search = current_phase in searches.searches
        step_s = _estimate_idle_s(state, now_s) if is_search else _estimate_current_step_s(state, now_s)
        times_s[current_phase] = times_s.get(current_phase, 0.0) + step_s
    return RemainingTime(times_s[current_phase], sum(times_s.values()) + ENDING_S + state.plan.follow_up_s)


def estimate_wait_s(state: RunState, index: int, now_s: float) -> float:
    """Return the time until step `index` starts. It must not have started yet."""
    if state.stage is Stage.BASELINE and state.step_index == index:
        return _estimate_idle_s(state, now_s)
    between = state.plan.steps[state.next_step_index : index]
    return _estimate_current_step_s(state, now_s) + sum(_estimate_step_s(step) for step in between)


def _group_by_phase(steps: Iterable[Step]) -> list[tuple[str, list[Step]]]:
    return [(phase, list(group)) for phase, group in groupby(steps, key=lambda step: step.phase)]


def _estimate_searches_s(searches: SearchTracker, now_s: float) -> dict[str, float]:
    """Return the time that each search still needs. Its planned steps are only its worst case."""
    if searches.plan is None or not searches.searches:
        return {}
    current, times_s = searches.current, {}
    whole_s = estimate_phases_s(searches.plan)
    for phase, search in searches.searches.items():
        if search.purpose is None and not search.is_over:
            times_s[phase] = whole_s[phase]
        elif current is None or search is not current.sharer:
            times_s[phase] = search.estimate_remaining_s(now_s)
    return times_s


def _estimate_steps_s(steps: Sequence[Step]) -> float:
    """Return the time of a phase's steps if none is repeated. The last step that runs takes over the last cool-down."""
    used = [step for step in steps if not step.is_spare]
    if not used:
        return 0.0
    return sum(_estimate_step_s(step) for step in used) - used[-1].cool_down_s + steps[-1].cool_down_s


def _estimate_step_s(step: Step) -> float:
    return _estimate_load(step).total_s + step.cool_down_s


def _estimate_idle_s(state: RunState, now_s: float) -> float:
    """Return what remains of the baseline or of the cool-down; 0 in any other stage."""
    lengths_s = {Stage.BASELINE: state.plan.baseline_s, Stage.COOLING: state.step.cool_down_s}
    return max(0.0, lengths_s.get(state.stage, 0.0) - max(0.0, now_s - state.stage_since_s))


def _estimate_current_step_s(state: RunState, now_s: float) -> float:
    step, elapsed_s = state.step, now_s - state.stage_since_s
    load = _estimate_load(step)
    match state.stage:
        case Stage.BASELINE:
            return _estimate_idle_s(state, now_s) + load.total_s + step.cool_down_s
        case Stage.STARTING | Stage.FILLING if state.is_fill_pending:
            return max(0.0, load.fill_s - elapsed_s) + load.start_s + load.running_s + step.cool_down_s
        case Stage.LOADING:
            return max(0.0, load.running_s - elapsed_s) + step.cool_down_s
        case Stage.ENDING | Stage.PROVING:
            return step.cool_down_s
        case Stage.COOLING:
            return _estimate_idle_s(state, now_s)
        case _:
            return max(0.0, load.start_s - elapsed_s) + load.running_s + step.cool_down_s


def _estimate_load(step: Step) -> _LoadTime:
    try:
        return _estimate_known_load(step)
    except KeyError, ValueError, ZeroDivisionError:
        # `status` must also open a journal whose kind or parameters this version cannot read.
        return _LoadTime(0.0, USUAL_STEP_OVERHEAD_S, step.warm_up_s + step.hold_s)


def _estimate_known_load(step: Step) -> _LoadTime:
    schedule = _build_schedule(step)
    if schedule is not None and schedule.is_fill:
        # The warm-up of a fill is only its limit. It ends when the pods are Ready.
        running_s = _estimate_fill_s(schedule) + step.hold_s + _estimate_drain_s(schedule)
        return _LoadTime(0.0, USUAL_STEP_OVERHEAD_S, running_s)
    running_s = step.warm_up_s + step.hold_s
    if schedule is None:
        pods = get_workload(step.kind).get_requirements(step.params).pods
        running_s += (pods - 1) * BURST_POD_S
    if TRAITS_BY_KIND[step.kind].is_client_server:
        # The client starts only after its server.
        return _LoadTime(0.0, 2 * USUAL_STEP_OVERHEAD_S, running_s)
    fill_part = find_fill_part(step)
    idle_pods = None if fill_part is None else _build_schedule(fill_part)
    if idle_pods is None:
        return _LoadTime(0.0, USUAL_STEP_OVERHEAD_S, running_s)
    # The idle pods are a load of their own, which also has to start and to be proven dead.
    fill_s = USUAL_STEP_OVERHEAD_S + _estimate_fill_s(idle_pods)
    return _LoadTime(fill_s, USUAL_STEP_OVERHEAD_S, running_s + _estimate_drain_s(idle_pods))


def _build_schedule(step: Step) -> PodSchedule | None:
    schedule_pods = TRAITS_BY_KIND[step.kind].schedule_pods
    return None if schedule_pods is None else schedule_pods(step)


def _estimate_fill_s(schedule: PodSchedule) -> float:
    return schedule.window_s or _estimate_paced_s(schedule, schedule.jobs_per_s)


def _estimate_drain_s(schedule: PodSchedule) -> float:
    return _estimate_paced_s(schedule, schedule.drain_jobs_per_s or schedule.jobs_per_s)


def _estimate_paced_s(schedule: PodSchedule, limit_per_s: float) -> float:
    """The pace is the schedule's limit, or that of the nodes if it is lower. The last pod then needs its own time."""
    nodes_per_s = len(schedule.nodes) * MAX_PODS_IN_PROGRESS / POD_CHANGE_S
    return schedule.jobs / min(limit_per_s, nodes_per_s) + POD_CHANGE_S
