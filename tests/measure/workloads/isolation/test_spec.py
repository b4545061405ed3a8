"""The isolation workload: all arms run fio, and only the pulse writes to disk."""

import pytest

from stressor.base.model.plans import ParamValue
from stressor.measure.workloads.isolation import spec as isolation_spec
from stressor.measure.workloads.isolation.analysis import PulseArm
from tests.support.param_errors import list_messages


def build_arm_command(arm: PulseArm, **params: ParamValue) -> tuple[str, ...]:
    return isolation_spec.build_command({"arm": arm, "host_path": "/data", **params}, 4.0)


def test_a_sham_differs_from_a_pulse_by_its_engine_alone() -> None:
    pulse, sham = build_arm_command(PulseArm.PULSE), build_arm_command(PulseArm.SHAM)
    assert set(pulse) ^ set(sham) == {"--ioengine=sync", "--ioengine=null"}
    assert {"--numjobs=8", "--rate_iops=2", "--fdatasync=1", "--directory=/scratch"} < set(pulse)


def test_rest_uses_null_engine_at_minimum_rate() -> None:
    assert {"--ioengine=null", "--numjobs=1", "--rate_iops=1"} < set(build_arm_command(PulseArm.REST))


def test_pulse_rate_stays_below_probe_rate() -> None:
    assert isolation_spec.get_requirements({"arm": "pulse"}).ios_per_s == 16
    assert isolation_spec.get_requirements({"arm": "pulse", "rate_iops": 1}).ios_per_s == 8


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"arm": "pules"}, "`arm` must be one of rest, sham, pulse: 'pules'"),
        ({"rate_iops": 3}, "`rate_iops` must be 1 to 2: 3"),
        ({"host_path": "data"}, "`host_path` must be an absolute path: 'data'"),
        ({"jobs": 9}, "unknown parameter `jobs` (known: `arm`, `rate_iops`, `host_path`, `storage_class`)"),
    ],
)
def test_invalid_parameters_are_reported(params: dict[str, ParamValue], text: str) -> None:
    assert list_messages(isolation_spec.validate_params(params)) == (text,)


def test_valid_parameters_have_no_errors() -> None:
    assert isolation_spec.validate_params({}) == ()
    assert isolation_spec.validate_params({"arm": "sham", "storage_class": "fast"}) == ()
