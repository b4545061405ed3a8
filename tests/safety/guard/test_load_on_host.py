"""A real guard detects and kills load outside pods, and prevents it from restarting.

There is no systemd to create the scope, so the load runs in a separate mount namespace instead.
"""

import itertools
import queue
import threading
import time
from pathlib import Path

import pytest

from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostState, LoadResult, Verdict
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.workloads.control_plane.etcdctl_driver import Etcdctl, EtcdctlLoadDriver
from stressor.safety.guard.protocol import WatchReport, parse_guard_line
from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import GuardClient, start_guard
from tests.safety.guard.trees import eventually, new_run_id
from tests.support.fake_clock import ManualClock
from tests.support.fake_member_host import EXEC_AFTER_OPTIONS, make_local_runner, write_fake_program
from tests.support.fake_ssh import FakeHost, FakeRemote

pytestmark = pytest.mark.slow
HOST = Host("n1", ())
STEP = make_step(kind="control_plane", nodes=("n1",), hold_s=60.0, deadline_s=50.0)


def count_load_processes(client: GuardClient, number: int) -> int:
    client.request(f"{number} watch")
    report = parse_guard_line(client.wait_for(f"! watch {number} "))
    assert isinstance(report, WatchReport)
    return report.processes or 0


@pytest.mark.ci
def test_i3_guard_kills_host_load_and_tombstone_blocks_restart(state: Path, tmp_path: Path) -> None:
    run = new_run_id()
    apart = EXEC_AFTER_OPTIONS.replace("exec", "exec unshare --mount --propagation private")
    write_fake_program(tmp_path, "systemd-run", apart)
    script = 'case "$*" in *" check perf "*) : >"$0.started"; exec sleep 45 ;; esac'
    etcdctl = write_fake_program(tmp_path, "etcdctl", script)
    here = make_local_runner(tmp_path)
    machine = FakeHost(HOST, {("sh",): here, ("env",): here, ("systemd-run",): here})
    events = queue.SimpleQueue[ev.Event]()
    loads = EtcdctlLoadDriver(
        make_plan(STEP, run=run),
        ManualClock(epoch_s=time.time()),
        events,
        {"n1": Etcdctl(HOST, (str(etcdctl), "--endpoints=one"))},
        (),
        lambda _: FakeRemote(machine),
        lambda *_: None,
        str(state),
    )

    def wait_for_result() -> LoadResult:
        event = events.get(timeout=40.0)
        assert isinstance(event, ev.LoadFinished)
        return event.result

    with start_guard(state, GuardShell.AUTO) as client:
        client.arm(run)
        numbers = itertools.count(2)
        loads.start(STEP, "n1", threading.Event(), time.time())
        # Until then the entry point's short-lived children are counted too.
        assert eventually((tmp_path / "etcdctl.started").exists, within_s=30)
        assert eventually(lambda: count_load_processes(client, next(numbers)) > 1, within_s=30)
        proof = client.kill(next(numbers))
        assert (proof.state, proof.stopped > 1) == (HostState.STOPPED, True)
        assert "killed (SIGKILL)" in wait_for_result().problems[0]
        loads.start(STEP, "n1", threading.Event(), time.time())
        again = wait_for_result()
    assert again.verdict is Verdict.UNKNOWN
    assert again.problems[0].endswith("the run was stopped on this host")
