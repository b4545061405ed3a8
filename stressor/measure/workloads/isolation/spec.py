"""The `isolation` workload: short write pulses that show whether an etcd on another host shares the disk.

A step is a pulse, a sham (the same with fio's null engine) or a rest. All three run fio in a pod, so only the writes
differ. A pulse's writers sync at the same moments, so an etcd on the same disk has to wait for them.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import cycle, islice, permutations

from stressor.access.kube.job import LoadRequirements
from stressor.base.common.phase_change import PhaseChange
from stressor.measure.workloads.base import disk_job
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    require_choice,
    require_range,
)
from stressor.measure.workloads.isolation.analysis import MIN_ROUNDS, PulseArm

KIND = "isolation"
DEFAULTS: Params = {"arm": "rest", "rate_iops": 2}

_WRITERS = 8
"""Waiting for all of them is a clear slowdown, but at 43 ms per sync only 0.35 s, which causes no election."""
_LOCATION_PARAMS = ("host_path", "storage_class")


_CHECKS: Mapping[str, ParamValidator] = {
    "arm": require_choice(*PulseArm),
    "rate_iops": require_range(parse_int_param, "1", "2"),
    **dict.fromkeys(_LOCATION_PARAMS, lambda _: None),
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    location = {name: value for name, value in params.items() if name in _LOCATION_PARAMS}
    return (*find_param_errors(params, _CHECKS).values(), *disk_job.validate_params(location))


def get_requirements(params: Params) -> LoadRequirements:
    """Require the same as the equivalent disk load, so that the pods of all arms start alike."""
    return disk_job.get_requirements(_to_disk_params(params))


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return fio's command line for `hold_s` seconds of an arm."""
    command = disk_job.build_command(_to_disk_params(params), hold_s)
    if _get_arm(params) is PulseArm.PULSE:
        return command
    return tuple("--ioengine=null" if arg == "--ioengine=sync" else arg for arg in command)


def _to_disk_params(params: Params) -> Params:
    location = {name: value for name, value in params.items() if name in _LOCATION_PARAMS}
    resting = _get_arm(params) is PulseArm.REST
    rate = 1 if resting else {**DEFAULTS, **params}["rate_iops"]
    return {**location, "size": "4MiB", "jobs": 1 if resting else _WRITERS, "rate_iops": rate}


def _get_arm(params: Params) -> PulseArm:
    return PulseArm(str({**DEFAULTS, **params}["arm"]))


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    rounds = _count_rounds(planned.list_step_params())
    if rounds < MIN_ROUNDS:
        text = f"it has too few rounds of pulse, sham and rest ({rounds}, minimum {MIN_ROUNDS}): run more"
        yield EvidenceGap(text, PhaseChange(planned.phase.name, (_format_enough_rounds(),)))


def _format_enough_rounds() -> str:
    """Return the setting for the fewest rounds that can decide. The order varies by round."""
    steps: list[str] = []
    for order in islice(cycle(permutations(PulseArm)), MIN_ROUNDS):
        steps += [f"{{arm: {arm.value}}}" for arm in order]
    return f"steps=[{', '.join(steps)}]"


def _count_rounds(step_params: Iterable[Params]) -> int:
    arms = [{**DEFAULTS, **params}["arm"] for params in step_params]
    return min(map(arms.count, PulseArm))
