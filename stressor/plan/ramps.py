"""Rules for `ramp` and `extend`, and the grid of levels that a ramp searches."""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from stressor.common.text import format_name_list
from stressor.common.units import format_number
from stressor.config.schema import DEADLINE_LIMIT_S
from stressor.model import Extension, Host, ParamValue, Phase, RampRange
from stressor.plan.placement import list_possible_etcd_hosts
from stressor.plan.search_ranges import validate_search_range
from stressor.workloads.base.scaling import LoadScale, count_typical_steps, is_relative
from stressor.workloads.base.spec import parse_ratio_param
from stressor.workloads.base.workload import Workload
from stressor.workloads.registry import WORKLOADS, WORKLOADS_BY_KIND

DEFAULT_RISES, DEFAULT_LEVELS = 4, 20
"""By default a ramp reaches its ceiling in four rises, and refines to a twentieth of it."""
MAX_LEVELS, MAX_RISES, MAX_HOLDS = 200, 20, 5
"""Every step's Jobs remain until the run ends, and the deadline covers every step that may run."""
_TOLERANCE = 1e-9


@dataclass(frozen=True, slots=True)
class RampGrid:
    """A ramp's range with defaults applied: fractions of the node if `is_relative`, otherwise amounts."""

    start: float
    ceiling: float
    step: float
    resolution: float
    is_relative: bool

    def list_values(self) -> list[float]:
        """Return the values from `start`, one resolution apart, and the ceiling."""
        below = math.ceil((self.ceiling - self.start) / self.resolution - _TOLERANCE)
        return [*(self.start + index * self.resolution for index in range(below)), self.ceiling]


def build_grid(ramp: RampRange, scale: LoadScale) -> RampGrid:
    """Apply the defaults to a valid range."""
    written_ceiling = _get_ceiling(ramp, scale)
    ceiling = _parse_level(written_ceiling, scale)
    start, step, resolution = (
        None if value is None else _parse_level(value, scale) for value in (ramp.start, ramp.step, ramp.resolution)
    )
    step = step or max(ceiling / DEFAULT_RISES, resolution or 0.0)
    resolution = resolution or min(ceiling / DEFAULT_LEVELS, step)
    return RampGrid(start or resolution, ceiling, step, resolution, is_relative(written_ceiling))


def count_max_steps(phase: Phase, levels: int, stride: int) -> int:
    """Add a step that confirms the first bad level, and the repeats of two undecided levels."""
    holds = math.floor(phase.extension.hold_s / phase.hold_s + _TOLERANCE) if phase.extension else 1
    return count_typical_steps(levels, stride) + 1 + 2 * max(0, holds - 1)


def validate_ramp_range(ramp: RampRange, workload: Workload) -> Iterator[tuple[str, str]]:
    """Yield the key and the message of each error."""
    scale = workload.scale
    if ramp.growth is not None:
        yield from validate_search_range(ramp, workload)
        return
    if workload.search is not None and workload.search.is_only_ramp:
        yield "growth", f"a `ramp` of kind `{workload.kind}` is a capacity search, and needs a `growth`"
        return
    if scale is None:
        supported = ", ".join(f"`{other.kind}`" for other in WORKLOADS if other.scale)
        yield "", f"`ramp`: load of kind `{workload.kind}` cannot ramp (supported: {supported}): use `steps`"
        return
    ceiling = _get_ceiling(ramp, scale)
    written = {"from": ramp.start, "to": ceiling, "step": ramp.step, "resolution": ramp.resolution}
    errors = [
        (key, f"`{key}` {problem}")
        for key, value in written.items()
        if value is not None and (problem := _find_level_problem(key, value, ceiling, scale))
    ]
    yield from errors or _validate_grid(build_grid(ramp, scale), ceiling)


def _get_ceiling(ramp: RampRange, scale: LoadScale) -> ParamValue:
    return scale.default_ceiling if ramp.ceiling is None else ramp.ceiling


def _parse_level(value: ParamValue, scale: LoadScale) -> float:
    return parse_ratio_param(value) if is_relative(value) and scale.get_usable else scale.parse_amount(value)


def _find_level_problem(key: str, value: ParamValue, ceiling: ParamValue, scale: LoadScale) -> str | None:
    try:
        number = _parse_level(value, scale)
    except ValueError as error:
        return str(error)
    if scale.get_usable and is_relative(value) != is_relative(ceiling):
        return f"is {value!r}, but `to` is {ceiling!r}: use percentages for both, or amounts for both"
    if is_relative(value):
        return None if 0.01 <= number <= 1.0 else f"must be 1% to 100%: {value!r}"
    if key in ("step", "resolution"):
        return None if number > 0 else f"must be above 0: {value!r}"
    if not scale.minimum <= number <= scale.maximum:
        return f"must be {scale.format_amount(scale.minimum)} to {scale.format_amount(scale.maximum)}: {value!r}"
    return None


def _validate_grid(grid: RampGrid, ceiling: ParamValue) -> Iterator[tuple[str, str]]:
    span = grid.ceiling - grid.start
    if grid.resolution > grid.step + _TOLERANCE:
        yield "resolution", "`resolution` is larger than `step`: lower it, or raise `step`"
    elif span <= 0:
        yield "from", f"`from` (default: `resolution`) must be below `to`, which is {ceiling!r}"
    elif (rises := math.ceil(span / grid.step - _TOLERANCE)) > MAX_RISES:
        yield "step", f"`step` needs {rises} rises to reach {ceiling!r} (limit {MAX_RISES}): raise it"
    elif (levels := math.ceil(span / grid.resolution)) > MAX_LEVELS:
        yield "resolution", f"`resolution` gives {levels} levels (limit {MAX_LEVELS}): raise it"


def validate_ramp_hosts(ramp: RampRange, nodes: Sequence[str], hosts: Iterable[Host]) -> Iterator[str]:
    """Yield an error if the ramp would load several etcd hosts without being allowed to."""
    etcd_hosts = list_possible_etcd_hosts(nodes, hosts)
    if len(etcd_hosts) > 1 and not ramp.allows_all_etcd_hosts:
        yield (
            f"the ramp would load {len(etcd_hosts)} etcd hosts at once ({format_name_list(etcd_hosts)}), which can "
            "cost the quorum: place it on one of them, or set `all_etcd_hosts: true` under `ramp`"
        )


def validate_extension(extension: Extension, hold_s: float, *, has_turns: bool) -> Iterator[tuple[str, str]]:
    """Yield the key and the message of each error."""
    for key, longest_s in (("baseline", extension.baseline_s), ("cool_down", extension.cool_down_s)):
        if not 0 <= longest_s <= DEADLINE_LIMIT_S:
            yield key, f"`{key}` under `extend` is {format_number(longest_s)}s (limit 24h): shorten it"
    if extension.hold_s and has_turns:
        yield "hold", "`hold` under `extend` cannot be used with `turns`: raise `turns` instead"
    elif extension.hold_s and hold_s and not 2 * hold_s <= extension.hold_s <= MAX_HOLDS * hold_s:
        allowed = f"{format_number(2 * hold_s)}s to {format_number(MAX_HOLDS * hold_s)}s"
        reason = f"a hold is extended by repeating the step, up to {MAX_HOLDS} times in all"
        yield "hold", f"`hold` under `extend` is {format_number(extension.hold_s)}s, but {reason}: use {allowed}"


def validate_phase_search(phase: Phase, hosts: Iterable[Host]) -> Iterator[str]:
    """Yield errors for a ramp or an extension that no valid phase file could produce with these hosts."""
    if phase.ramp is not None:
        yield "it lists the levels of a ramp, which only planning may choose"
    if phase.extension is not None:
        errors = validate_extension(phase.extension, phase.hold_s, has_turns=phase.turns is not None)
        yield from (text for _, text in errors)
    if phase.ramp_range is None or phase.kind not in WORKLOADS_BY_KIND:
        return
    if phase.turns is not None or phase.steps != ({},):
        yield "it has a `ramp` together with `turns` or `steps`"
    yield from (text for _, text in validate_ramp_range(phase.ramp_range, WORKLOADS_BY_KIND[phase.kind]))
    yield from validate_ramp_hosts(phase.ramp_range, phase.nodes, hosts)
