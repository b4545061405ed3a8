"""Writers on frozen storage cannot be killed, and every command reports that until it thaws."""

from collections.abc import Callable, Iterator

import pytest

from stressor.lab.paths import FREEZABLE_DIR
from tests.e2e.harness import LabHarness, RunProcess

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

Launch = Callable[..., RunProcess]
NODE = "node2"
BUDGET_S = 12


@pytest.fixture
def small_disk(bed: LabHarness) -> Iterator[str]:
    """A small filesystem on NODE that can be frozen. Cleanup does not search it (docs/limitations.md)."""
    yield FREEZABLE_DIR
    bed.stressor("lab", "heal")
    bed.ssh(NODE, "find", FREEZABLE_DIR, "-maxdepth", "1", "-name", "stressor-*", "-delete")


def test_writers_on_a_frozen_file_system_are_survivors_until_it_thaws(
    bed: LabHarness, small_disk: str, launch: Launch
) -> None:
    run = launch("disk", nodes=NODE, host_path=small_disk)
    run.wait_loading()
    assert bed.stressor("lab", "break", "fsfreeze", NODE).returncode == 0
    stuck = bed.stressor("abort", "--run", run.name, "--budget", str(BUDGET_S))
    assert stuck.returncode == 4, stuck.stdout + stuck.stderr
    assert f"{NODE}" in stuck.stdout
    assert "SURVIVORS" in stuck.stdout
    named = [line for line in stuck.stdout.splitlines() if "state D in " in line]
    assert any("fio" in line for line in named), stuck.stdout
    assert all(line.split("state D in ")[1].strip() not in ("", "-", "0") for line in named)
    assert run.wait_for_exit(120) == 98, run.read_output()
    assert "NOT PROVEN DEAD" in run.read_output(), run.read_output()
    # List threads, because the main thread is a zombie by now.
    threads = bed.ssh(NODE, "ps", "-eLo", "stat=,comm=").splitlines()
    assert [line for line in threads if line.startswith("D") and "fio" in line], threads
    assert bed.stressor("lab", "heal").returncode == 0
    again = bed.stressor("abort", "--run", run.name)
    assert again.returncode == 0, again.stdout + again.stderr
    assert not bed.list_marked_processes(NODE, run.name)
