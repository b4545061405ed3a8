"""Validate the levels of a planned capacity search, and format them for the operator."""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise

from stressor.base.common.units import format_number, parse_quantity, try_parse_percent
from stressor.base.model.plans import ParamValue, Ramp, Step


def validate_ramp(ramp: Ramp, steps: Sequence[Step]) -> Iterator[str]:
    """Yield the reasons why a ramp could exceed its planned `steps`, which preflight checks at the ceiling."""
    if not ramp.levels or ramp.stride < 1:
        yield "it needs at least one level and a stride of at least 1"
        return
    if not all(0 < low.value < high.value < math.inf for low, high in pairwise(ramp.levels)):
        yield "its levels must be positive and ascending"
    if len(steps) != ramp.max_steps or not steps or not all(step.is_spare for step in steps[1:]):
        yield f"it needs {ramp.max_steps} planned steps, all but the first of them spare; the plan has {len(steps)}"
    ceiling = ramp.levels[-1].params
    if any({**step.params, **ceiling} != step.params for step in steps):
        yield "its planned steps do not have the parameters of its ceiling"
    for level in ramp.levels:
        if level.params.keys() != ceiling.keys() or _exceeds_ceiling(level.params, ceiling):
            yield f"the parameters of the level {format_number(level.value)} exceed or differ from those of its ceiling"


def _exceeds_ceiling(params: Mapping[str, ParamValue], ceiling: Mapping[str, ParamValue]) -> bool:
    """A share such as `load` may be higher than the ceiling's if a count such as `workers` makes up for it."""
    amounts = {name: (_parse_amount(value), _parse_amount(ceiling[name])) for name, value in params.items()}
    product = ceiling_product = 1.0
    for name, (amount, highest) in amounts.items():
        if params[name] == ceiling[name]:
            continue
        if amount is None or highest is None or amount <= 0:
            return True
        is_share = str(params[name]).endswith("%") and amount <= 1.0
        if amount > highest and not is_share:
            return True
        product, ceiling_product = product * amount, ceiling_product * highest
    return product > ceiling_product


def _parse_amount(value: ParamValue) -> float | None:
    if isinstance(value, bool):
        return None
    return try_parse_percent(value) if str(value).endswith("%") else parse_quantity(value)


def format_level(ramp: Ramp, level: int) -> str:
    value = ramp.levels[level].value
    if ramp.unit == "bytes":
        return f"{value / 2**20:.0f} MiB"
    unit = ramp.unit.removesuffix("s") if value == 1 and ramp.unit.isalpha() else ramp.unit
    cap = "up to " if ramp.rules is not None and ramp.rules.is_self_paced else ""
    return f"{cap}{format_number(value, 4)} {unit}"
