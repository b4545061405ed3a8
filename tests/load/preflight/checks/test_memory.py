"""The memory check: load must fit in available memory minus a reserve."""

import shutil
import subprocess

import pytest

from stressor.base.common.checks import CheckFinding, CheckLevel, ScriptOutput, evaluate_check, parse_facts
from stressor.base.model.hosts import Host
from stressor.load.preflight.checks.capacity import MEMORY_CHECK, MemoryCheck
from tests.support.host_readings import MAX_MESSAGE_CHARS, frame_facts

MIB = 2**20
SHELLS = {"dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


def check_memory(held_mib: int, *lines: str) -> CheckFinding:
    check = MemoryCheck({"cp-1": held_mib * MIB})
    (finding,) = evaluate_check(check, ScriptOutput("cp-1", frame_facts(MEMORY_CHECK, *lines), 0.0, 0.1))
    assert max(len(finding.text), len(finding.remedy)) <= MAX_MESSAGE_CHARS
    return finding


def meminfo(total_mib: int, available_mib: int) -> tuple[str, str]:
    return f"MemTotal={total_mib * 1024} kB", f"MemAvailable={available_mib * 1024} kB"


@pytest.mark.parametrize(("total_mib", "available_mib", "most_mib"), [(4000, 3000, 2488), (64000, 40000, 33600)])
def test_memory_reserve_grows_with_the_node(total_mib: int, available_mib: int, most_mib: int) -> None:
    node = meminfo(total_mib, available_mib)
    assert check_memory(most_mib, *node).level is CheckLevel.PASS
    refused = check_memory(most_mib + 1, *node)
    assert refused.level is CheckLevel.FAIL
    assert refused.remedy.startswith(f"set bytes: {most_mib}MiB or less")


def test_node_below_the_reserve_allows_no_load() -> None:
    assert check_memory(1, *meminfo(1000, 300)).remedy.startswith("set bytes: 0MiB or less")


@pytest.mark.parametrize("lines", [(), ("MemTotal=4096000 kB",), ("MemAvailable=99999999",)])
def test_unknown_available_memory_fails(lines: tuple[str, ...]) -> None:
    refused = check_memory(1, *lines)
    assert (refused.level, refused.unknown) == (CheckLevel.FAIL, True)


def test_host_without_memory_load_is_skipped() -> None:
    assert check_memory(0).level is CheckLevel.SKIP


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_script_reads_meminfo_in_each_shell(shell: str) -> None:
    argv = MemoryCheck({}).build_command(Host("cp-1", ()))
    done = subprocess.run([*SHELLS[shell], *argv[1:]], capture_output=True, text=True, timeout=20)
    facts = parse_facts(MEMORY_CHECK, done.stdout)
    assert facts is not None
    assert (sorted(facts.values), done.stderr) == (["MemAvailable", "MemTotal"], "")
    assert evaluate_check(MemoryCheck({"x": MIB}), ScriptOutput("x", done.stdout, 0.0, 0.1))[0].unknown is False
