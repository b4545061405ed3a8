"""A real guard detects and kills load outside pods, and prevents it from restarting.

There is no systemd to create the scope, so the load runs in a separate mount namespace instead.
"""

import itertools
import queue
import threading
import time
from pathlib import Path

import pytest

from stressor.core import events as ev
from stressor.engine.etcdctl import Etcdctl
from stressor.engine.host_load import EtcdctlLoadDriver
from stressor.guard.protocol import WatchReport, parse
from stressor.guard.script import Shell
from stressor.model import Host, HostState, LoadResult, Verdict
from stressor.testing.clock import ManualClock
from stressor.testing.remote import FakeHost, FakeRemote
from stressor.testing.story import a_plan, one_step
from tests.engine.member_host import OTHER_WORDS, locally, program
from tests.guard.client import GuardClient, guard
from tests.guard.trees import eventually, fresh_run

pytestmark = pytest.mark.slow
HOST = Host("n1", ())
STEP = one_step(kind="control_plane", nodes=("n1",), hold_s=60.0, deadline_s=50.0)


def processes(client: GuardClient, number: int) -> int:
    client.ask(f"{number} watch")
    report = parse(client.wait_for(f"! watch {number} "))
    assert isinstance(report, WatchReport)
    return report.processes or 0


@pytest.mark.ci
def test_i3_a_guard_ends_it_and_its_tombstone_keeps_the_next_one_out(state: Path, tmp_path: Path) -> None:
    run = fresh_run()
    apart = OTHER_WORDS.replace("exec", "exec unshare --mount --propagation private")
    program(tmp_path, "systemd-run", apart)
    script = 'case "$*" in *" check perf "*) : >"$0.started"; exec sleep 45 ;; esac'
    etcdctl = program(tmp_path, "etcdctl", script)
    here = locally(tmp_path)
    machine = FakeHost(HOST, {("sh",): here, ("env",): here, ("systemd-run",): here})
    events = queue.SimpleQueue[ev.Event]()
    loads = EtcdctlLoadDriver(
        a_plan(STEP, run=run),
        ManualClock(epoch_s=time.time()),
        events,
        {"n1": Etcdctl(HOST, (str(etcdctl), "--endpoints=one"))},
        (),
        lambda _: FakeRemote(machine),
        lambda *_: None,
        str(state),
    )

    def ended() -> LoadResult:
        event = events.get(timeout=40.0)
        assert isinstance(event, ev.LoadFinished)
        return event.result

    with guard(state, Shell.AUTO) as client:
        client.arm(run)
        numbers = itertools.count(2)
        loads.start(STEP, "n1", threading.Event(), time.time())
        # Until then the entry point's short-lived children are counted too.
        assert eventually((tmp_path / "etcdctl.started").exists, within_s=30)
        assert eventually(lambda: processes(client, next(numbers)) > 1, within_s=30)
        proof = client.kill(next(numbers))
        assert (proof.state, proof.stopped > 1) == (HostState.STOPPED, True)
        assert "killed (SIGKILL)" in ended().problems[0]
        loads.start(STEP, "n1", threading.Event(), time.time())
        again = ended()
    assert again.verdict is Verdict.UNKNOWN
    assert again.problems[0].endswith("the run was stopped here")
