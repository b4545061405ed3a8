"""`stressor run` with all of its real components, on unreachable hosts."""

import io
import signal
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor import __version__
from stressor.access.state.lifeline import get_journal_path, get_lifeline_path, read_lifeline
from stressor.base.errors import ExitCode, LockHeld
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.plans import Step
from stressor.engine.journal.reader import read_journal
from stressor.lab.simulation.scenarios import HOSTS, make_plan, make_step
from stressor.load.run.execution import execute_run
from stressor.load.run.factory import ApiConnection, RunRequest
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import ClusterFacts
from stressor.measure.workloads.control_plane.etcdctl_driver import Etcdctl
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.config_snapshot import ConfigTopic, SettingsGroup, deserialize_snapshot
from tests.contract.kube.test_readyz import GOOD, login
from tests.support.fake_kube import FakeKube

pytestmark = pytest.mark.slow
SETUP = (SettingsGroup(ConfigTopic.ETCD, ("cp",), (("version", "3.6.5"),)),)
NOWHERE = "https://127.0.0.1:1"

CLUSTER_FACTS = ClusterFacts("uid", "k3s", ("v1.34.2",), (), (), ())


@pytest.fixture(autouse=True)
def restore_signal_handlers() -> Iterator[None]:
    signums = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    before = [signal.getsignal(item) for item in signums]
    yield
    for item, handler in zip(signums, before, strict=True):
        signal.signal(item, handler)


def build_request(step: Step) -> RunRequest:
    role = frozenset({Role.CONTROL_PLANE})
    routes = (Route("127.0.0.1", 1),)
    hosts = tuple(Host(name, routes, role, apiserver_url=NOWHERE) for name in HOSTS)
    members = HOSTS if step.leader else ()
    return RunRequest(
        plan=make_plan(step, members=members),
        inventory=Inventory("c", hosts),
        api=ApiConnection(FakeKube(), ApiServers(Inventory("c", hosts), login(GOOD, server=NOWHERE)), "k", "c"),
        hostnames={name: name for name in HOSTS},
        slow_fsync_s=0.5,
        reason="",
        screen=io.StringIO(),
        config_snapshot=SETUP,
        cluster_facts=CLUSTER_FACTS,
        versions={"n1": {"kubelet": "v1.34.2"}},
        etcdctls={host.name: Etcdctl(host, ("etcdctl",)) for host in hosts if host.name in members},
    )


@pytest.mark.parametrize(
    "step",
    [
        make_step(kind="cpu", params={"workers": 1, "load": "10%"}),
        make_step(kind="api", nodes=("cp",)),
    ],
    ids=["plain", "api"],
)
def test_run_ends_before_load_if_hosts_cannot_be_armed(
    step: Step, state: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(state))
    monkeypatch.setenv("STRESSOR_REVISION", "abc")
    finish, recovery = execute_run(build_request(step))
    assert (finish.exit_code, recovery) == (ExitCode.REFUSED, None)
    assert "could not be armed" in finish.summary
    journal = read_journal(get_journal_path(state, "r1"))
    assert journal.header is not None
    assert (journal.header.version, journal.header.revision) == (__version__, "abc")
    data_by_kind = {item.kind: item.data for item in journal.records}
    assert data_by_kind["note.Versions"] == {"nodes": {"n1": {"kubelet": "v1.34.2"}}}
    assert deserialize_snapshot(data_by_kind["note.Setup"]) == SETUP
    report = build_report(journal)
    assert (report.cluster_facts, report.unknown_kinds) == (CLUSTER_FACTS, ())
    kinds = {item.kind for item in journal.records}
    assert not kinds & {"effect.StartLoad", "effect.GrantRequests"}
    assert data_by_kind["note.VerdictRules"] == {"version": 4}


def test_soak_stores_its_resume_command_for_abort(state, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(state))
    monkeypatch.setattr("sys.argv", ["stressor", "run", "soak", "--for", "3m"])
    request = build_request(make_step(kind="soak", params={"workers": 1, "load": "10%", "bytes": "128MiB"}))
    execute_run(replace(request, plan=replace(request.plan, soak_for_s=180.0)))
    (entry,) = read_lifeline(get_lifeline_path(state, request.plan.cluster)).runs
    assert entry.resume_command == "stressor run soak --for 3m --resume r1"


def test_report_shows_the_exit_code_of_a_run_that_found_the_lock_held(state, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(state))
    request = build_request(make_step(kind="cpu"))
    request.api.kube.acquire_lease(holder="other", run="r0", abort_command="", expires_s=60, deadline_s=1.0)
    with pytest.raises(LockHeld):
        execute_run(request)
    report = build_report(read_journal(get_journal_path(state, "r1")))
    assert (report.verdict, report.exit_code) == ("unknown", ExitCode.LOCK_HELD)
    assert "locked by other" in report.summary
