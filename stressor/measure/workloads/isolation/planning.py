"""Check whether a planned isolation phase measures enough to reach a verdict."""

from collections.abc import Iterable, Iterator
from itertools import cycle, islice, permutations

from stressor.base.common.phase_change import PhaseChange
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence
from stressor.measure.workloads.base.spec import Params
from stressor.measure.workloads.isolation import analysis, spec


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    rounds = _count_rounds(planned.list_step_params())
    if rounds < analysis.MIN_ROUNDS:
        text = f"it has too few rounds of pulse, sham and rest ({rounds}, minimum {analysis.MIN_ROUNDS}): run more"
        yield EvidenceGap(text, PhaseChange(planned.phase.name, (_format_enough_rounds(),)))


def _format_enough_rounds() -> str:
    """Return the setting for the fewest rounds that can decide. The order varies by round."""
    steps: list[str] = []
    for order in islice(cycle(permutations(analysis.PulseArm)), analysis.MIN_ROUNDS):
        steps += [f"{{arm: {arm.value}}}" for arm in order]
    return f"steps=[{', '.join(steps)}]"


def _count_rounds(step_params: Iterable[Params]) -> int:
    arms = [{**spec.DEFAULTS, **params}["arm"] for params in step_params]
    return min(map(arms.count, analysis.PulseArm))
