"""Every kind of phase: the loads, and the soak that is made of them."""

from collections.abc import Iterable, Mapping

from stressor.access.kube.job import LoadRequirements
from stressor.base.common.need import holds_need
from stressor.base.common.results import PhaseResult
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Phase, Plan, Step
from stressor.engine.controller.pod_schedule import PodSchedule
from stressor.engine.controller.traits import TraitsByKind
from stressor.measure.soak import workload as soak
from stressor.measure.workloads.base.analysis import PhaseEvidence, evaluate_load_only_phase
from stressor.measure.workloads.base.api_latency import add_api_recovery
from stressor.measure.workloads.base.capacity import add_ramp_stop
from stressor.measure.workloads.base.faults import add_faults
from stressor.measure.workloads.base.need_params import apply_no_requests
from stressor.measure.workloads.base.paced_pods import resize_idle_pod
from stressor.measure.workloads.base.process_costs import CostPlan
from stressor.measure.workloads.base.requests import add_requests, summarize_requests
from stressor.measure.workloads.base.search_result import evaluate_search
from stressor.measure.workloads.base.workload import Workload
from stressor.measure.workloads.catalog import LOADS

WORKLOADS = (*LOADS, soak.WORKLOAD, soak.DISK_WORKLOAD)
WORKLOADS_BY_KIND: Mapping[str, Workload] = {workload.kind: workload for workload in WORKLOADS}
"""For a kind from a journal or a history, which this version may not have."""
TRAITS_BY_KIND: TraitsByKind = {workload.kind: workload.traits for workload in WORKLOADS}
"""For the controller, which cannot import this module."""
SOAK_KINDS = frozenset(workload.kind for workload in WORKLOADS if workload.is_soak)
POD_STARTUP_KINDS = frozenset(workload.kind for workload in WORKLOADS if workload.analysis.measures_pod_startup)
POD_WATCH_KINDS = frozenset(
    workload.kind for workload in WORKLOADS if workload.pacing and workload.pacing.choose_rules({}).needs_watch
)
"""These have no result without the permission to watch pods."""


def get_workload(kind: str) -> Workload:
    """Return the workload for a phase's `kind`. Raise KeyError if there is none."""
    return WORKLOADS_BY_KIND[kind]


def has_judged_objective(phase: Phase) -> bool:
    """Return whether a phase that is neither a soak nor a capacity search must meet its `objective`."""
    judges = get_workload(phase.kind).analysis.judges_written_objective
    return phase.objective is not None and any(judges({**phase.params, **step}) for step in phase.steps)


def plan_step_costs(step: Step) -> CostPlan | None:
    workload = WORKLOADS_BY_KIND.get(step.kind)
    return None if workload is None else workload.analysis.plan_costs(step.params)


def list_unmet_requirements(plan: Plan, inventory: Inventory) -> tuple[str, ...]:
    """Return the reasons why planned steps cannot run, from every workload and without contacting the cluster."""
    return tuple(
        dict.fromkeys(error for workload in WORKLOADS for error in workload.planning.validate_plan(plan, inventory))
    )


def count_step_pods(steps: Iterable[Step]) -> int:
    """Return the number of pods that these steps create on all nodes."""
    pods = 0
    for step in steps:
        if schedule := schedule_paced_pods(step):
            pods += schedule.count_pods()
        elif not is_podless_step(step):
            pods += len(step.nodes) * get_workload(step.kind).get_requirements(step.params).pods
    return pods


def count_step_jobs(steps: Iterable[Step]) -> int:
    """Return the number of Jobs that these steps create."""
    jobs = 0
    for step in steps:
        if schedule := schedule_paced_pods(step):
            jobs += schedule.jobs
        elif not is_podless_step(step):
            jobs += len(step.nodes)
    return jobs


def size_pod(step: Step, requests: tuple[float, int] | None = None) -> LoadRequirements:
    """Return what a pod of the step needs. `requests` are those of one pod in the layout of a need."""
    if requests is not None:
        return resize_idle_pod(*requests)
    return apply_no_requests(get_workload(step.kind).get_requirements(step.params), step.params)


def schedule_paced_pods(step: Step) -> PodSchedule | None:
    """Return the step's schedule, or None unless its pods are created one after another."""
    schedule_pods = get_workload(step.kind).traits.schedule_pods
    return None if schedule_pods is None else schedule_pods(step)


def is_podless_step(step: Step) -> bool:
    """Return whether the step's load runs without a pod: a program on a host, or API requests."""
    return get_workload(step.kind).get_requirements(step.params).on_host


def evaluate_phase(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate a phase, including whether API latency returned to baseline afterwards. A phase of an unknown kind is
    only checked for having run its load."""
    return add_faults(phase, _evaluate_kind(phase))


def _evaluate_kind(phase: PhaseEvidence) -> PhaseResult:
    workload = WORKLOADS_BY_KIND.get(phase.kind)
    if phase.is_capacity_search and workload and workload.search:
        # The search checks the idle cluster itself, against the objective.
        return add_requests(phase, evaluate_search(phase, workload.search), summarize_requests(phase))
    result = workload.analysis.evaluate(phase) if workload else evaluate_load_only_phase(phase)
    if not any(holds_need(step.params) for step in phase.steps):
        result = add_ramp_stop(phase, result)
    if result.requests is None:
        result = add_requests(phase, result, summarize_requests(phase))
    return result if workload and workload.analysis.evaluates_api_recovery(phase) else add_api_recovery(phase, result)
