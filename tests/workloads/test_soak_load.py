"""Soak load: parameters, command lines, and outputs recorded from stress-ng 0.15.06 and fio 3.33.

The recordings lack the lines that name their machine, and have the container's paths.
"""

import subprocess
from pathlib import Path

import pytest

from stressor.model import ParamValue, Verdict
from stressor.workloads import disk, memory, soak, soak_disk

FIXTURES = Path(__file__).parent / "fixtures" / "stress_ng"
LEVELS: dict[str, ParamValue] = {"workers": 2, "load": "50%", "bytes": "1GiB"}


def recorded(name: str) -> str:
    return (FIXTURES / f"{name}.txt").read_text()


def test_one_tool_makes_both_loads() -> None:
    assert " ".join(soak.argv(LEVELS, 65.0)) == (
        "stress-ng --cpu 2 --cpu-load 50 --vm 1 --vm-bytes 1073741824b --vm-method write64"
        " --vm-madvise normal --vm-keep --vm-hang 5 --timeout 65s --keep-name --no-oom-adjust"
        " --temp-path /stressor --metrics-brief --verbose"
    )


def test_its_pod_may_use_what_both_loads_may() -> None:
    needs = soak.needs(LEVELS)
    assert needs.cpu_limit_cores == 3.0
    assert (needs.held_bytes, needs.memory_limit_bytes) == (
        2**30,
        memory.needs(LEVELS | {"bytes": "1GiB"}).memory_limit_bytes,
    )
    assert needs.host_path is None


def test_mistakes_of_both_are_told_at_once() -> None:
    told = soak.validate_params({"workers": 0, "bytes": "40%", "rate_iops": 10})
    assert len(told) == 3
    assert "unknown parameter `rate_iops`" in told[2]


def test_both_loads_have_to_be_there() -> None:
    text = recorded("soak-normal")
    result = soak.parse(text, 0, 7.0, "w-1")
    assert (result.verdict, result.problems) == (Verdict.PASS, ())
    assert result.metrics["cpu_bogo_ops_count"] == 1067
    assert result.metrics["written_bytes"] == 32 * 2**20
    assert result.metrics["cpu_time_s"] == pytest.approx(0.97)
    for stressor in ("cpu", "vm"):
        without = "\n".join(line for line in text.splitlines() if f"] {stressor} " not in line)
        cut = soak.parse(without, 0, 7.0, "w-1")
        assert cut.verdict is Verdict.UNKNOWN
        assert cut.problems == (f"the output is missing or truncated: no metrics for the {stressor} stressor",)


def test_an_early_end_is_told_once() -> None:
    result = soak.parse(recorded("soak-normal"), 0, 60.0, "w-1")
    assert (result.verdict, result.problems) == (
        Verdict.UNKNOWN,
        ("ended early: ran 7.0 s of 60.0 s",),
    )


def test_a_disk_is_written_to_by_that_kind_alone() -> None:
    """Storage isolation is enforced by kind."""
    assert (soak.touches_storage, soak_disk.touches_storage) == (False, True)
    assert soak_disk.needs({"host_path": "/data"}).host_path == "/data"
    assert soak_disk.needs({"storage_class": "fast"}).storage_class == "fast"


def test_its_writes_keep_to_a_pace_whoever_gives_none() -> None:
    assert soak_disk.needs({}).ios_per_s == 10
    assert "--rate_iops=10" in soak_disk.argv({}, 60.0)


def test_mistakes_of_its_disk_part() -> None:
    both: dict[str, ParamValue] = {"host_path": "/a", "storage_class": "b"}
    assert soak_disk.validate_params(both) == ("`storage_class` and `host_path` are mutually exclusive",)
    assert soak_disk.validate_params({"size": "1B"}) == ("`size` must be 1MiB to 64GiB: '1B'",)
    assert len(soak_disk.validate_params({"profile": "write"})) == 1


def test_both_tools_have_their_own_command_line() -> None:
    params = {**LEVELS, "host_path": "/da ta", "size": "8MiB"}
    shell, flag, script, name, steady, *written = soak_disk.argv(params, 65.0)
    assert (shell, flag, name) == ("sh", "-c", "soak_disk")
    assert "da ta" not in script, "parameters must not be embedded in the script"
    assert steady.split() == list(soak.argv(LEVELS, 65.0))
    assert tuple(written) == disk.argv({"host_path": "/da ta", "size": "8MiB", "rate_iops": 10}, 65.0)


def test_the_output_of_two_tools_is_read_as_one_load() -> None:
    result = soak_disk.parse(recorded("soak-disk"), 0, 7.0, "w-1")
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
def test_each_tool_answers_for_itself(was: str, now: str, code: int | None, why: str) -> None:
    result = soak_disk.parse(recorded("soak-disk").replace(was, now), code, 7.0, "w-1")
    assert result.verdict is Verdict.UNKNOWN
    assert why in result.problems


@pytest.mark.parametrize(("steady", "written", "code"), [("true", "true", 0), ("false", "true", 1)])
def test_the_shell_waits_for_both_and_tells_how_they_ended(
    steady: str, written: str, code: int, tmp_path: Path
) -> None:
    """Two trivial programs replace the tools."""
    shell, flag, script, name, *_ = soak_disk.argv({}, 1.0)
    own = script.replace("/stressor/fio.json", str(tmp_path / "none"))
    done = subprocess.run((shell, flag, own, name, steady, written), capture_output=True, text=True, check=False)
    assert done.returncode == code
    assert done.stdout == f"ended: stress-ng {code}, fio 0\n"
