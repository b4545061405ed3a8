"""Idle pods that were started as one burst. Only the soaks in journals up to release 0.5 have this part."""

from stressor.base.model.plans import StepPart
from stressor.measure.workloads.base.analysis import get_number
from stressor.measure.workloads.base.soak_part import PartSpec, Resource


def _read_pods(part: StepPart) -> float | None:
    return get_number(part.params, "pods")


PART = PartSpec(
    title="idle pods",
    resource=Resource.PODS,
    read_level=_read_pods,
    describe=lambda part: f"{part.params['pods']} on each node",
    plan=lambda step, inventory: None,
    # It passes only if every pod ran to its end.
    measure_delivered=lambda part, result: _read_pods(part),
)
