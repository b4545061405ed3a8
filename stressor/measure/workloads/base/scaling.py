"""The parameter that sets the size of a load, for levels relative to a node and for capacity searches."""

from collections.abc import Callable
from dataclasses import dataclass

from stressor.access.kube.capacity import FreeResources
from stressor.base import wire
from stressor.base.common.units import try_parse_percent
from stressor.base.model.plans import ParamValue, Phase
from stressor.measure.workloads.base.spec import Params, ParamValidator, parse_ratio_param, require_range


@wire.names(optional=["max_pods"])
@dataclass(frozen=True, slots=True)
class UsableResources:
    """What pods can use on a node. None is unknown.

    `host_cpu_cores` is the lowest of the CPU count, cgroup quota and cpuset. `cpu_cores` is also at most the Node's
    allocatable. `memory_bytes` is what load may fill, after current usage, the eviction threshold and a reserve.
    `max_pods` is the kubelet's maxPods, and is read only for a fill.
    """

    cpu_cores: float | None = None
    host_cpu_cores: float | None = None
    memory_bytes: int | None = None
    free: FreeResources | None = None
    max_pods: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadScale:
    """How a parameter maps to an amount of load per node, in `unit`."""

    param: str
    unit: str
    parse_amount: Callable[[ParamValue], float]
    """Parses an absolute value. Raises ValueError."""
    build_params: Callable[[float], Params]
    """Returns the parameters for an amount, rounded to what the load's tool can produce."""
    measure_params: Callable[[Params], float]
    """Returns the amount that the result of `build_params` stands for."""
    format_amount: Callable[[float], str]
    minimum: float
    maximum: float
    get_usable: Callable[[UsableResources, Params], float | None] | None = None
    """Returns the amount that 100% stands for on a node. Without it, the parameter cannot be relative."""
    resolve_share: Callable[[UsableResources, Params], Params] | None = None
    """Set if the percentage is of the node's maxPods. Returns the parameters for one node, and `get_usable` then
    returns the whole amount."""
    estimate_warm_up_s: Callable[[float], float] = lambda amount: 0.0
    """Returns the time that the load needs to reach an amount."""
    estimate_wind_down_s: Callable[[float], float] = lambda amount: 0.0
    """Returns the time that an amount needs to end after the hold."""
    estimate_usual_fill_s: Callable[[float], float | None] = lambda amount: None
    """Returns `RampLevel.usual_fill_s`."""
    compute_search_floor: Callable[[Phase], float] = lambda phase: 0.0
    """Returns the lowest amount that a capacity search can measure on the phase's nodes."""
    fills_memory: bool = False
    """Becomes `Ramp.fills_memory`."""
    other_params: tuple[str, ...] = ()
    """Parameters that set the same amount in another way."""


def is_relative(value: object) -> bool:
    """Return whether a level is written as a percentage of the node."""
    return try_parse_percent(value) is not None


def allow_relative(validate_absolute: ParamValidator) -> ParamValidator:
    """Return a validator that also accepts a percentage of the node."""
    validate_share = require_range(parse_ratio_param, "1%", "100%")
    return lambda value: validate_share(value) if str(value).endswith("%") else validate_absolute(value)
