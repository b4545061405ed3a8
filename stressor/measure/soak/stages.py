"""The stages of a soak. Each is one step, with a share of the CPU, memory, pods and API rate that stand for 100%."""

from collections.abc import Mapping

from stressor.access.kube.job import MIB
from stressor.base.common.units import parse_quantity, try_parse_percent
from stressor.base.model.plans import ParamValue, Phase
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.measure.workloads.base.scaling import is_relative
from stressor.measure.workloads.base.soak_part import API_PER_S, API_WRITES, HELD_PODS, NO_API, NO_PODS, STAGE
from stressor.measure.workloads.base.spec import Params, parse_size_param

FULL_CPU, FULL_BYTES, FULL_PODS, FULL_API = "full_cpu", "full_bytes", "full_pods", "full_api_per_s"
"""What a stage of 100% would have: an amount, or a percentage of the node."""
NO_CPU, NO_MEMORY = "no_cpu", "no_memory"
"""Planning sets these to the reason why that load is left out."""
FEWER_PODS = "fewer_pods"
"""Planning sets this to the reason why 100% has fewer pods than were measured, or than would fit."""
MAX_TOTAL_PODS = 500
"""As in the suite psi-containers. The run lists all of its pods again and again, and each list may take 2 s."""
FULL_SLOT_SHARE = 0.8
"""Of the free pod slots, as in a capacity search. The stage's other pods and the cluster's own need the rest."""
DEFAULT_API_WRITES = "30%"
"""As in the suite capacity."""
FREE_RESOURCES: Params = {FULL_CPU: "100%", FULL_BYTES: "100%", FULL_PODS: f"{FULL_SLOT_SHARE:.0%}"}
LEVEL_PARAMS = ("cpu", "workers", "load", "smooth", "bytes", "idle_pods", "requests_per_s")
"""The parameters of a soak that its stages replace."""
_REASON_PARAMS = (NO_CPU, NO_MEMORY, NO_PODS, NO_API, FEWER_PODS)
PLANNED_PARAMS = (STAGE, *FREE_RESOURCES, FULL_API, *_REASON_PARAMS, API_WRITES)
_AMOUNTS = {
    FULL_CPU: ("cpu", NO_CPU),
    FULL_BYTES: ("bytes", NO_MEMORY),
    FULL_PODS: (HELD_PODS, NO_PODS),
    FULL_API: (API_PER_S, NO_API),
}
_LEAST: Params = {"cpu": 0.01, "bytes": "1MiB"}
"""What stress-ng runs in place of a load that is left out. Its pod still times the stage."""


def has_stages(phase: Phase) -> bool:
    return STAGE in phase.steps[0]


def has_unscaled_pods(phase: Phase) -> bool:
    return FULL_PODS in phase.params and NO_PODS not in phase.params


def limit_full_pods(phase: Phase, free_slots: float | None) -> Params:
    """Return the parameters that fit 100% of the pods to the total, and to the `free_slots` of the smallest node."""
    full = phase.params[FULL_PODS]
    limits = {f"{MAX_TOTAL_PODS} pods on all nodes together": MAX_TOTAL_PODS // max(1, len(phase.nodes))}
    if free_slots is not None:
        fitting = int(FULL_SLOT_SHARE * free_slots)
        limits[f"{FULL_SLOT_SHARE:.0%} of the {free_slots:g} free pod slots of the smallest node"] = fitting
        full = fitting if is_relative(full) else full
    if is_relative(full):
        return {}  # No run starts with an unresolved percentage.
    name, pods = min(limits.items(), key=lambda limit: limit[1])
    if 0 < int(full) <= pods:
        return {FULL_PODS: full}
    reason = f"a stage of 100% has only {pods} of {full} pods on each node (limit {name})"
    return {FULL_PODS: pods, FEWER_PODS: reason} if pods else {NO_PODS: reason}


def scale_stage(params: Params) -> Params:
    """Replace each amount that stands for 100% with the stage's share of it. Any other step stays as it is."""
    share = try_parse_percent(params.get(STAGE))
    if share is None or FULL_CPU not in params:
        return params
    scaled = {name: value for name, value in params.items() if name not in _AMOUNTS}
    for full_name, (name, omission) in _AMOUNTS.items():
        if full_name in params and omission not in params:
            scaled[name] = _scale_amount(name, params[full_name], share)
        elif omission in params and name in _LEAST:
            scaled[name] = _LEAST[name]
    return scaled


def _scale_amount(name: str, full: ParamValue, share: float) -> ParamValue:
    if (fraction := try_parse_percent(full)) is not None:
        return f"{max(1.0, round(100 * share * fraction, 1)):g}%"
    if name == "bytes":
        return f"{max(1, int(share * parse_size_param(full)) // MIB)}MiB"
    amount = round(share * (parse_quantity(full) or 0.0), 6)
    return amount if name == "cpu" else max(1, int(amount))


def get_highest_params(phase: Phase) -> Params:
    """Return the levels of the soak's last step."""
    return scale_stage({**phase.params, **phase.steps[-1]})


def build_full_params(full_name: str, source: SustainedLoad, nodes: tuple[str, ...]) -> Mapping[str, ParamValue]:
    """Return the parameters with which a search's answer stands for 100% on `nodes`."""
    assert source.measured is not None
    if full_name == FULL_CPU and source.fraction and source.amount and not set(nodes) <= set(source.nodes):
        # The search loads the etcd leader, whose size says nothing about a worker's.
        return {FULL_CPU: f"{min(100, round(100 * source.fraction * source.measured / source.amount))}%"}
    if full_name == FULL_CPU:
        return {FULL_CPU: round(source.measured, 2)}
    if full_name == FULL_BYTES:
        return {FULL_BYTES: f"{int(source.measured) // MIB}MiB"}
    if full_name == FULL_API:
        return {FULL_API: int(source.measured), API_WRITES: source.writes or DEFAULT_API_WRITES}
    return {full_name: int(source.measured)}
