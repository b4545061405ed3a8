"""Soak load: parameters, command lines, and outputs recorded from stress-ng 0.15.06 and fio 3.33.

The recordings lack the lines that name their machine, and have the container's paths.
"""

import subprocess
from pathlib import Path

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.registry import get_workload
from stressor.measure.soak import disk_spec as soak_disk_spec
from stressor.measure.soak import spec as soak_spec
from stressor.measure.workloads.base import disk_job, memory_stress
from tests.support.param_errors import list_messages
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "stress_ng"
LEVELS: dict[str, ParamValue] = {"workers": 2, "load": "50%", "bytes": "1GiB"}


def read_fixture(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


def test_one_tool_makes_both_loads() -> None:
    assert " ".join(word for word in soak_spec.build_command(LEVELS, 65.0) if "\n" not in word) == (
        "busybox sh -c pace_cpu 2 100 65 5 sh -c hold_memory"
        " stress-ng --cpu 2 --vm 1 --vm-bytes 1073741824b --vm-method rand-sum"
        " --vm-madvise normal --vm-keep --timeout 65s --cache-level 1 --keep-name --no-oom-adjust"
        " --temp-path /stressor --metrics-brief --verbose"
    )


def test_pod_limits_cover_cpu_and_memory_load() -> None:
    needs = soak_spec.get_requirements(LEVELS)
    assert needs.cpu_limit_cores == 3.0
    assert needs.held_bytes == 2**30
    assert needs.memory_limit_bytes > memory_stress.get_requirements(LEVELS).memory_limit_bytes
    assert needs.host_path is None


def test_cpu_and_memory_errors_are_reported_together() -> None:
    errors = list_messages(soak_spec.validate_params({"workers": 0, "bytes": "much", "rate_iops": 10}))
    assert len(errors) == 3
    assert "unknown parameter `rate_iops`" in errors[2]


def test_missing_cpu_or_memory_metrics_give_unknown() -> None:
    text = read_fixture("soak-normal")
    result = soak_spec.parse_result(text, 0, 7.0, "w-1")
    assert (result.verdict, result.problems) == (Verdict.PASS, ())
    assert result.metrics["cpu_bogo_ops_count"] == 1067
    assert result.metrics["written_bytes"] == 32 * memory_stress.BYTES_PER_BOGO_OP
    assert result.metrics["cpu_time_s"] == pytest.approx(0.97)
    for stressor in ("cpu", "vm"):
        without = "\n".join(line for line in text.splitlines() if f"] {stressor} " not in line)
        cut = soak_spec.parse_result(without, 0, 7.0, "w-1")
        assert cut.verdict is Verdict.UNKNOWN
        assert cut.problems == (f"the output is missing or truncated: no metrics for the {stressor} stressor",)


def test_early_end_is_reported_once() -> None:
    result = soak_spec.parse_result(read_fixture("soak-normal"), 0, 60.0, "w-1")
    assert (result.verdict, result.problems) == (Verdict.UNKNOWN, ("ended early: ran 7.0 s of 60.0 s",))


def test_only_soak_disk_touches_storage() -> None:
    """Storage isolation is enforced by kind."""
    assert (get_workload("soak").touches_storage, get_workload("soak_disk").touches_storage) == (False, True)
    assert soak_disk_spec.get_requirements({"host_path": "/data"}).host_path == "/data"
    assert soak_disk_spec.get_requirements({"storage_class": "fast"}).storage_class == "fast"


def test_soak_disk_is_rate_limited_by_default() -> None:
    assert soak_disk_spec.get_requirements({}).ios_per_s == 10
    assert "--rate_iops=10" in " ".join(soak_disk_spec.build_command({}, 60.0)).split()


def test_invalid_disk_parameters_are_reported() -> None:
    both: dict[str, ParamValue] = {"host_path": "/a", "storage_class": "b"}
    assert list_messages(soak_disk_spec.validate_params(both)) == (
        "`storage_class` and `host_path` are mutually exclusive",
    )
    assert list_messages(soak_disk_spec.validate_params({"size": "1B"})) == ("`size` must be 1MiB to 64GiB: '1B'",)
    assert len(soak_disk_spec.validate_params({"profile": "write"})) == 1


def test_both_commands_are_passed_as_arguments() -> None:
    params = {**LEVELS, "host_path": "/da ta", "size": "8MiB"}
    shell, flag, script, name, written, *steady = soak_disk_spec.build_command(params, 65.0)
    assert (shell, flag, name) == ("sh", "-c", "soak_disk")
    assert "da ta" not in script, "parameters must not be embedded in the script"
    assert steady == list(soak_spec.build_command(LEVELS, 65.0))
    disk_command = disk_job.build_command({"host_path": "/da ta", "size": "8MiB", "rate_iops": 10}, 65.0)
    assert tuple(written.split()) == disk_command


def test_the_output_of_two_tools_is_read_as_one_load() -> None:
    result = soak_disk_spec.parse_result(read_fixture("soak-disk"), 0, 7.0, "w-1")
    assert result.verdict is Verdict.PASS
    assert {"cpu_bogo_ops_count", "written_bytes", "fdatasync_p95_s"} <= result.metrics.keys()


@pytest.mark.parametrize(
    ("was", "now", "code", "problem"),
    [
        ("stress-ng 0, fio 0", "stress-ng 0, fio 1", 1, "exit code 1: fio reported an error"),
        ("stress-ng 0, fio 0", "stress-ng 3, fio 0", 3, "exit code 3: stress-ng lacked a resource"),
        ("ended: stress-ng 0, fio 0", "", 0, "the output is truncated"),
        ("ended: stress-ng 0, fio 0", "", 137, "exit code 137: killed (SIGKILL)"),
        ("", "", 137, "exit code 137: killed (SIGKILL)"),
        ("", "", None, "the exit code is not known"),
    ],
)
def test_exit_code_is_attributed_to_the_right_tool(was: str, now: str, code: int | None, problem: str) -> None:
    result = soak_disk_spec.parse_result(read_fixture("soak-disk").replace(was, now), code, 7.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert problem in result.problems


@pytest.mark.parametrize(("steady", "written", "code"), [("true", "true", 0), ("false", "true", 1)])
def test_shell_waits_for_both_tools_and_prints_exit_codes(steady: str, written: str, code: int, tmp_path: Path) -> None:
    """Two trivial programs replace the tools."""
    shell, flag, script, name, *_ = soak_disk_spec.build_command({}, 1.0)
    local_script = script.replace("/stressor/fio.json", str(tmp_path / "none"))
    done = subprocess.run(
        (shell, flag, local_script, name, written, steady), capture_output=True, text=True, check=False
    )
    assert done.returncode == code
    assert done.stdout == f"ended: stress-ng {code}, fio 0\n"
