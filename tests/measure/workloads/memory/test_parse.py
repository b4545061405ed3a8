"""Parsing a host's memory state and OOM kills."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stressor.base.common.framing import parse_facts
from stressor.measure.workloads.base import host_memory
from stressor.measure.workloads.base.host_memory import HostMemory
from stressor.measure.workloads.base.kernel_log import LoggedKill, OomLimit

SHELLS = {"dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}
POD = "/kubepods/burstable/pod0d5c1f1e-7a52-4b3a-9c3f-2f8b5d6f1a11"
SLICE = "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod0d5c1f1e_7a52_4b3a.slice"


def parse_lines(*lines: str) -> HostMemory:
    facts = parse_facts(host_memory.SCRIPT_NAME, "\n".join(("stressor-facts memory", *lines, "end memory", "")))
    assert facts is not None
    return host_memory.parse_host_memory(facts)


def build_kill_line(limit: str, task: str, pid: int) -> str:
    """Build a kernel log line as mm/oom_kill.c (dump_oom_summary) prints it."""
    where = f"oom_memcg={limit}" if limit else "global_oom"
    constraint = "CONSTRAINT_MEMCG" if limit else "CONSTRAINT_NONE"
    return (
        f"kill=[ 1234.567890] oom-kill:constraint={constraint},nodemask=(null),cpuset=/,"
        f"mems_allowed=0,{where},task_memcg={POD}/c0ffee,task={task},pid={pid},uid=65534"
    )


def test_sizes_are_converted_to_bytes() -> None:
    memory = parse_lines(
        "meminfo=MemTotal:       24683596 kB", "meminfo=MemAvailable:   24063120 kB", "vmstat=oom_kill 27"
    )
    assert memory == HostMemory(24683596 * 1024, 24063120 * 1024, 27)


def test_missing_values_are_unknown_not_zero() -> None:
    assert parse_lines() == HostMemory(None, None, None)
    assert parse_lines("meminfo=MemTotal: x kB", "vmstat=oom_kill").oom_kills is None


@pytest.mark.parametrize(
    ("limit", "whose"),
    [
        ("", "node"),
        ("/kubepods", "node"),
        ("/kubepods.slice", "node"),
        (POD, "own"),
        (f"{SLICE}/cri-containerd-ab.scope", "own"),
        ("/system.slice/backup.service", "own"),
    ],
)
def test_oom_kill_is_classified_by_cgroup(limit: str, whose: str) -> None:
    assert parse_lines(build_kill_line(limit, "etcd", 99)).killed == (f"{whose} etcd[99]",)


def test_task_name_may_contain_commas_and_spaces() -> None:
    assert parse_lines(build_kill_line("", "a b,c", 7), "kill=[1.0] something else").killed == ("node a b,c[7]",)


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_script_reports_this_machines_memory(shell: str) -> None:
    argv = [*SHELLS[shell], *host_memory.MEMORY_QUERY.argv[1:]]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=20)
    facts = parse_facts(host_memory.SCRIPT_NAME, done.stdout)
    assert facts is not None
    memory = host_memory.parse_host_memory(facts)
    assert (done.stderr, memory.oom_kills is None) == ("", False)
    assert memory.total_bytes is not None
    assert memory.available_bytes is not None
    assert 0 < memory.available_bytes < memory.total_bytes


def test_the_script_is_clean_posix_sh() -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    done = subprocess.run(
        [shellcheck, "-s", "sh", "-"],
        input=host_memory.MEMORY_QUERY.argv[2],
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert (done.stdout, done.returncode) == ("", 0)


@pytest.mark.parametrize(("limit", "whose"), [(POD, "own"), ("/kubepods", "node")])
def test_group_kill_lists_every_counted_victim(limit: str, whose: str) -> None:
    victims = ((7, "java"), (6, "sh"), (7, "java"))
    lines = [
        f"kill=[ 1234.6] Memory cgroup out of memory: Killed process {pid} ({name}) total-vm:1kB"
        for pid, name in victims
    ]
    killed = parse_lines(build_kill_line(limit, "java", 7), *lines).killed
    assert killed == (f"{whose} java[7]", f"{whose} sh[6]", f"{whose} java[7]")
    assert parse_lines(*lines).killed == (), "without a summary line, the limit is unknown"


@pytest.mark.parametrize(("limit", "stored"), [(OomLimit.NODE, "node a b[7]"), (OomLimit.OWN, "own a b[7]")])
def test_oom_victim_is_stored_as_released_and_read_back(limit: OomLimit, stored: str) -> None:
    assert host_memory.format_oom_victim(LoggedKill("a b", "7", limit)) == stored
    assert host_memory.parse_oom_victim(stored) == (limit, "a b[7]")


def test_oom_victim_in_another_format_has_no_limit() -> None:
    assert host_memory.parse_oom_victim("java[7]") == (None, "java[7]")
