"""Turn the requirements into the levels of a soak with `need: true`, and describe that need before the load.

Each level is the need, or the most that stressor can generate. `pod_layout` places the pods once the cluster is known.
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.access.config.yaml_loader import YamlDocument, YamlPath
from stressor.base.common import need
from stressor.base.common.need import NEED, RequiredPods, holds_need
from stressor.base.common.text import format_count, format_row
from stressor.base.common.units import format_amount, format_duration_literal
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import ParamValue, Phase, Plan, Step, Suite
from stressor.load.plan.after_hold import list_phases_after_hold
from stressor.load.plan.stages import STAGES_KEY
from stressor.measure.probe.planning import list_probe_hosts
from stressor.measure.report.model import Requirements
from stressor.measure.soak.need import describe_planned_need
from stressor.measure.soak.stages import DEFAULT_API_WRITES, LEVEL_PARAMS
from stressor.measure.workloads.base import need_params
from stressor.measure.workloads.base.soak_part import (
    API_PER_S,
    API_WRITES,
    CHURN_PER_S,
    MAX_API_PER_S,
    MAX_CHURN_PER_S,
    MAX_REQUESTS_PER_S,
    MIN_CHURN_PER_S,
    NO_API,
)

_LOCAL_RATE_FACTOR = 1.05
"""This machine sends nothing until the guards see the other load, and its rate counts over that time too."""


def has_need(phase: Phase) -> bool:
    """A resumed soak has its parameters in its step."""
    return holds_need({**phase.params, **phase.steps[0]})


def has_need_phase(suite: Suite) -> bool:
    return any(map(has_need, suite.phases))


def is_need_entry(phase: object) -> bool:
    """Return whether a phase of a phase file, which is not yet validated, holds the need."""
    params = phase.get("params") if isinstance(phase, dict) else None
    return isinstance(params, dict) and holds_need(params)


def validate_need(phase: Mapping[str, object]) -> Iterator[tuple[YamlPath, str]]:
    """Yield each error of a phase that holds the need, and its location in the phase."""
    params, placement = phase.get("params"), phase.get("placement")
    for key in (STAGES_KEY, "steps", "stands_on"):
        if key in phase:
            yield (key,), f"the need is one hold, so it takes no `{key}`: for stages, use `stressor run soak --stages`"
    if isinstance(placement, dict) and placement.get("turns") is not None:
        yield ("placement", "turns"), "the need is held on all of its nodes at once: remove `turns`"
    for name in LEVEL_PARAMS:
        if isinstance(params, dict) and name in params:
            yield ("params", name), f"`{name}` cannot be used with `{NEED}`: set that load in --requirements"


def add_phases_after_hold(document: YamlDocument, requirements: Requirements, inventory: Inventory) -> YamlDocument:
    data = document.data
    phases = data.get("phases") if isinstance(data, dict) else None
    if not isinstance(data, dict) or not isinstance(phases, list) or not any(map(is_need_entry, phases)):
        return document
    return replace(document, data={**data, "phases": [*phases, *list_phases_after_hold(requirements, inventory)]})


def apply_requirements(phase: Phase, requirements: Requirements, inventory: Inventory | None) -> Phase:
    """Give the hold its levels. A key that the requirements omit keeps its default."""
    if not has_need(phase):
        return phase
    api_per_s = requirements.api_requests_per_s or need.DEFAULT_API_PER_S
    starts_per_s = requirements.pod_starts_per_s or need.DEFAULT_POD_STARTS_PER_S
    cpu, memory = requirements.cpu_in_use or need.DEFAULT_IN_USE, requirements.memory_in_use or need.DEFAULT_IN_USE
    churn_per_s = max(starts_per_s, float(phase.params.get(CHURN_PER_S, MIN_CHURN_PER_S)))
    params: dict[str, ParamValue] = {
        "cpu": cpu,
        "bytes": memory,
        CHURN_PER_S: min(churn_per_s, MAX_CHURN_PER_S),
        API_PER_S: min(math.ceil(api_per_s), MAX_API_PER_S),
        API_WRITES: DEFAULT_API_WRITES,
        "service_traffic": True,
        need_params.NEEDED_CPU: cpu,
        need_params.NEEDED_MEMORY: memory,
        need_params.NEEDED_API: api_per_s,
        need_params.NEEDED_STARTS: starts_per_s,
    }
    if requirements.pods:
        pods = (RequiredPods(entry.count, entry.cpu_millicores, entry.memory_bytes) for entry in requirements.pods)
        params[need_params.REQUIRED_PODS] = need_params.format_pods(pods)
        params[need_params.SURVIVES_LOSS] = any(entry.with_one_worker_lost for entry in requirements.pods)
    phase = replace(phase, params={**phase.params, **params})
    # Pods may load only API servers that stressor watches.
    return send_requests_locally(phase, inventory) if inventory is not None and inventory.workers_only else phase


def send_requests_locally(phase: Phase, inventory: Inventory) -> Phase:
    """Return the hold with API requests from this machine, for a cluster whose pods cannot send them."""
    servers = 1 if inventory.workers_only else max(1, len(list_probe_hosts(inventory)))
    params = {name: value for name, value in phase.params.items() if name not in (API_PER_S, API_WRITES, NO_API)}
    rate_per_s = math.ceil(_LOCAL_RATE_FACTOR * float(params[need_params.NEEDED_API]) / servers)
    return replace(phase, params={**params, "requests_per_s": min(rate_per_s, MAX_REQUESTS_PER_S)})


def render_needs(plan: Plan) -> Iterator[str]:
    """Render the need of each hold, and what of it will not be held."""
    for step in plan.steps:
        if not holds_need(step.params):
            continue
        yield from format_row("NEED", f"{step.phase} holds {_describe_need(step)}")
        if defaults := _describe_defaults(step.params):
            yield from format_row("DEFAULT", f"{defaults}. Give your own with --requirements")
        for text in describe_planned_need(step):
            yield from format_row("CAUTION", text)
        if step.hold_s < need.MIN_HOLD_S:
            yield from format_row("CAUTION", f"READY needs one hold of {format_duration_literal(need.MIN_HOLD_S)}")


def _describe_need(step: Step) -> str:
    params = step.params
    count = params.get(need_params.NEEDED_PODS, need_params.count_pods(need_params.read_required_pods(params)))
    pods = format_amount(float(count), "pods") if count else f"{need.DEFAULT_PODS_PER_WORKER} pods on each worker"
    if params.get(need_params.SURVIVES_LOSS):
        pods += f" without {params.get(need_params.LOST_WORKER, 'the largest worker')}"
    cpu, memory = f"{params[need_params.NEEDED_CPU]} CPU", f"{params[need_params.NEEDED_MEMORY]} memory"
    if need_params.NEEDED_CORES in params and need_params.NEEDED_BYTES in params:
        cpu = format_amount(float(params[need_params.NEEDED_CORES]), "cores")
        memory = format_amount(float(params[need_params.NEEDED_BYTES]), "bytes")
    if need_params.NODE_LEVELS in params:
        cpu = f"at least {cpu}"
    return (
        f"{pods}, {params[need_params.NEEDED_API]:g} API requests/s and {params[need_params.NEEDED_STARTS]:g} pod"
        f" starts/s in all, with {cpu} and {memory} in use on each of {format_count(len(step.nodes), 'worker')},"
        f" for {format_duration_literal(step.hold_s)}"
    )


def _describe_defaults(params: Mapping[str, ParamValue]) -> str:
    published = {
        "the pods": need_params.REQUIRED_PODS not in params,
        "the API rate": params[need_params.NEEDED_API] == need.DEFAULT_API_PER_S,
    }
    chosen = {
        "the pod starts": params[need_params.NEEDED_STARTS] == need.DEFAULT_POD_STARTS_PER_S,
        "the CPU": params[need_params.NEEDED_CPU] == need.DEFAULT_IN_USE,
        "the memory": params[need_params.NEEDED_MEMORY] == need.DEFAULT_IN_USE,
    }
    clauses = []
    for source, figures in (("from Kubernetes' scalability tests and SLOs", published), ("our own choice", chosen)):
        if names := [name for name, is_default in figures.items() if is_default]:
            clauses.append(f"{source}: {', '.join(names)}")
    return "; ".join(clauses)
