"""`stressor run` with all of its real components, on unreachable hosts."""

import io
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from stressor import __version__
from stressor.cli.wiring import Api, Request, execute
from stressor.core.setups import Group, Topic, setup_of
from stressor.engine.etcdctl import Etcdctl
from stressor.errors import ExitCode, LockHeld
from stressor.journal import read
from stressor.lifeline import get_journal_path
from stressor.model import Host, Inventory, Role, Route, Step
from stressor.report.fold import fold
from stressor.testing.kube import FakeKube
from stressor.testing.story import HOSTS, a_plan, one_step
from tests.contract.kube.test_readyz import GOOD, login

pytestmark = pytest.mark.slow
SETUP = (Group(Topic.ETCD, ("cp",), (("version", "3.6.5"),)),)
NOWHERE = "https://127.0.0.1:1"


@pytest.fixture(autouse=True)
def signals() -> Iterator[None]:
    taken = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    before = [signal.getsignal(one) for one in taken]
    yield
    for one, handler in zip(taken, before, strict=True):
        signal.signal(one, handler)


def build_request(step: Step) -> Request:
    role = frozenset({Role.CONTROL_PLANE})
    routes = (Route("127.0.0.1", 1),)
    hosts = tuple(Host(name, routes, role, apiserver_url=NOWHERE) for name in HOSTS)
    members = HOSTS if step.leader else ()
    return Request(
        plan=a_plan(step, members=members),
        inventory=Inventory("c", hosts),
        api=Api(FakeKube(), login(GOOD, server=NOWHERE), "k", "c"),
        hostnames={name: name for name in HOSTS},
        slow_fsync_s=0.5,
        reason="",
        screen=io.StringIO(),
        setup=SETUP,
        versions={"n1": {"kubelet": "v1.34.2"}},
        etcdctls={host.name: Etcdctl(host, ("etcdctl",)) for host in hosts if host.name in members},
    )


@pytest.mark.parametrize(
    "step",
    [
        one_step(kind="cpu", params={"workers": 1, "load": "10%"}),
        one_step(kind="cpu", params={"workers": 1, "load": "10%"}, leader="cp"),
        one_step(kind="api", nodes=("cp",)),
    ],
    ids=["plain", "led", "api"],
)
def test_a_run_whose_hosts_cannot_be_armed_ends_before_any_load(
    step: Step, state: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(state))
    monkeypatch.setenv("STRESSOR_REVISION", "abc")
    finish, recovery = execute(build_request(step))
    assert (finish.exit_code, recovery) == (ExitCode.REFUSED, None)
    assert "could not be armed" in finish.summary
    journal = read(get_journal_path(state, "r1"))
    assert journal.header is not None
    assert (journal.header.version, journal.header.revision) == (__version__, "abc")
    told = {one.kind: one.data for one in journal.records}
    assert told["note.Versions"] == {"nodes": {"n1": {"kubelet": "v1.34.2"}}}
    assert setup_of(told["note.Setup"]) == SETUP
    kinds = {one.kind for one in journal.records}
    assert not kinds & {"effect.StartLoad", "effect.MoveLeader", "effect.GrantRequests"}
    assert told["note.VerdictRules"] == {"version": 2}


def test_report_shows_the_exit_code_of_a_run_that_found_the_lock_held(state, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(state))
    request = build_request(one_step(kind="cpu"))
    request.api.kube.acquire_lease(holder="other", run="r0", abort_command="", expires_s=60, deadline_s=1.0)
    with pytest.raises(LockHeld):
        execute(request)
    report = fold(read(get_journal_path(state, "r1")))
    assert (report.verdict, report.exit_code) == ("unknown", ExitCode.LOCK_HELD)
    assert "locked by other" in report.summary
