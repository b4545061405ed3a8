"""Check whether a planned isolation phase measures enough to reach a verdict."""

from collections.abc import Iterator

from stressor.workloads.base.evidence_gaps import PlannedEvidence
from stressor.workloads.isolation import analysis, spec


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[str]:
    arms = [{**spec.DEFAULTS, **params}["arm"] for params in planned.list_step_params()]
    rounds = min(map(arms.count, analysis.PulseArm))
    if rounds < analysis.MIN_ROUNDS:
        yield f"it has too few rounds of pulse, sham and rest ({rounds}, minimum {analysis.MIN_ROUNDS}): add steps"
