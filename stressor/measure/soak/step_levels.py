"""The load of one step of a soak, for the plan and for reports."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from stressor.base.common.units import parse_quantity, try_parse_percent, try_parse_size
from stressor.base.model.plans import StepPart
from stressor.measure.soak import spec
from stressor.measure.soak.parts import PART_TITLES, REQUESTS_PER_S
from stressor.measure.soak.stages import FEWER_PODS, NO_CPU, NO_MEMORY, STAGE
from stressor.measure.workloads.api import spec as api_spec
from stressor.measure.workloads.api_distributed import spec as generator_spec
from stressor.measure.workloads.base.analysis import get_number
from stressor.measure.workloads.density import spec as density_spec
from stressor.measure.workloads.pods_held import spec as pods_held_spec

_LEFT_OUT_TITLES = {NO_CPU: "CPU", NO_MEMORY: "memory", FEWER_PODS: "part of the idle pods"}


@dataclass(frozen=True, slots=True)
class StepLevels:
    """`cores`, `memory_bytes` and `pods` are on each node, and `requests_per_s` go to all API servers together.

    None: there is no such load, or it is still a percentage of the node. `stage` is a share such as "25%", and empty
    in a soak without stages. `left_out` has the reason for each load that cannot run, by its title.
    """

    stage: str
    cores: float | None
    memory_bytes: int | None
    pods: int | None
    requests_per_s: float | None
    left_out: Mapping[str, str]


def read_step_levels(params: Mapping[str, object], parts: Iterable[StepPart]) -> StepLevels:
    """Return the levels of a step, which may come from a journal."""
    merged = {**spec.DEFAULTS, **params}
    left_out = {title: str(params[name]) for name, title in _LEFT_OUT_TITLES.items() if name in params}
    pods = requests_per_s = None
    for part in parts:
        if not part.nodes:
            left_out[PART_TITLES.get(part.kind, part.kind)] = part.omission_reason
        elif part.kind == density_spec.KIND:
            pods = get_number(part.params, "pods")
        elif part.kind == pods_held_spec.KIND:
            pods = get_number(part.params, pods_held_spec.PARAM)
        elif part.kind == api_spec.KIND:
            requests_per_s = (get_number(part.params, REQUESTS_PER_S) or 0.0) * len(part.nodes)
        elif part.kind == generator_spec.KIND:
            requests_per_s = get_number(part.params, REQUESTS_PER_S)
    return StepLevels(
        stage=str(params.get(STAGE, "")),
        cores=None if NO_CPU in params else _read_cores(merged),
        memory_bytes=None if NO_MEMORY in params else try_parse_size(merged["bytes"]),
        pods=None if pods is None else int(pods),
        requests_per_s=requests_per_s,
        left_out=left_out,
    )


def _read_cores(params: Mapping[str, object]) -> float | None:
    if "cpu" in params:
        return parse_quantity(str(params["cpu"]))
    workers, load = get_number(params, "workers"), try_parse_percent(params["load"])
    return None if workers is None or load is None else round(workers * load, 6)
