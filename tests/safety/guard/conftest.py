"""Guard test fixtures: the supported shells and a private state directory."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from stressor.safety.guard.script import GuardShell


@pytest.fixture(params=[GuardShell.DASH, GuardShell.BUSYBOX, GuardShell.BASH], ids=str)
def shell(request: pytest.FixtureRequest) -> GuardShell:
    chosen: GuardShell = request.param
    return chosen


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """Never the real /run/stressor, where a test could collide with an armed guard."""
    return tmp_path / "state"


@pytest.fixture(autouse=True)
def remove_guard_cgroup() -> Iterator[None]:
    """A guard that a test ends with SIGKILL leaves its cgroup, empty."""
    yield
    for mount in ("/sys/fs/cgroup/cpu", "/sys/fs/cgroup/cpu,cpuacct", "/sys/fs/cgroup"):
        with suppress(OSError):
            (Path(mount) / "stressor-guard").rmdir()
