"""Only the hosts that a plan loads or guards can block it. The API is imitated, and so are the hosts' checks."""

import json
import shlex
import time
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from stressor.access.inventory.loader import open_inventory
from stressor.access.state.lifeline import DrillEntry, compute_access_digest, read_or_create_lifeline, record_drills
from stressor.base.common.checks import Check, CheckLevel
from stressor.base.errors import ConfigError, Refused, StressorError
from stressor.base.model.hosts import ExcludedNode, ExclusionReason
from stressor.engine.controller.effects import Finish
from stressor.load.preflight import host_identity
from stressor.load.preflight.checks.guard import ABORT_METHODS
from stressor.load.preflight.cluster_collector import ClusterChecker
from stressor.load.preflight.host_collector import HostInspector
from stressor.load.run import follow_up, preparation
from stressor.load.run import service as run_service
from stressor.main import stressor
from stressor.safety.cluster.lifeline_update import publish_inventory
from stressor.safety.storage.isolation import Isolation
from tests.load.plan.test_overview import INVENTORY
from tests.support.fitting_cluster import FittingCluster

pytestmark = [pytest.mark.slow, pytest.mark.ci]
PHASES = """\
suite: s
phases:
  - {name: everywhere, kind: cpu, placement: {role: worker}, hold: 10s, deadline: 60s}
  - {name: pair, kind: network, placement: {role: worker, count: 2}, hold: 10s, deadline: 90s}
  - {name: after-pair, kind: cpu, placement: {role: worker}, needs: [pair], hold: 10s, deadline: 60s}
  - {name: named, kind: cpu, placement: {nodes: [w1]}, hold: 10s, deadline: 60s}
  - {name: on-cp, kind: cpu, placement: {role: control_plane}, hold: 10s, deadline: 60s}
"""
KUBECONFIG = {
    "current-context": "c",
    "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
    "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
    "users": [{"name": "u", "user": {"token": "t"}}],
}
MIXED_SUITE = """\
suite: mixed
phases: [{from: cpu}, {from: memory}, {from: disk}, {from: network}, {from: control-plane}, {from: density}]
"""
CHECKS = frozenset({"login", "drill", "nodes", "placement", "snapshot"})
NO_LOGIN = Check("login").fail("no route", "check the address", "w1", code="login-no-route")


class RunStarted(StressorError):
    """Ends a run that passed all checks."""


class Operator:
    def __init__(self, cluster):
        self.cluster, self.host_findings, self.plan = cluster, [], None

    def invoke(self, command):
        self.plan = None
        return CliRunner().invoke(stressor, shlex.split(command.removeprefix("stressor ")))

    def start(self, command):
        """Return the plan that would run."""
        result = self.invoke(command)
        assert isinstance(result.exception, RunStarted), (result.exception, result.output)
        return self.plan

    def refuse(self, command):
        result = self.invoke(command)
        assert isinstance(result.exception, Refused), (result.exception, result.output)
        return result.exception

    def execute_run(self, request):
        self.plan = request.plan
        raise RunStarted

    def inspect_hosts(self, hosts):
        for host in hosts:
            yield host, tuple(finding for finding in self.host_findings if finding.host == host.name)

    def drill(self, *names):
        inventory = open_inventory(self.cluster.folder / "inventory.yaml")
        publish_inventory(self.cluster.folder, inventory)
        digests = {name: compute_access_digest(inventory.get_host(name)) for name in names}
        now_unix_s = time.time()
        methods = tuple(ABORT_METHODS)
        record_drills(self.cluster.folder, "c", [DrillEntry(n, now_unix_s, methods, d) for n, d in digests.items()])


@pytest.fixture
def operator(tmp_path, monkeypatch):
    cluster = FittingCluster(tmp_path).install(monkeypatch)
    operator = Operator(cluster)
    (tmp_path / "s.yaml").write_text(PHASES)
    (tmp_path / "mixed.yaml").write_text(MIXED_SUITE)
    (tmp_path / "kubeconfig").write_text(json.dumps(KUBECONFIG))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr(preparation, "_PREFLIGHT_CHECKS", CHECKS)
    monkeypatch.setattr(preparation, "verify_hosts_unlocked", lambda *_: None)
    monkeypatch.setattr(preparation, "connect_kube", lambda *_: cluster.kube)
    monkeypatch.setattr(run_service, "keep_standby_connections", lambda *_: nullcontext())
    monkeypatch.setattr(preparation.network_collector, "query_hypervisors", lambda *_: {})
    monkeypatch.setattr(preparation.ConfigCollector, "query_api_servers", lambda *_: None)
    monkeypatch.setattr(run_service, "execute_run", operator.execute_run)
    monkeypatch.setattr(ClusterChecker, "run", lambda checker: checker.check_cluster(cluster.kube))
    monkeypatch.setattr(HostInspector, "inspect_hosts", lambda _inspector, hosts: operator.inspect_hosts(hosts))
    for module in ("safety.cluster.identity", "load.preflight.service"):
        monkeypatch.setattr(f"stressor.{module}.open_cluster", lambda _inventory: cluster.kube)
    # w1 has never been drilled.
    operator.drill("cp1", "cp2", "cp3", "w2")
    return operator


def set_ready(cluster, name, status):
    cluster.get_node(name)["status"]["conditions"] = [{"type": "Ready", "status": status}]


def depart(cluster, name):
    del cluster.kube.api.objects[f"/api/v1/nodes/{name}"]


FAULTS = {
    ExclusionReason.NOT_READY: lambda cluster: set_ready(cluster, "w1", "Unknown"),
    ExclusionReason.CORDONED: lambda cluster: cluster.get_node("w1")["spec"].update(unschedulable=True),
    ExclusionReason.DEPARTED: lambda cluster: depart(cluster, "w1"),
    ExclusionReason.WINDOWS: lambda cluster: cluster.get_node("w1")["metadata"]["labels"].update(
        {"kubernetes.io/os": "windows"}
    ),
    ExclusionReason.NODE_CONDITION: lambda cluster: cluster.get_node("w1")["spec"].update(
        taints=[{"key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule"}]
    ),
}


@pytest.mark.parametrize("reason", FAULTS)
def test_i12_run_passes_over_an_unavailable_worker_and_lists_it(operator, reason):
    FAULTS[reason](operator.cluster)
    operator.host_findings.append(NO_LOGIN)
    plan = operator.start("run s.yaml --phases everywhere")
    assert (plan.steps[0].nodes, plan.guarded) == (("w2",), ("cp1", "cp2", "cp3", "w2"))
    assert plan.excluded_nodes == (ExcludedNode("w1", reason),)


@pytest.mark.parametrize("reason", FAULTS)
def test_named_node_is_not_passed_over(operator, reason):
    operator.drill("w1")
    assert operator.start("run s.yaml --phases named").steps[0].nodes == ("w1",)
    FAULTS[reason](operator.cluster)
    refusal = operator.refuse("run s.yaml --phases named")
    assert (refusal.code, "w1" in str(refusal)) == ("preflight-failed", True)
    assert str(refusal).startswith(f"{refusal.fields['problem']}\nNEXT ")
    assert str(refusal).endswith(f" {refusal.fields['next_command']}")


def test_i5_departed_worker_stays_in_the_lifeline_file(operator):
    depart(operator.cluster, "w1")
    operator.start("run s.yaml --phases everywhere")
    assert "w1" in [host.name for host in read_or_create_lifeline(operator.cluster.folder, "c").hosts]


@pytest.mark.parametrize("options", ["", "--exclude-node cp2"])
def test_i1_unready_control_plane_node_blocks_load_on_workers(operator, options):
    set_ready(operator.cluster, "cp2", "False")
    refusal = operator.refuse(f"run s.yaml --phases everywhere --exclude-node w1 {options}")
    assert "node cp2 is not ready" in str(refusal)


def test_i1_unready_worker_with_an_etcd_blocks(operator):
    with_etcd = "192.0.2.4, etcd_metrics_url: 'http://127.0.0.1:2381/metrics'}"
    operator.cluster.write_inventory(INVENTORY.replace("192.0.2.4}", with_etcd))
    set_ready(operator.cluster, "w1", "False")
    assert "node w1 is not ready" in str(operator.refuse("run s.yaml --phases on-cp"))


def test_nodes_outside_the_inventory_are_listed_and_do_not_block(operator):
    operator.cluster.kube.api.add_node("joining", ready="False")
    plan = operator.start("run s.yaml --phases on-cp")
    assert plan.excluded_nodes == (ExcludedNode("joining", ExclusionReason.NOT_READY),)


def test_worker_without_ssh_or_drill_blocks_only_a_plan_that_loads_it(operator):
    operator.host_findings.append(NO_LOGIN)
    assert operator.start("run s.yaml --phases on-cp").excluded_nodes == ()
    assert "--exclude-node w1" in " ".join(str(operator.refuse("run s.yaml --phases everywhere")).split())
    plan = operator.start("run s.yaml --phases everywhere --exclude-node w1")
    assert plan.excluded_nodes == (ExcludedNode("w1", ExclusionReason.OPERATOR),)


@pytest.mark.parametrize(
    ("args", "exit_code"),
    [("s.yaml --phases on-cp", 0), ("s.yaml --phases everywhere", 3), ("", 3), ("--exclude-node w1", 0)],
)
def test_preflight_warns_once_about_an_unused_worker(operator, args, exit_code):
    operator.host_findings.append(NO_LOGIN)
    result = operator.invoke(f"preflight {args} --only login --only drill")
    assert result.exit_code == exit_code, result.output
    assert ("WARN      w1: login: no route" in result.stdout) == (exit_code == 0)
    assert "w1: drill" not in result.stdout


@pytest.mark.parametrize("check", ["etcd-flags", "etcd-metrics", "leftovers"])
def test_etcd_or_a_guard_on_an_unused_worker_still_blocks(operator, check):
    operator.host_findings.append(Check(check).fail("found", "fix it", "w1", code="planted"))
    assert f"w1: {check}: found" in str(operator.refuse("run s.yaml --phases on-cp"))


def test_i11_unused_worker_that_is_another_machine_keeps_its_stored_route(operator, monkeypatch):
    mismatch = Check(host_identity.NAME).fail("another machine", "fix it", "w1", code="boot-id-mismatch")
    monkeypatch.setattr(host_identity, "_compare_hosts", lambda *_: (mismatch,))
    monkeypatch.setattr("stressor.safety.abort.kill.SshKiller.verify_abort_route", lambda _killer, _host: None)
    operator.cluster.write_inventory(INVENTORY.replace("192.0.2.4", "192.0.2.14").replace("192.0.2.5", "192.0.2.15"))
    result = operator.invoke("preflight s.yaml --phases on-cp --only boot-id -o json")
    assert {finding["level"] for finding in json.loads(result.stdout)["findings"]} == {CheckLevel.WARN}
    stored = {h.name: h.routes[0].address for h in read_or_create_lifeline(operator.cluster.folder, "c").hosts}
    assert (stored["w1"], stored["w2"]) == ("192.0.2.4", "192.0.2.15")


def test_i11_another_clusters_api_excuses_no_worker(operator):
    operator.cluster.write_inventory(
        INVENTORY.replace(
            "stressor_cluster: c,", "stressor_cluster: d, stressor_cluster_uid: 00000000-0000-4000-8000-000000000000,"
        )
    )
    depart(operator.cluster, "w1")
    assert "wrong cluster" in str(operator.refuse("run s.yaml --phases pair"))


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("--exclude-node w11", "no control-plane or worker host `w11`"),
        ("--phases named --exclude-node w1", "phase named names `w1`, which --exclude-node excludes"),
    ],
)
def test_unknown_or_named_node_cannot_be_excluded(operator, args, message):
    error = operator.invoke(f"plan s.yaml {args}").exception
    assert isinstance(error, ConfigError)
    assert message in str(error)


def test_i11_load_does_not_move_to_etcd_hosts_when_no_worker_remains(operator):
    operator.drill("w1")
    command = "run s.yaml --phases everywhere --set 'everywhere.placement={role: any, avoid_etcd: true}'"
    assert operator.start(command).steps[0].nodes == ("w1", "w2")
    for name in ("w1", "w2"):
        set_ready(operator.cluster, name, "False")
    assert operator.refuse(command).code == "too-few-nodes"


def test_i11_no_etcd_host_replaces_one_of_the_two_workers_of_smoke(operator):
    operator.drill("w1")
    assert operator.start("run smoke --phases network").steps[0].nodes == ("w1", "w2")
    set_ready(operator.cluster, "w1", "False")
    refusal = operator.refuse("run smoke")
    command = str(refusal).splitlines()[-1].strip()
    assert (refusal.code, command) == ("too-few-nodes", "stressor run smoke --phases cpu-ramp,memory,density")
    assert "no etcd host replaces an excluded worker" in str(refusal)


def test_optional_phase_with_too_few_nodes_is_not_measured(operator):
    set_ready(operator.cluster, "w1", "False")
    document = json.loads(operator.invoke("plan capacity --dry-run=server -o json").stdout)
    (network,) = document["plan"]["unmeasured"]
    assert (document["exit_code"], network["name"]) == (0, "network")
    assert "1 can take load: no load on w1 (NotReady)" in network["reason"]


def test_saved_plan_keeps_its_nodes_and_ignores_unused_ones(operator):
    set_ready(operator.cluster, "w1", "False")
    result = operator.invoke("plan s.yaml --phases everywhere --dry-run=server --out p.json")
    assert "EXCLUDED  no load on w1 (NotReady)" in result.stdout
    depart(operator.cluster, "w1")
    operator.cluster.kube.api.add_node("new")
    plan = operator.start("run p.json")
    assert (plan.steps[0].nodes, [node.name for node in plan.excluded_nodes]) == (("w2",), ["w1"])
    assert "cannot be changed in a saved plan" in str(operator.invoke("run p.json --exclude-node w2").exception)
    operator.cluster.get_node("w2")["status"]["nodeInfo"]["kubeletVersion"] = "v1.37.0"
    refusal = operator.refuse("run p.json")
    assert refusal.code == "plan-out-of-date"
    assert refusal.fields["next_command"].endswith("--out p.json --force")
    set_ready(operator.cluster, "w2", "False")
    assert "node w2 is not ready" in str(operator.refuse("run p.json"))


def test_follow_up_still_passes_over_a_worker_that_has_recovered(operator, monkeypatch):
    def finish_first_run(_request):
        set_ready(operator.cluster, "w1", "True")
        monkeypatch.setattr(run_service, "execute_run", operator.execute_run)
        return Finish(0, "done"), None

    operator.drill("w1")
    set_ready(operator.cluster, "w1", "False")
    monkeypatch.setattr(run_service, "execute_run", finish_first_run)
    monkeypatch.setattr(run_service, "evaluate_run", lambda _run, finish, _child, **_: (finish, (), None))
    monkeypatch.setattr(run_service, "record_verdict", lambda *_: True)
    monkeypatch.setattr(preparation, "find_stopped_soak", lambda _run: None)
    monkeypatch.setattr(preparation, "resume_run", lambda _run, source: (source, None))
    for name in ("find_journal", "read_journal", "read_requirements"):
        monkeypatch.setattr(preparation, name, lambda _: None)
    monkeypatch.setattr(follow_up, "is_follow_up_due", lambda *_: True)
    monkeypatch.setattr(follow_up, "restore_default_signals", lambda: None)
    monkeypatch.setattr(follow_up, "load_reservation", lambda *_: SimpleNamespace(verify=lambda: None))
    assert operator.start("run s.yaml --phases everywhere").steps[0].nodes == ("w2",)


def test_refusal_for_too_few_nodes_ends_with_a_command_that_starts(operator):
    depart(operator.cluster, "w1")
    refusal = operator.refuse("run s.yaml --phases everywhere,pair,after-pair,on-cp --reason x")
    command = str(refusal).splitlines()[-1].strip()
    assert (refusal.code, command) == ("too-few-nodes", "stressor run s.yaml --phases everywhere,on-cp --reason x")
    assert {step.phase for step in operator.start(command).steps} == {"everywhere", "on-cp"}


@pytest.mark.parametrize(
    ("options", "code"), [("", "preflight-failed"), ("--accept snapshot=x", "storage-not-isolated")]
)
def test_refused_suite_ends_with_a_command_that_starts(operator, options, code):
    """As after a plain `init`: no bystanders are declared, and there is no snapshot."""
    operator.cluster.write_inventory(INVENTORY.replace(" stressor_bystanders_none: a test,", ""))
    operator.cluster.isolation = Isolation.UNKNOWN
    operator.drill("w1")
    result = operator.invoke(f"run mixed.yaml {options} -o json")
    document = json.loads(result.stdout)
    assert document["code"] == code
    assert str(result.exception).endswith(f"\n          {document['other_phases_command']}")
    assert "--phases" not in document["message"]
    kinds = {step.kind for step in operator.start(document["other_phases_command"]).steps}
    assert kinds == {"cpu", "memory", "network", "density"}


def test_failure_of_the_whole_run_offers_no_other_phases(operator):
    operator.drill("w1")
    operator.host_findings.append(replace(NO_LOGIN, host="cp1"))
    assert "--phases" not in str(operator.refuse("run mixed.yaml"))
