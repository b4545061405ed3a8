"""Each host backstop in isolation: no run, no API, and one marked process on one node."""

import secrets
import time
from collections.abc import Iterator

import pytest

from stressor.access.ssh.base import Channel, Remote, TimedOut, Unreachable
from stressor.access.ssh.connect import connect
from stressor.safety.guard.script import build_guard_command
from tests.e2e.harness import LabHarness, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400), pytest.mark.ci]

NODE = "node2"
DEADLINE_S = 8.0


@pytest.fixture
def run(bed: LabHarness) -> Iterator[str]:
    """Start a marked process. Each test has a new run ID, because a disconnected guard keeps killing its run's load."""
    run = f"r{secrets.token_hex(4)}"
    args = ("unshare", "--mount", "sleep", "90")
    bed.ssh(NODE, "systemd-run", "--collect", "--unit=backstop", f"--setenv=STRESSOR_RUN={run}", *args)
    wait_for(lambda: True if bed.list_marked_processes(NODE, run) else None, 10.0, str)
    yield run
    clear_run(bed, run)


def clear_run(bed: LabHarness, run: str) -> None:
    script = 'systemctl stop "stressor-$1.timer" "stressor-late-$1.service" backstop.service; rm -rf "/run/stressor/$1"'
    bed.ssh(NODE, "sh", "-c", script, "sh", run)


def arm_guard(bed: LabHarness, run: str, deadline_s: float = DEADLINE_S) -> tuple[Channel, Remote]:
    """Arm a guard on NODE, and send it no heartbeats."""
    remote = connect(bed.inventory.get_host(NODE))
    channel = remote.open_channel(build_guard_command(), deadline_s=15)
    assert not isinstance(channel, Unreachable | TimedOut), channel
    channel.send(f"1 arm {run} {deadline_s:.0f} 60")
    lines: list[str] = []

    def check_armed() -> bool | None:
        lines.extend(channel.receive())
        return True if any(line.startswith("1 ok arm") for line in lines) else None

    wait_for(check_armed, 10.0, lambda: str(lines))
    return channel, remote


def measure_time_until_gone_s(bed: LabHarness, run: str, limit_s: float) -> float:
    began_s = time.monotonic()
    wait_for(lambda: None if bed.list_marked_processes(NODE, run) else True, limit_s, str)
    return time.monotonic() - began_s


def test_i2_host_timer_kills_without_guard(bed: LabHarness, run: str) -> None:
    """Guard killed before it can do anything: PID 1 kills at the deadline."""
    _connection = arm_guard(bed, run)
    kill = (
        'read -r pid start <"/run/stressor/$1/guard.pid"; '
        'all="$pid $(ps -o pid= --ppid "$pid" | tr "\\n" " ")"; kill -STOP $all; kill -9 $all'
    )
    bed.ssh(NODE, "sh", "-c", kill, "sh", run)
    assert bed.list_marked_processes(NODE, run), "killed together with the guard: the timer was not needed"
    assert measure_time_until_gone_s(bed, run, DEADLINE_S + 3.0) > 2.0


def test_i2_guard_deadline_kills_without_timer(bed: LabHarness, run: str) -> None:
    """Host timer stopped, channel open, beats not due: the guard kills at its deadline."""
    _connection = arm_guard(bed, run)
    bed.ssh(NODE, "systemctl", "stop", f"stressor-{run}.timer")
    assert bed.list_marked_processes(NODE, run)
    assert measure_time_until_gone_s(bed, run, DEADLINE_S + 3.0) > 2.0


def test_i2_closed_channel_kills_without_timer(bed: LabHarness, run: str) -> None:
    channel, _remote = arm_guard(bed, run, 60.0)
    bed.ssh(NODE, "systemctl", "stop", f"stressor-{run}.timer")
    assert bed.list_marked_processes(NODE, run)
    channel.close()
    assert measure_time_until_gone_s(bed, run, 4.0) < 4.0
