"""Plan the parts of a soak: the loads beside its CPU and memory. Each says how in its `PartSpec`."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from stressor.access.kube.model import NodeFacts
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.units import format_duration_literal, format_number
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Phase, Plan, Step, StepPart
from stressor.measure.soak.stages import NO_CPU, NO_MEMORY, get_highest_params
from stressor.measure.workloads.base.need_params import NO_REQUESTS
from stressor.measure.workloads.base.soak_part import API_PER_S, NO_API, HasCertificate, PartSpec
from stressor.measure.workloads.base.spec import Params, ParamValidator
from stressor.measure.workloads.catalog import LOADS

_SPECS: Mapping[str, PartSpec] = {load.kind: load.soak_part for load in LOADS if load.soak_part}
CHECKS: Mapping[str, ParamValidator] = {**spec.checks for spec in _SPECS.values()}
PLANNED_PARAMS = tuple(*spec.planned_params for spec in _SPECS.values())
WRITING_PARAMS = frozenset(*load.soak_part.checks for load in LOADS if load.soak_part and load.writes_to_etcd)
"""These ask for a load that writes to etcd."""
_PACED_KINDS = frozenset(load.kind for load in LOADS if load.pacing)
STARTUP_ALLOWANCE_S = 85.0
"""The parts start one after another, the last up to 60 s after the first, and their pods need time to end."""


def get_spec(part: StepPart) -> PartSpec:
    """A part from a journal may be of a kind that this version does not have."""
    return _SPECS.get(part.kind) or PartSpec(title=part.kind, describe=lambda _: "unknown", plan=lambda *_: None)


def plan_parts(step: Step, inventory: Inventory) -> tuple[StepPart, ...]:
    """Return the parts that the step asks for, including those that cannot run on this cluster. A fill is first."""
    parts = [part for spec in _SPECS.values() if (part := spec.plan(step, inventory))]
    if step.params.get(NO_REQUESTS):
        parts = [part if part.fill_s else replace(part, params={**part.params, NO_REQUESTS: True}) for part in parts]
    return tuple(sorted(parts, key=lambda part: not part.fill_s))


def estimate_rise_s(params: Params) -> float:
    return max(spec.estimate_rise_s(params) for spec in _SPECS.values())


def describe_part(part: StepPart) -> str:
    """Describe a part's size and place, or why it is left out."""
    spec = get_spec(part)
    return f"{spec.title}: {spec.describe(part) if part.nodes else f'left out, because {part.omission_reason}'}"


def list_node_changes(steps: Iterable[Step]) -> Iterator[PhaseChange]:
    """Yield the changes with which a part that is left out could run."""
    for step in steps:
        for part in step.parts:
            if not part.nodes and (change := get_spec(part).advise_on_omission(step)):
                yield change


def needs_addresses(phase: Phase) -> bool:
    return any(spec.needs_addresses(get_highest_params(phase)) for spec in _SPECS.values())


def choose_addresses(
    phase: Phase, inventory: Inventory, nodes: Mapping[str, NodeFacts], has_certificate: HasCertificate
) -> Phase:
    for spec in _SPECS.values():
        if spec.needs_addresses(get_highest_params(phase)):
            phase = spec.choose_addresses(phase, inventory, nodes, has_certificate)
    return phase


def fit_to_etcd_space(phase: Phase, size_bytes: int, quota_bytes: int) -> Phase | None:
    """Return the soak with a gate on the size of etcd's database, or None if its writes do not fit."""
    for spec in _SPECS.values():
        fitted = spec.fit_to_etcd_space(phase, get_highest_params(phase), size_bytes, quota_bytes)
        if fitted is None:
            return None
        phase = fitted
    return phase


def leave_out_api_load(phase: Phase, reason: str) -> Phase:
    has_api_load = API_PER_S in get_highest_params(phase) and NO_API not in phase.params
    return replace(phase, params={**phase.params, NO_API: reason}) if has_api_load else phase


def validate_parts(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Yield an error for each step with no load, too little time to start its parts, or too much for one."""
    errors = {}
    for step in plan.steps:
        # Stages without any of their four loads would pass, and show nothing (I12).
        has_part = any(part.nodes and get_spec(part).resource for part in step.parts)
        if step.params.keys() >= {NO_CPU, NO_MEMORY} and not has_part:
            errors[step.phase] = (
                f"phase {step.phase}: its stages would have no CPU, memory, pods or API load (CPU: "
                f"{step.params[NO_CPU]}): run `stressor run capacity`, and pass that run with --levels-from"
            )
    yield from errors.values()
    yield from (error for error, _ in _find_timing_errors(plan))


def list_timing_changes(plan: Plan) -> tuple[PhaseChange, ...]:
    """Return the changes that fix the timing errors of `validate_parts`."""
    return tuple(change for _, change in _find_timing_errors(plan))


def _find_timing_errors(plan: Plan) -> Iterator[tuple[str, PhaseChange]]:
    for step in plan.steps:
        label, running = f"step {step.index} ({step.phase})", [part for part in step.parts if part.nodes]
        step_count = sum(other.phase == step.phase for other in plan.steps)
        for part in running:
            for error, change in get_spec(part).find_timing_errors(step, part, step_count):
                yield f"{label}: {error}", change
        needed_s = step.warm_up_s + step.hold_s + STARTUP_ALLOWANCE_S
        # Pods that are paced during the hold delay no other load.
        is_delayed = any(part.fill_s or part.kind not in _PACED_KINDS for part in running)
        if is_delayed and step.load_deadline_s < needed_s:
            error = (
                f"{label}: `deadline` is {format_number(step.load_deadline_s)} s, but its parts "
                f"start one after another: set it to {format_number(needed_s)} s or more"
            )
            yield error, PhaseChange(step.phase, (f"deadline={format_duration_literal(needed_s)}",))
