"""When the run's process dies, hangs or is suspended, the guards stop the load."""

import signal
import time
from collections.abc import Callable

import pytest

from tests.e2e.harness import LabHarness, RunProcess

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

Launch = Callable[..., RunProcess]

BEAT_TIMEOUT_S = 5.0
RECORDS_S = 1.0
"""Between two samples, and so between two records of a quiet run."""
POLL_S = 1.5
"""Time to poll two hosts over new connections on two busy cores."""


@pytest.mark.ci
def test_i2_sigkill_of_run_ends_load_within_heartbeat_timeout(bed: LabHarness, launch: Launch) -> None:
    run = launch("disk", jobs=2)
    run.wait_loading()
    run.signal(signal.SIGKILL)
    run.wait_gone(("node1", "node2"), BEAT_TIMEOUT_S + 1.0 + POLL_S)


def test_i2_hung_controller_stops_heartbeats_and_load_ends(bed: LabHarness, launch: Launch) -> None:
    run = launch("disk", "--debug-hang-after", "25", jobs=2)
    run.wait_loading()
    last_s = wait_until_hung(run)
    limit_s = RECORDS_S + BEAT_TIMEOUT_S + 1.0 + POLL_S
    run.wait_gone(("node1", "node2"), limit_s - (time.monotonic() - last_s))
    assert run.process.poll() is None, "the controller should hang, not exit"


def wait_until_hung(run: RunProcess) -> float:
    """Wait until the debug hook silences the journal, and return the monotonic time of its last record."""
    count, last_s = 0, time.monotonic()
    end_s = last_s + 60
    while time.monotonic() < end_s:
        record_count = len(run.list_kinds())
        if record_count != count:
            count, last_s = record_count, time.monotonic()
        elif time.monotonic() - last_s > 3 * RECORDS_S:
            return last_s
        time.sleep(0.3)
    raise AssertionError("the controller never fell silent")


@pytest.mark.ci
def test_i3_a_stopped_and_continued_run_starts_nothing(bed: LabHarness, launch: Launch) -> None:
    run = launch("cpu")
    run.wait_loading()
    run.signal(signal.SIGSTOP)
    run.wait_gone(("node1", "node2"), 10.0)
    time.sleep(2.0)
    run.signal(signal.SIGCONT)
    assert run.wait_for_exit() in (98, 99), run.read_output()
    for _ in range(4):
        assert all(not bed.list_marked_processes(host, run.name) for host in bed.load_hosts)
        time.sleep(0.5)
