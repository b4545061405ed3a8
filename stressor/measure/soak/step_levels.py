"""The load of one step of a soak, for the plan and for reports."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from stressor.base.common.units import parse_quantity, try_parse_percent, try_parse_size
from stressor.base.model.plans import StepPart
from stressor.measure.soak import spec
from stressor.measure.soak.parts import get_spec
from stressor.measure.soak.stages import FEWER_PODS, NO_CPU, NO_MEMORY
from stressor.measure.workloads.base.analysis import get_number
from stressor.measure.workloads.base.soak_part import STAGE, Resource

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
    amounts = {}
    for part in parts:
        part_spec = get_spec(part)
        if part.nodes:
            amounts[part_spec.resource] = part_spec.read_level(part)
        else:
            left_out[part_spec.title] = part.omission_reason
    pods = amounts.get(Resource.PODS)
    return StepLevels(
        stage=str(params.get(STAGE, "")),
        cores=None if NO_CPU in params else _read_cores(merged),
        memory_bytes=None if NO_MEMORY in params else try_parse_size(merged["bytes"]),
        pods=None if pods is None else int(pods),
        requests_per_s=amounts.get(Resource.API),
        left_out=left_out,
    )


def _read_cores(params: Mapping[str, object]) -> float | None:
    if "cpu" in params:
        return parse_quantity(str(params["cpu"]))
    workers, load = get_number(params, "workers"), try_parse_percent(params["load"])
    return None if workers is None or load is None else round(workers * load, 6)
