"""The `isolation` workload: short write pulses that show whether an etcd on another host shares the disk.

A step is a pulse, a sham (the same with fio's null engine) or a rest. All three run fio in a pod, so only the writes
differ. A pulse's writers sync at the same moments, so an etcd on the same disk has to wait for them.
"""

from collections.abc import Mapping

from stressor.core.pulses import Arm
from stressor.model import Gate, LoadResult, ParamValue
from stressor.workloads import disk, fio
from stressor.workloads.needs import LoadRequirements
from stressor.workloads.params import Check, between, complaints, one_of, whole

KIND = "isolation"
DEFAULTS: Mapping[str, ParamValue] = {"arm": "rest", "rate_iops": 2}
touches_storage = True

_WRITERS = 8
"""Waiting for all of them is a clear slowdown, but at 43 ms per sync only 0.35 s, which causes no election."""
_PLACES = ("host_path", "storage_class")


_CHECKS: Mapping[str, Check] = {
    "arm": one_of(*Arm),
    "rate_iops": between(whole, "1", "2"),
    **dict.fromkeys(_PLACES, lambda _: None),
}


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    places = {name: value for name, value in params.items() if name in _PLACES}
    return (*(text for _, text in complaints(params, _CHECKS)), *disk.validate_params(places))


def default_gates() -> tuple[Gate, ...]:
    """Return the gates of disk load."""
    return disk.default_gates()


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Require the same as the equivalent disk load, so that the pods of all arms start alike."""
    return disk.needs(_as_disk(params))


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return fio's command line for `hold_s` seconds of an arm."""
    line = disk.argv(_as_disk(params), hold_s)
    if _arm_of(params) is Arm.PULSE:
        return line
    return tuple("--ioengine=null" if word == "--ioengine=sync" else word for word in line)


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse fio's output."""
    return fio.parse(stdout, exit_code, requested_s, node)


def _as_disk(params: Mapping[str, ParamValue]) -> Mapping[str, ParamValue]:
    places = {name: value for name, value in params.items() if name in _PLACES}
    resting = _arm_of(params) is Arm.REST
    rate = 1 if resting else {**DEFAULTS, **params}["rate_iops"]
    return {**places, "size": "4MiB", "jobs": 1 if resting else _WRITERS, "rate_iops": rate}


def _arm_of(params: Mapping[str, ParamValue]) -> Arm:
    return Arm(str({**DEFAULTS, **params}["arm"]))
