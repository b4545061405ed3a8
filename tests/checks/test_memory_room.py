"""The memory check: load must fit in available memory minus a reserve."""

import shutil
import subprocess

import pytest

from stressor.checks.base import Answer, Finding, Level, judge, parse_facts
from stressor.checks.memory_room import NAME, MemoryRoom
from stressor.model import Host
from tests.checks.readings import COLUMNS, framed

MIB = 2**20
SHELLS = {"dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


def found(held_mib: int, *lines: str) -> Finding:
    check = MemoryRoom({"cp-1": held_mib * MIB})
    (own,) = judge(check, Answer("cp-1", framed(NAME, *lines), 0.0, 0.1))
    assert max(len(own.text), len(own.remedy)) <= COLUMNS
    return own


def meminfo(total_mib: int, available_mib: int) -> tuple[str, str]:
    return f"MemTotal={total_mib * 1024} kB", f"MemAvailable={available_mib * 1024} kB"


@pytest.mark.parametrize(("total_mib", "available_mib", "most_mib"), [(4000, 3000, 2488), (64000, 40000, 33600)])
def test_what_must_be_left_grows_with_the_node(total_mib: int, available_mib: int, most_mib: int) -> None:
    node = meminfo(total_mib, available_mib)
    assert found(most_mib, *node).level is Level.PASS
    refused = found(most_mib + 1, *node)
    assert refused.level is Level.FAIL
    assert refused.remedy.startswith(f"set bytes: {most_mib}MiB or less")


def test_a_node_with_less_than_must_be_left_holds_nothing() -> None:
    assert found(1, *meminfo(1000, 300)).remedy.startswith("set bytes: 0MiB or less")


@pytest.mark.parametrize("lines", [(), ("MemTotal=4096000 kB",), ("MemAvailable=99999999",)])
def test_unknown_room_is_no_room(lines: tuple[str, ...]) -> None:
    refused = found(1, *lines)
    assert (refused.level, refused.unknown) == (Level.FAIL, True)


def test_a_host_that_holds_nothing_is_not_judged() -> None:
    assert found(0).level is Level.SKIP


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_this_machine_says_what_it_has(shell: str) -> None:
    argv = MemoryRoom({}).argv(Host("cp-1", ()))
    done = subprocess.run([*SHELLS[shell], *argv[1:]], capture_output=True, text=True, timeout=20)
    facts = parse_facts(NAME, done.stdout)
    assert facts is not None
    assert (sorted(facts.values), done.stderr) == (["MemAvailable", "MemTotal"], "")
    assert judge(MemoryRoom({"x": MIB}), Answer("x", done.stdout, 0.0, 0.1))[0].unknown is False
