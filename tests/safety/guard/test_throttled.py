"""SIGKILL waits for outstanding I/O, so I/O limits are removed first."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import run_one_shot_kill, start_guard
from tests.safety.guard.disks import mount_small_disk
from tests.safety.guard.test_reading import SHELLS, run_guard_functions
from tests.safety.guard.trees import (
    FREEZER,
    eventually,
    new_run_id,
    read_process_state,
    start_process_tree,
    temporary_cgroup,
)

pytestmark = pytest.mark.slow

BLKIO = Path("/sys/fs/cgroup/blkio")
LIMIT_BPS = 131072
OUTSTANDING_S = 64
"""How long the write takes under the limit. Longer than any timeout here."""


@contextmanager
def throttle_writes(mount: Path) -> Iterator[tuple[Path, Path]]:
    """A blkio cgroup that writes slowly to the disk below `mount`, and the file that says so."""
    device = os.stat(mount).st_dev
    name = f"{os.major(device)}:{os.minor(device)}"
    with temporary_cgroup(BLKIO) as limited:
        limit = limited / "blkio.throttle.write_bps_device"
        limit.write_text(f"{name} {LIMIT_BPS}")
        try:
            yield limited, limit
        finally:
            limit.write_text(f"{name} 0")


@pytest.mark.parametrize("by_guard", [True, False], ids=["guard", "cold"])
@pytest.mark.serial
def test_load_behind_an_io_limit_dies_at_once(state: Path, shell: GuardShell, by_guard: bool) -> None:
    run, size = new_run_id(), LIMIT_BPS * OUTSTANDING_S
    with (
        mount_small_disk() as (mount, _),
        throttle_writes(mount) as (limited, limit),
        temporary_cgroup(FREEZER) as frozen,
    ):
        script = f"exec dd if=/dev/zero of={mount}/load bs={size} count=1 oflag=direct 2>/dev/null"
        with start_process_tree(env_run=run, volume_run=run, cgroups=[limited, frozen], script=script) as load:
            assert eventually(lambda: "D" in [read_process_state(pid) for pid in load.pids])
            if by_guard:
                with start_guard(state, shell) as client:
                    client.arm(run)
                    client.request("2 watch")
                    client.wait_for("! watch 2 ")
                    proof = client.kill(3)
                    assert proof.state is HostState.STOPPED
            else:
                code, lines, _ = run_one_shot_kill(state, run, shell)
                assert (code, "state=STOPPED" in lines[-1]) == (0, True)
            assert load.pids == []
            assert limit.read_text() == ""


IO_MAX = """\
8:0 rbps=131072 wbps=131072 riops=max wiops=max
259:3 rbps=max wbps=max riops=max wiops=120
"""


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_every_limit_of_io_max_is_lifted(shell: tuple[str, ...], tmp_path: Path) -> None:
    """`put` is stubbed, because a regular file, unlike io.max, would be truncated by the first write."""
    for name in ("pod", "pod/container"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "io.max").write_text(IO_MAX)
    script = (
        'put() { printf "%s %s\\n" "${1#"$BASE"/}" "$2"; }; '
        'BASE=$1; lift_io_limits_v2 "$1/pod" "$1/none" "$1/pod/container"'
    )
    free = "rbps=max wbps=max riops=max wiops=max"
    assert run_guard_functions(script, shell, str(tmp_path)).splitlines() == [
        f"{name}/io.max {device} {free}" for name in ("pod", "pod/container") for device in ("8:0", "259:3")
    ]
