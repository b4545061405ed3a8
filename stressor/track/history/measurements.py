"""Choose the measurements of a phase result that belong in its series, and name them alike in every run."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.results import MIN_READINGS_RATIO, Measurement, PhaseResult
from stressor.base.common.series_names import STEP_REFERENCE, find_step
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Ramp, Step
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.workloads.base.metric import CAPACITY
from stressor.track.history.search_answers import is_search_answer

CAPACITY_SOURCE = "the highest level carried"


def has_sound_measurements(phase: PhaseResult, started: Sequence[Step], planned: int) -> bool:
    """Return whether the phase measured something under the load that its series stand for.

    An undecided verdict does not matter. In a kind that `merges_steps`, a step of the same `profile` would take the
    place of an invalid or missing one.
    """
    invalid = set(map(find_step, phase.reasons))
    profiles = {step.index: step.params.get("profile") for step in started}
    valid = {index: profile for index, profile in profiles.items() if index not in invalid}
    workload = WORKLOADS_BY_KIND.get(phase.kind)
    if workload and workload.tracking.merges_steps and phase.reasons:
        is_displaced = any(profile in valid.values() for index, profile in profiles.items() if index in invalid)
        if is_displaced or len(started) < planned:
            return False
    has_values = any(measurement.value is not None for measurement in phase.measurements)
    return phase.verdict is not Verdict.UNKNOWN or (bool(valid) and has_values)


def list_sound_measurements(phase: PhaseResult) -> Iterator[Measurement]:
    """Yield the measurements and the capacity. Those of an invalid step lose their value, and in an undecided phase so
    do those with too few readings."""
    invalid = set(map(find_step, phase.reasons)) - {None}
    for item in phase.measurements:
        if is_search_answer(item.source) and phase.capacity is not None:
            # Without a bad level, the interval has no upper end: the answer is only a lower bound.
            yield replace(item, low=item.value, high=phase.capacity.exceeded)
            continue
        is_sparse = item.n is not None and item.n < MIN_READINGS_RATIO * (item.expected or 0)
        is_unsound = find_step(item.source) in invalid or (is_sparse and phase.verdict is Verdict.UNKNOWN)
        yield replace(item, value=None, low=None, high=None) if is_unsound else item
    yield from _measure_capacity(phase)


def _measure_capacity(phase: PhaseResult) -> Iterator[Measurement]:
    """The value is the capacity's lower bound, which is 0 if the first level was too much."""
    if (capacity := phase.capacity) is None or capacity.search is not None:
        return
    name = CAPACITY.name.format(unit=re.sub(r"\W+", "_", capacity.unit.lower().replace("/", " per ")))
    is_unknown = capacity.exceeded is None and (capacity.carried is None or phase.verdict is Verdict.UNKNOWN)
    value = None if is_unknown else capacity.carried or 0.0
    yield Measurement(name, value, CAPACITY_SOURCE, low=value, high=capacity.exceeded)


def name_ramp_levels(phase: PhaseResult, ramp: Ramp | None, started: Sequence[Step]) -> PhaseResult:
    """Replace step numbers in sources by levels: a search runs another level as its third step each night."""
    if ramp is None:
        return phase
    labels = {}
    for step in started:
        for level in ramp.levels:
            if level.params == step.params:
                labels[step.index] = f"at {level.value:g} {ramp.unit}"

    def name_level(match: re.Match[str]) -> str:
        return match[1] + labels[int(match[2])] if int(match[2]) in labels else match[0]

    renamed = (replace(item, source=STEP_REFERENCE.sub(name_level, item.source)) for item in phase.measurements)
    return replace(phase, measurements=tuple(renamed))
