"""The density workload: parameters, pod requirements and results."""

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.workloads.density import spec as density_spec
from stressor.measure.workloads.density.workload import WORKLOAD
from tests.support.param_errors import list_messages


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"pods": 1}, "`pods` must be 2 to 500: 1"),
        ({"cpu_request": "100"}, "`cpu_request` must be 1m to 64: '100'"),
        ({"cpu_request": True}, "`cpu_request` is not a CPU request: True; write it like 100m"),
        ({"memory_request": "1KiB"}, "`memory_request` must be 1MiB to 64GiB: '1KiB'"),
        ({"beyond_ceiling": 1}, "`beyond_ceiling` must be true or false: 1"),
        ({"startup_limit_s": "5s"}, "`startup_limit_s` is not a number of seconds: '5s'"),
        ({"pod": 5}, "unknown parameter `pod` (did you mean `pods`?)"),
    ],
)
def test_invalid_parameters_are_reported(params: dict[str, ParamValue], text: str) -> None:
    assert list_messages(density_spec.validate_params(params)) == (text,)


def test_valid_parameters_have_no_errors() -> None:
    assert density_spec.validate_params(density_spec.DEFAULTS) == ()
    assert density_spec.validate_params({"cpu_request": 0.25, "startup_limit_s": 30}) == ()


def test_pods_use_configured_requests_and_minimum_limits() -> None:
    needs = density_spec.get_requirements({"pods": 7, "cpu_request": "20m", "beyond_ceiling": True})
    assert (needs.pods, needs.cpu_request_cores, needs.may_wait) == (7, 0.02, True)
    assert needs.cpu_limit_cores == 0.5
    assert density_spec.get_requirements({"cpu_request": 2}).cpu_limit_cores == 2.0
    assert not density_spec.get_requirements({}).may_wait


def test_a_pod_sleeps_and_ends_by_itself() -> None:
    assert WORKLOAD.build_command({}, 20.0) == ("sleep", "20")
    assert WORKLOAD.build_command({}, 0.2) == ("sleep", "1")


@pytest.mark.parametrize(
    ("output", "code", "verdict", "problem"),
    [
        ("", 0, Verdict.PASS, ()),
        ("stressor-entry: not started: 7 s too late\n", 78, Verdict.FAIL, ("came up too late to start",)),
        ("stressor-entry: not started: the clock cannot be read\n", 78, Verdict.UNKNOWN, ("exited with status 78",)),
        ("", 137, Verdict.UNKNOWN, ("exited with status 137",)),
        ("", None, Verdict.UNKNOWN, ("the exit code is not known",)),
    ],
)
def test_pod_verdict_follows_exit_code_and_output(
    output: str, code: int | None, verdict: Verdict, problem: tuple[str, ...]
) -> None:
    result = density_spec.parse_result(output, code, 20.0, "n1")
    assert (result.node, result.verdict, result.problems) == ("n1", verdict, problem)
