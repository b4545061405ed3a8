"""Plan the rest of a stopped soak, at the load of its earlier parts."""

import math
from collections.abc import Sequence
from dataclasses import replace

from stressor.base.common.results import SoakPart
from stressor.base.common.soak_results import is_hold_complete
from stressor.base.common.text import escape_unprintable
from stressor.base.common.units import format_duration_literal, format_loaded_time
from stressor.base.errors import ConfigError
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Phase
from stressor.load.plan.drift import detect_suite_drift
from stressor.load.plan.service import PlanSource, restrict_to_phases
from stressor.load.plan.soak_runs import SoakInputs
from stressor.measure.workloads.soak.stages import has_stages

MIN_HOLD_S = 60.0
"""A shorter part would have too few requests to judge."""


def plan_remainder(source: PlanSource, inputs: SoakInputs, parts: Sequence[SoakPart]) -> PlanSource:
    """Shorten the soak, which is the first phase of `source`. Raises ConfigError if it has changed."""
    stored = inputs.phases[parts[0].result.phase]
    _require_same_soak(source, inputs, stored.written, parts[-1].run)
    # The stored levels: a percentage of the nodes' free memory would be another amount now.
    phase = _shorten_phase(stored.resolved, parts)
    loaded = format_loaded_time(sum(part.summary.loaded_s for part in parts))
    remaining = format_loaded_time(phase.hold_s * len(phase.steps))
    notes = [f"{phase.name} has held its load for {loaded} of {format_loaded_time(inputs.for_s)}; {remaining} follow"]
    for part in parts:
        if part.result.verdict is not Verdict.PASS:
            outcome = "failed" if part.result.verdict is Verdict.FAIL else "was inconclusive apart from its stop"
            notes.append(f"run {part.run} {outcome}, so this soak cannot pass; to start afresh, leave out --resume")
    suite = replace(source.suite, phases=(phase, *source.suite.phases[1:]))
    return restrict_to_phases(replace(source, suite=suite, notes=(*source.notes, *notes)), source.phases)


def _require_same_soak(source: PlanSource, inputs: SoakInputs, written: Phase, run: str) -> None:
    if source.soak_for_s != inputs.for_s:
        problems = [f"was started with --for {format_duration_literal(inputs.for_s)}"]
    else:
        # `levels` only explain where the parameters came from.
        before = replace(source.suite, phases=(replace(written, levels=()),))
        now = replace(source.suite, phases=(replace(source.suite.phases[0], levels=()),))
        problems = [f"ran a different soak: {difference}" for difference in detect_suite_drift(before, now)]
    if problems:
        lines = [escape_unprintable(f"--resume: run {run} {problem}") for problem in problems]
        raise ConfigError((*lines, "undo the change, or start a new soak without --resume"))


def _shorten_phase(phase: Phase, parts: Sequence[SoakPart]) -> Phase:
    """A phase's steps share one `hold`, so an interrupted step is repeated in full unless it is the last."""
    held_s = [0.0] * len(phase.steps)
    for part in parts:
        first_step = len(phase.steps) - part.planned_steps
        for index, segment in zip(range(first_step, len(held_s)), part.summary.segments, strict=False):
            held_s[index] += segment.length_s
    # Only the start of a higher stage shows that one was judged to have passed. Loaded time does not (I11).
    unjudged = len(phase.steps) - parts[-1].planned_steps if has_stages(phase) else None
    for index, step_held_s in enumerate(held_s[:-1]):
        if index == unjudged or not is_hold_complete(step_held_s, phase.hold_s):
            return replace(phase, steps=phase.steps[index:])
    remaining_s = float(math.ceil(phase.hold_s - held_s[-1]))
    hold_s = min(phase.hold_s, max(MIN_HOLD_S, remaining_s))
    # The deadline keeps its margin after the load (I2).
    deadline_s = phase.deadline_s - (phase.hold_s - hold_s)
    return replace(phase, steps=phase.steps[-1:], hold_s=hold_s, deadline_s=deadline_s)
