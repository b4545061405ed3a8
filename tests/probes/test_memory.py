"""Parsing a host's memory state and OOM kills."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stressor.framing import parse_facts
from stressor.probes import memory as probe
from stressor.probes.memory import Memory

SHELLS = {"dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}
POD = "/kubepods/burstable/pod0d5c1f1e-7a52-4b3a-9c3f-2f8b5d6f1a11"
SLICE = "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod0d5c1f1e_7a52_4b3a.slice"


def read(*lines: str) -> Memory:
    facts = parse_facts(probe.NAME, "\n".join(("stressor-facts memory", *lines, "end memory", "")))
    assert facts is not None
    return probe.of(facts)


def kill(limit: str, task: str, pid: int) -> str:
    """Build a kernel log line as mm/oom_kill.c (dump_oom_summary) prints it."""
    where = f"oom_memcg={limit}" if limit else "global_oom"
    constraint = "CONSTRAINT_MEMCG" if limit else "CONSTRAINT_NONE"
    return (
        f"kill=[ 1234.567890] oom-kill:constraint={constraint},nodemask=(null),cpuset=/,"
        f"mems_allowed=0,{where},task_memcg={POD}/c0ffee,task={task},pid={pid},uid=65534"
    )


def test_figures_are_bytes_and_counts() -> None:
    found = read(
        "meminfo=MemTotal:       24683596 kB",
        "meminfo=MemAvailable:   24063120 kB",
        "vmstat=oom_kill 27",
    )
    assert found == Memory(24683596 * 1024, 24063120 * 1024, 27)


def test_what_is_missing_is_unknown_and_no_zero() -> None:
    assert read() == Memory(None, None, None)
    assert read("meminfo=MemTotal: x kB", "vmstat=oom_kill").oom_kills is None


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
def test_a_victim_of_its_own_limit_is_told_from_one_of_the_node(limit: str, whose: str) -> None:
    assert read(kill(limit, "etcd", 99)).killed == (f"{whose} etcd[99]",)


def test_a_name_may_have_commas_and_blanks_in_it() -> None:
    assert read(kill("", "a b,c", 7), "kill=[1.0] something else").killed == ("node a b,c[7]",)


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_this_machine_answers(shell: str) -> None:
    argv = [*SHELLS[shell], *probe.argv()[1:]]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=20)
    facts = parse_facts(probe.NAME, done.stdout)
    assert facts is not None
    found = probe.of(facts)
    assert (done.stderr, found.oom_kills is None) == ("", False)
    assert found.total_bytes is not None
    assert found.available_bytes is not None
    assert 0 < found.available_bytes < found.total_bytes


def test_the_script_is_clean_posix_sh() -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    done = subprocess.run(
        [shellcheck, "-s", "sh", "-"],
        input=probe.argv()[2],
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert (done.stdout, done.returncode) == ("", 0)
