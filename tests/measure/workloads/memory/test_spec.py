"""The memory workload: parameters, command line, and output recorded from stress-ng 0.15.06.

`vm-killed`: the worker got SIGKILL three times, as from the OOM killer. `vm-nomem`: its address space was limited to
less than the requested amount. The recordings used another method, whose operations are smaller.
"""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base import memory_stress
from tests.support.param_errors import list_messages
from tests.support.paths import FIXTURE_DIR
from tests.support.phase_evidence import build_phase, build_step

FIXTURES = FIXTURE_DIR / "stress_ng"
MIB = 2**20


def read_fixture(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"bytes": "0B"}, "`bytes` must be 1MiB to 16TiB: '0B'"),
        ({"bytes": 4096}, "`bytes` must be 1MiB to 16TiB: 4096"),
        ({"byte": "1GiB"}, "unknown parameter `byte` (did you mean `bytes`?)"),
    ],
)
def test_invalid_parameters_are_reported(params: dict[str, ParamValue], text: str) -> None:
    assert list_messages(memory_stress.validate_params(params)) == (text,)


@pytest.mark.parametrize(("value", "is_valid"), [("40%", True), ("100%", True), ("0%", False), ("101%", False)])
def test_a_percentage_of_the_node_is_accepted_up_to_100(value: str, is_valid: bool) -> None:
    errors = () if is_valid else (f"`bytes` must be 1% to 100%: {value!r}",)
    assert list_messages(memory_stress.validate_params({"bytes": value})) == errors


def test_command_holds_requested_bytes() -> None:
    assert " ".join(memory_stress.build_command({"bytes": "4GiB"}, 65.0)[3:]) == (
        "hold_memory stress-ng --vm 1 --vm-bytes 4294967296b --vm-method rand-sum --vm-madvise normal --vm-keep"
        " --timeout 65s --cache-level 1 --keep-name --no-oom-adjust --temp-path /stressor"
        " --metrics-brief --verbose"
    )


@pytest.mark.parametrize(("size_mib", "workers", "filled_mib"), [(1, 1, 2), (931, 1, 932), (800, 3, 804)])
def test_each_worker_fills_whole_operations(size_mib: int, workers: int, filled_mib: int) -> None:
    assert f"{filled_mib * MIB}b" in memory_stress.build_command(
        {"bytes": f"{size_mib}MiB", "fill_workers": workers}, 5
    )


def test_its_limit_is_above_what_it_holds_and_its_request_far_below() -> None:
    needs = memory_stress.get_requirements({"bytes": "4GiB"})
    assert needs.held_bytes == 4096 * MIB
    assert needs.memory_limit_bytes == 4644 * MIB
    assert needs.memory_request_bytes == 32 * MIB


def test_a_normal_end_passes() -> None:
    result = memory_stress.parse_result(read_fixture("vm-normal"), 0, 7.0, "w-1")
    assert (result.node, result.verdict, result.problems) == ("w-1", Verdict.PASS, ())
    assert result.metrics["written_bytes"] == 400 * memory_stress.BYTES_PER_BOGO_OP
    assert (result.metrics["wall_s"], result.metrics["oom_kills_count"]) == (7.15, 0.0)


def test_oom_killed_worker_is_unknown_despite_work_done() -> None:
    text = read_fixture("vm-killed")
    assert "successful run completed" in text
    result = memory_stress.parse_result(text, 0, 6.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == ("the stress-ng worker was OOM-killed (3x)",)
    assert result.metrics["written_bytes"] > 0
    assert result.metrics["oom_kills_count"] == 3.0


def test_failed_allocation_is_unknown() -> None:
    result = memory_stress.parse_result(read_fixture("vm-nomem"), 0, 4.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == ("no work was done (possibly OOM-killed)",)


def test_a_terminated_run_that_says_success_is_unknown() -> None:
    result = memory_stress.parse_result(read_fixture("vm-sigterm"), 0, 20.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == ("ended early: ran 2.0 s of 20.0 s",)


@pytest.mark.parametrize("code", [137, 1, None])
def test_truncated_output_is_unknown_for_any_exit_code(code: int | None) -> None:
    result = memory_stress.parse_result(read_fixture("vm-normal")[:900], code, 7.0, "w-1")
    assert (result.verdict, result.metrics) == (Verdict.UNKNOWN, {})


def test_a_failed_stressor_fails() -> None:
    assert memory_stress.parse_result(read_fixture("vm-normal"), 2, 7.0, "w-1").verdict is Verdict.FAIL


def test_a_worker_killed_20_times_with_exit_0_makes_its_phase_invalid() -> None:
    """The recorded output, with 17 more kills."""
    lines = read_fixture("vm-killed").replace("OOM restarts: 3", "OOM restarts: 20").splitlines(True)
    index = next(index for index, line in enumerate(lines) if "child died" in line)
    result = memory_stress.parse_result(
        "".join(lines[:index] + 17 * lines[index : index + 2] + lines[index:]), 0, 6.0, "n1"
    )
    assert (result.verdict, result.metrics["oom_kills_count"]) == (Verdict.UNKNOWN, 20.0)
    phase_result = evaluate_phase(build_phase("memory", [replace(build_step(0, ["n1"]), results=(result,))]))
    assert phase_result.verdict is Verdict.UNKNOWN
    assert "step 0: n1: the stress-ng worker was OOM-killed (20x)" in phase_result.reasons
