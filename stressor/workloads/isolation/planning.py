"""Check whether a planned isolation phase measures enough to reach a verdict."""

from collections.abc import Iterable, Iterator
from itertools import cycle, islice, permutations

from stressor.workloads.base.evidence_gaps import PlannedEvidence
from stressor.workloads.base.spec import Params
from stressor.workloads.isolation import analysis, spec


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[str]:
    rounds = _count_rounds(planned.list_step_params())
    if rounds < analysis.MIN_ROUNDS:
        yield f"it has too few rounds of pulse, sham and rest ({rounds}, minimum {analysis.MIN_ROUNDS}): run more"


def list_round_settings(phase: str, step_params: Iterable[Params]) -> Iterator[str]:
    """Yield the --set value that gives a phase enough rounds, if it has too few. The order varies by round."""
    if _count_rounds(step_params) < analysis.MIN_ROUNDS:
        steps: list[str] = []
        for order in islice(cycle(permutations(analysis.PulseArm)), analysis.MIN_ROUNDS):
            steps += [f"{{arm: {arm.value}}}" for arm in order]
        yield f"{phase}.steps=[{', '.join(steps)}]"


def _count_rounds(step_params: Iterable[Params]) -> int:
    arms = [{**spec.DEFAULTS, **params}["arm"] for params in step_params]
    return min(map(arms.count, analysis.PulseArm))
