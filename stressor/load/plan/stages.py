"""A soak's `stages`: what a phase file may say, and the steps and deadlines that follow from it."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import pairwise

from stressor.access.config.schema import DEADLINE_LIMIT_S
from stressor.access.config.yaml_loader import YamlPath
from stressor.base.common.units import format_duration_literal, parse_duration, try_parse_percent
from stressor.base.model.plans import Phase, Step, Suite
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.soak.parts import leave_out_api_load
from stressor.measure.soak.stages import FREE_RESOURCES, LEVEL_PARAMS
from stressor.measure.workloads.base.soak_part import STAGE

STAGES_KEY = "stages"
MAX_STAGES = 10
"""A capacity is known to about a tenth, so closer stages would tell no more."""
DEADLINE_MARGIN_S = 120.0
"""Enough time to start and end the load of any kind."""
VERDICT_LIMIT_S, VERDICT_LIMIT_SHARE = 120.0, 0.1
"""A stage's verdict may take this long, plus this share of the holds so far. It reads the journal, as a report does."""


def find_stages_problem(stages: object) -> str | None:
    if not isinstance(stages, list) or not stages:
        return "must be a list of shares, like [25%, 50%, 75%]"
    if len(stages) > MAX_STAGES:
        return f"has {len(stages)} shares (limit {MAX_STAGES}): leave some out"
    percents = []
    for stage in stages:
        percent = round(100 * (try_parse_percent(stage) or 0.0), 6)
        if not 1 <= percent <= 100 or not percent.is_integer():
            return f"has {stage!r}, which is no whole percentage from 1% to 100%: write shares like 25%,50%,75%"
        percents.append(percent)
    for lower, higher in pairwise(percents):
        if higher <= lower:
            return f"has {higher:g}% after {lower:g}%: list each share once, the lowest first"
    return None


def validate_stages(phase: Mapping[str, object]) -> Iterator[tuple[YamlPath, str]]:
    """Yield each error of a phase with `stages`, and its location in the phase."""
    params, placement = phase.get("params"), phase.get("placement")
    if str(phase.get("kind")) not in SOAK_KINDS:
        yield (STAGES_KEY,), "`stages` is only for a soak: use `steps` or `ramp`"
        return
    if problem := find_stages_problem(phase[STAGES_KEY]):
        yield (STAGES_KEY,), f"`stages` {problem}"
    if "steps" in phase or (isinstance(placement, dict) and placement.get("turns") is not None):
        yield (STAGES_KEY,), "`stages` chooses the steps, so it cannot be used with `steps` or `turns`: remove one"
    for name in LEVEL_PARAMS:
        if isinstance(params, dict) and name in params:
            yield ("params", name), f"`{name}` cannot be used with `stages`, which sets that load: remove one of them"


def drop_stage_levels(params: Mapping[str, object]) -> dict[str, object]:
    """Return the parameters of a soak without the levels that stages replace."""
    return {name: value for name, value in params.items() if name not in LEVEL_PARAMS}


def add_default_deadline(phase: dict[str, object]) -> None:
    """Give a phase with stages a `deadline`, unless it has one."""
    if STAGES_KEY not in phase or "deadline" in phase:
        return
    try:
        load_s = parse_duration(phase.get("warm_up", 0)) + parse_duration(phase.get("hold"))
    except ValueError:
        load_s = 0.0  # The schema reports that duration, and should not ask for a deadline too.
    phase["deadline"] = format_duration_literal(min(load_s + DEADLINE_MARGIN_S, DEADLINE_LIMIT_S))


def add_stages(phase: Phase, shares: list[str]) -> Phase:
    """Give the phase a step for each share. They are of the free resources, until earlier results replace those."""
    steps = tuple({STAGE: f"{try_parse_percent(share):.0%}"} for share in shares)
    return replace(phase, params={**phase.params, **FREE_RESOURCES}, steps=steps)


def leave_out_unwatched_writes(phase: Phase, suite: Suite) -> Phase:
    """Load on etcd can cause a silence itself, so stages that tolerate one have no API load."""
    if suite.tolerate_silence_s is None:
        return phase
    return leave_out_api_load(phase, "--tolerate-silence allows no load on etcd")


def allow_stage_time(steps: tuple[Step, ...]) -> tuple[Step, ...]:
    """Add the time to fill and to drain each stage's pods, and to judge a stage that a higher one follows."""
    extended, held_s = [], 0.0
    for step, following in zip(steps, (*steps[1:], None), strict=False):
        held_s += step.hold_s
        is_judged = STAGE in step.params and following is not None and following.phase == step.phase
        verdict_limit_s = VERDICT_LIMIT_S + VERDICT_LIMIT_SHARE * held_s if is_judged else 0.0
        deadline_s = step.deadline_s + sum(part.fill_s + part.drain_s for part in step.parts)
        extended.append(replace(step, deadline_s=deadline_s, verdict_limit_s=verdict_limit_s))
    return tuple(extended)
