"""Rules for the `ramp` of a capacity search, and the amounts of load that it may try."""

import math
from collections.abc import Iterator

from stressor.base.common.units import try_parse_percent
from stressor.base.model.plans import ParamValue, Phase, Ramp, RampRange
from stressor.engine.controller.capacity.rule import MAX_LEVELS, RETREAT_SHARE, list_rises
from stressor.measure.registry import WORKLOADS
from stressor.measure.workloads.base.scaling import LoadScale, is_relative
from stressor.measure.workloads.base.search_spec import SearchSpec
from stressor.measure.workloads.base.spec import parse_ratio_param
from stressor.measure.workloads.base.workload import Workload

MIN_GROWTH, MAX_GROWTH = 0.1, 0.25
"""Near the limit, a larger rise overshoots so far that a gate fires before the step can be ended."""
LEVELS_PER_RISE = 5
"""With the default growth, levels lie 4.6% apart."""
FLOOR_SHARE = 0.2
"""If its first level is bad, a search goes down as far as this share of it."""
SELF_PACED_RATIO = 1.1
"""Between the caps of a self-paced fill."""
_SPARE_STEPS = 32
"""For the rises that are repeated, the way down from a first level that is not good, and the holds that resume."""


def is_capacity_search(phase: Phase) -> bool:
    return phase.ramp_range is not None


def validate_search_range(ramp: RampRange, workload: Workload) -> Iterator[tuple[str, str]]:
    """Yield the key and the message of each error."""
    scale, spec = workload.scale, workload.search
    if scale is None or spec is None:
        supported = ", ".join(f"`{other.kind}`" for other in WORKLOADS if other.search)
        yield "", f"`ramp`: load of kind `{workload.kind}` has no capacity search (supported: {supported}): use `steps`"
        return
    growth = try_parse_percent(ramp.growth)
    if growth is None or not MIN_GROWTH <= growth <= MAX_GROWTH:
        yield "growth", f"`growth` must be {MIN_GROWTH:.0%} to {MAX_GROWTH:.0%}: {ramp.growth!r}"
    if ramp.start is not None and spec.start is None:
        yield (
            "from",
            f"`from` cannot be used: a search of kind `{workload.kind}` fills the node up to `to` in one trial",
        )
        return
    problems = {}
    for key, value in (("from", ramp.start), ("to", ramp.ceiling)):
        if value is not None and (problem := _find_amount_problem(value, scale)):
            problems[key] = f"`{key}` {problem}"
    yield from problems.items()
    ceiling = get_ceiling(ramp, spec)
    if problems or ramp.start is None or spec.start is None or is_relative(ramp.start) != is_relative(ceiling):
        return
    if _resolve_amount(ramp.start, scale, 1.0) > _resolve_amount(ceiling, scale, 1.0):
        yield "from", f"`from` must not be above `to`, which is {ceiling!r}"


def _find_amount_problem(value: ParamValue, scale: LoadScale) -> str:
    if is_relative(value) and scale.get_usable:
        return "" if 0.01 <= parse_ratio_param(value) <= 1.0 else f"must be 1% to 100%: {value!r}"
    try:
        amount = scale.parse_amount(value)
    except ValueError as error:
        return str(error)
    if scale.minimum <= amount <= scale.maximum:
        return ""
    return f"must be {scale.format_amount(scale.minimum)} to {scale.format_amount(scale.maximum)}: {value!r}"


def get_ceiling(ramp: RampRange, spec: SearchSpec) -> ParamValue:
    return spec.ceiling if ramp.ceiling is None else ramp.ceiling


def _resolve_amount(value: ParamValue, scale: LoadScale, available: float) -> float:
    return parse_ratio_param(value) * available if is_relative(value) else scale.parse_amount(value)


def list_search_amounts(
    ramp: RampRange, spec: SearchSpec, scale: LoadScale, available: float | None
) -> tuple[list[float], float]:
    """Return the ascending amounts, and the one to start at. Without `available`, 100% counts as 100."""
    whole = 100.0 if available is None else available
    ceiling = min(_resolve_amount(get_ceiling(ramp, spec), scale, whole), math.inf if available is None else available)
    if spec.is_self_paced:
        ceiling = min(ceiling, scale.maximum)
        count = math.ceil(math.log(ceiling / scale.minimum, SELF_PACED_RATIO))
        return [ceiling / SELF_PACED_RATIO**exponent for exponent in range(count, -1, -1)], ceiling
    if spec.start is None:
        return [ceiling * RETREAT_SHARE**exponent for exponent in reversed(range(MAX_LEVELS))], ceiling
    if ramp.start is None:
        # A lowered ceiling is usually near a known limit, so the search must not start at it.
        start = min(_resolve_amount(spec.start, scale, whole), ceiling / 2)
    else:
        start = min(_resolve_amount(ramp.start, scale, whole), ceiling)
    if start <= 0:
        return [ceiling], ceiling
    ratio = (1 + parse_ratio_param(ramp.growth)) ** (1 / LEVELS_PER_RISE)
    lowest = math.floor(math.log(FLOOR_SHARE, ratio))
    # The last level below the ceiling is at least half a level away from it.
    highest = math.floor(math.log(ceiling / start, ratio) - 0.5)
    return [*(start * ratio**exponent for exponent in range(lowest, highest + 1)), ceiling], start


def choose_first_level(ramp: Ramp, written: RampRange, spec: SearchSpec) -> int:
    """Skip the rises that hardly any cluster fails. As in `list_search_amounts`, stay below half of the ceiling."""
    rises = list_rises(ramp)
    if written.start is not None:
        return rises[0]
    allowed = [
        level for level in rises[: spec.skipped_rises + 1] if 2 * ramp.levels[level].value <= ramp.levels[-1].value
    ]
    return max(allowed, default=rises[0])


def count_search_steps(ramp: Ramp, spec: SearchSpec) -> int:
    """Return the steps that a search may use. One that needs more is inconclusive."""
    return len(list_rises(ramp)) + MAX_LEVELS + (0 if spec.is_self_paced else _SPARE_STEPS)
