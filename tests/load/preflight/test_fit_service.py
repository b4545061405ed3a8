"""The suite capacity fits itself to a cluster: it chooses nodes, and leaves out what cannot run safely."""

import json
import shlex
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.base.common.checks import Check, CheckLevel
from stressor.base.errors import Refused
from stressor.load.preflight import service as preflight_service
from stressor.load.preflight.checks.capacity import build_dry_run_manifests
from stressor.load.preflight.cluster_collector import check_plan_admission
from stressor.load.run import preparation
from stressor.load.run import service as run_service
from stressor.load.run.preparation import check_storage_isolation
from stressor.main import stressor
from stressor.measure.report.model import ClusterTopic
from stressor.safety.storage.isolation import Isolation
from tests.load.plan.test_overview import INVENTORY
from tests.support.fake_kube import ApiFault
from tests.support.fitting_cluster import MANAGED_INVENTORY, FittingCluster

PHASES = ["cpu", "memory", "api", "pods-held", "pod-starts", "disk", "network"]
RUN_DISK = "stressor run capacity --phases disk"
NO_BYSTANDERS = INVENTORY.replace(" stressor_bystanders_none: a test,", "")


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


def map_commands(fitted):
    """Return the command of each phase that is left out. All the others must still be planned."""
    plan = fitted.source.plan
    commands = {phase.name: phase.command for phase in plan.unmeasured}
    assert {step.phase for step in plan.steps} == {phase.name for phase in fitted.unfitted.suite.phases} - set(commands)
    return commands


def get_step(fitted, phase):
    return next(step for step in fitted.source.plan.steps if step.phase == phase)


def test_a_suitable_cluster_runs_every_phase(cluster):
    fitted = cluster.fit()
    assert [phase.name for phase in fitted.source.planned_phases] == PHASES
    assert (fitted.source.plan.unmeasured, fitted.notes, fitted.failures, fitted.problems) == ((), (), (), ())
    api = get_step(fitted, "api")
    assert (api.kind, api.params["servers"]) == ("api_distributed", "https://192.0.2.1:6443")
    assert fitted.source.plan.ramps["api"].rules.load_budget > 0


def test_a_suite_with_fixed_levels_is_only_sized(cluster):
    cluster.leaders = ("cp2",)
    fitted = cluster.fit("cpu-ramp.placement={role: control_plane, count: 1}", "cpu-ramp.params.cpu=50%", suite="cpu")
    assert (get_step(fitted, "cpu-ramp").nodes, fitted.source.written_suite) == (("cp1",), None)


@pytest.mark.parametrize(
    ("leaders", "node", "has_note"), [(("cp3",), "cp3", False), ((), "cp1", True), (("cp2", "cp3"), "cp1", True)]
)
def test_cpu_runs_on_the_leader_or_says_why_not(cluster, leaders, node, has_note):
    cluster.leaders = leaders
    fitted = cluster.fit(phases="cpu")
    step = get_step(fitted, "cpu")
    assert (step.nodes, step.control_plane_nodes, bool(fitted.notes)) == ((node,), (node,), has_note)
    assert set(fitted.standby_hosts) == set(fitted.widest_plan.steps[0].nodes) == {"cp1", "cp2", "cp3"}


@pytest.mark.parametrize(("is_cordoned", "node"), [(False, "w2"), (True, "w1")])
def test_memory_runs_on_the_smallest_schedulable_worker(cluster, is_cordoned, node):
    cluster.get_node("w2")["status"]["allocatable"]["memory"] = "3Gi"
    cluster.get_node("w2")["spec"]["unschedulable"] = is_cordoned
    assert get_step(cluster.fit(phases="memory"), "memory").nodes == (node,)


@pytest.mark.parametrize(
    ("state", "command"),
    [
        ({"isolation": Isolation.UNKNOWN}, f"{RUN_DISK} --set disk.ramp.to=IOPS --accept-unknown-storage REASON"),
        ({"isolation": Isolation.SHARED}, f"{RUN_DISK} --set 'disk.placement={{nodes: [NAME]}}'"),
        ({"isolation": Isolation.UNKNOWN, "has_storage_query_failed": True}, RUN_DISK),
        ({"has_scratch": False}, f"stressor preflight --prepare capacity && {RUN_DISK}"),
        ({"has_snapshot": False}, f"stressor etcd snapshot && {RUN_DISK}"),
    ],
)
def test_unsafe_storage_leaves_out_only_disk(cluster, state, command):
    vars(cluster).update(state)
    fitted = cluster.fit(phases="memory,disk")
    assert map_commands(fitted) == {"disk": command}
    assert "disk" in {step.phase for step in fitted.widest_plan.steps}


def test_accepted_storage_needs_a_typed_ceiling(cluster):
    cluster.isolation = Isolation.UNKNOWN
    accepted = {"phases": "disk", "accept_unknown_storage": "own SSD"}
    command = f"{RUN_DISK} --set disk.ramp.to=IOPS --accept-unknown-storage 'own SSD'"
    assert map_commands(cluster.fit(**accepted)) == {"disk": command}
    assert cluster.fit("disk.ramp.to=200", **accepted).source.plan.ramps["disk"].levels[-1].value == 200
    required = cluster.fit("disk.optional=false", **accepted)
    assert [failure.code for failure in required.failures] == ["storage-search-needs-ceiling"]


@pytest.mark.parametrize("state", [{"isolation": Isolation.SHARED}, {"has_storage_query_failed": True}])
def test_i11_a_reason_and_a_ceiling_do_not_cover_shared_or_unreadable_storage(cluster, state):
    vars(cluster).update({"isolation": Isolation.UNKNOWN, **state})
    assert list(map_commands(cluster.fit("disk.ramp.to=200", accept_unknown_storage="own SSD"))) == ["disk"]


def test_i11_a_proof_that_is_gone_at_the_start_refuses_the_default_ceiling(cluster):
    source = cluster.fit(phases="disk", accept_unknown_storage="own SSD").source
    assert check_storage_isolation(source.suite, source.inventory, "own SSD").pairs
    cluster.isolation = Isolation.UNKNOWN
    with pytest.raises(Refused, match="choose the search's ceiling"):
        check_storage_isolation(source.suite, source.inventory, "own SSD")


def test_undeclared_bystanders_leave_out_the_writers_with_the_init_command(cluster):
    cluster.write_inventory(NO_BYSTANDERS)
    fitted = cluster.fit()
    commands = map_commands(fitted)
    assert set(commands) == {"api", "pod-starts", "disk"}
    assert all("--no-bystanders REASON && stressor run capacity" in command for command in commands.values())
    assert fitted.notes == ()


def test_one_worker_leaves_out_network_and_none_leaves_only_cpu(cluster):
    cluster.write_inventory(INVENTORY.replace(", w2: {ansible_host: 192.0.2.5}", ""))
    assert map_commands(cluster.fit()) == {"network": "stressor run capacity --phases network"}
    cluster.write_inventory(INVENTORY.partition("workers:")[0])
    assert list(map_commands(cluster.fit())) == PHASES[1:]


@pytest.mark.parametrize(("state", "phase"), [({"available_mib": 600}, "memory"), ({"cpu_quota": "unreadable"}, "cpu")])
def test_a_node_that_is_full_or_unreadable_leaves_out_its_phase_or_refuses_a_required_one(cluster, state, phase):
    vars(cluster).update(state)
    fitted = cluster.fit(phases="cpu,memory")
    assert (list(map_commands(fitted)), fitted.problems) == ([phase], ())
    assert cluster.fit(f"{phase}.optional=false", phases=phase).problems


def test_a_policy_against_privileged_pods_leaves_out_disk_and_network(cluster):
    cluster.kube.api.rejections["Job"] = (403, "denied by a policy")
    assert list(map_commands(cluster.fit())) == ["disk", "network"]


def test_a_policy_that_rejects_every_namespace_leaves_out_no_phase_and_fails_preflight(cluster):
    cluster.kube.api.rejections = dict.fromkeys(("Namespace", "Job", "Pod"), (422, "the label owner is required"))
    fitted = cluster.fit()
    assert map_commands(fitted) == {}
    findings = check_plan_admission(fitted.source.plan, {}, cluster.kube)
    assert [finding.code for finding in findings if finding.level is CheckLevel.FAIL] == ["admission-rejected"]


def test_without_the_probe_no_objective_can_be_judged(cluster):
    cluster.kube.api.denied.add(("patch", "configmaps"))
    assert list(map_commands(cluster.fit())) == PHASES


def test_i11_an_api_that_does_not_answer_refuses_the_run_and_drops_no_phase(cluster):
    cluster.kube.api.inject_fault(ApiFault("GET", "/nodes", times=9))
    fitted = cluster.fit()
    assert (map_commands(fitted), len(fitted.problems)) == ({}, 1)


@pytest.mark.parametrize(
    ("plant", "reason"),
    [
        (lambda cluster: cluster.tools.pop("vegeta"), "vegeta is missing"),
        (lambda cluster: cluster.kube.api.denied.add(("create", "roles")), "not allowed to create roles"),
        (lambda cluster: cluster.db_mib.pop("cp3"), "the etcd on cp3 does not report"),
        (lambda cluster: cluster.write_inventory(INVENTORY.replace("//192.0.2.", "//127.0.0.")), "pods cannot reach"),
    ],
)
def test_api_falls_back_with_a_note(cluster, plant, reason):
    plant(cluster)
    fitted = cluster.fit(phases="cpu,api")
    step, (note,) = get_step(fitted, "api"), fitted.notes
    assert (step.kind, step.nodes, map_commands(fitted)) == ("api", ("cp1",), {})
    assert reason in note
    assert note.endswith("stressor run capacity --phases api")


@pytest.mark.slow
def test_the_fullest_member_sets_the_budget_and_a_full_one_allows_no_fallback(cluster):
    ample = cluster.fit(phases="api").source.plan.ramps["api"].rules.load_budget
    cluster.db_mib["cp2"] = 1500
    assert cluster.fit(phases="api").source.plan.ramps["api"].rules.load_budget < ample / 2
    cluster.db_mib["cp2"] = 2047
    assert map_commands(cluster.fit())["api"].startswith("stressor etcd compact")
    assert [failure.code for failure in cluster.fit("api.optional=false").failures] == ["etcd-space-insufficient"]


@pytest.mark.parametrize("phase", ["api", "pod-starts"])
def test_searches_that_write_end_at_half_of_the_free_quota(cluster, phase):
    cluster.db_mib["cp2"] = 1024
    (margin,) = cluster.fit(phases=phase).source.plan.ramps[phase].rules.margins
    assert (margin.signal, margin.limit) == ("etcd_db_size_bytes", 1536 * 2**20)
    cluster.db_mib["cp2"] = 2040
    assert map_commands(cluster.fit())[phase].startswith("stressor etcd compact")


def test_servers_that_the_operator_sets_are_kept(cluster):
    fitted = cluster.fit("api.params.servers=https://192.0.2.3:6443", phases="api")
    assert get_step(fitted, "api").params["servers"] == "https://192.0.2.3:6443"


@pytest.mark.slow
def test_a_managed_cluster_runs_the_writers_only_with_a_reason(cluster):
    cluster.write_inventory(MANAGED_INVENTORY)
    commands = map_commands(cluster.fit())
    assert commands["api"] == "stressor run capacity --phases api --accept unwatched-etcd=REASON"
    assert commands["disk"] == f"{RUN_DISK} --accept unwatched-etcd=REASON --set disk.ramp.to=IOPS"
    assert commands.keys().isdisjoint({"cpu", "memory", "network"})
    fitted = cluster.fit(accept=("unwatched-etcd=staging",))
    step = get_step(fitted, "api")
    assert (list(map_commands(fitted)), step.kind, step.nodes) == (["disk"], "api", ("w1",))


def test_preflight_dry_runs_one_job_for_a_whole_search(cluster):
    plan = cluster.fit(phases="cpu").source.plan
    assert len(plan.steps) > 20
    assert [manifest["kind"] for manifest in build_dry_run_manifests(plan, "default", {})] == ["Namespace", "Job"]


@pytest.fixture
def findings(cluster, monkeypatch):
    """The findings of preflight's checks of hosts, which are not imitated."""
    planted = []
    monkeypatch.setattr(preflight_service, "run_preflight", lambda request: [("", (*planted, *request.fit_failures))])
    monkeypatch.setattr(preparation, "verify_hosts_unlocked", lambda _hosts, _connect: None)
    monkeypatch.setattr(run_service, "execute_run", lambda _request: pytest.fail("a run was started"))
    return planted


def test_a_run_with_nothing_left_exits_6_with_each_command(cluster, findings):
    cluster.isolation = Isolation.UNKNOWN
    result = CliRunner().invoke(stressor, [*shlex.split(RUN_DISK)[1:], "-o", "json"])
    document = json.loads(result.stdout)
    assert (result.exit_code, document["exit_code"], document["code"]) == (6, 6, "nothing-to-measure")
    (disk,) = document["unmeasured"]
    assert list(disk) == ["name", "kind", "reason", "command"]
    assert f"          {disk['command']}" in result.stderr.splitlines()
    assert not (cluster.folder / "runs").exists()


def test_a_failure_of_the_whole_run_refuses_it_even_if_nothing_is_left(cluster, findings):
    cluster.isolation = Isolation.UNKNOWN
    findings.append(Check("login").fail("refused", "fix the key", "cp1", code="login-failed"))
    result = CliRunner().invoke(stressor, shlex.split(RUN_DISK)[1:])
    assert result.exception.code == "preflight-failed"


def test_a_run_plans_and_prints_the_fitted_suite(cluster, findings, monkeypatch):
    cluster.isolation, cluster.leaders, requests = Isolation.UNKNOWN, ("cp2",), []

    def record_request(request):
        requests.append(request)
        raise Refused("the test ends here", code="test")

    monkeypatch.setattr(run_service, "execute_run", record_request)
    monkeypatch.setattr(preparation, "connect_kube", lambda *_: cluster.kube)
    monkeypatch.setattr(preparation, "verify_cluster_identity", lambda *_: None)
    monkeypatch.setenv("KUBECONFIG", str(cluster.folder / "kubeconfig"))
    kubeconfig = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "u", "user": {"token": "t"}}],
    }
    (cluster.folder / "kubeconfig").write_text(json.dumps(kubeconfig))
    result = CliRunner().invoke(stressor, ["run", "capacity", "--plain"])
    assert requests, result.exception
    plan = requests[0].plan
    assert ([phase.name for phase in plan.unmeasured], plan.steps[0].nodes) == (["disk"], ("cp2",))
    assert plan.ramps["api"].rules.load_budget > 0
    assert "SKIP      disk is not measured" in result.stderr
    (storage,) = requests[0].cluster_facts.list_findings(ClusterTopic.SHARED_STORAGE)
    assert "may share storage" in storage.text, "the comparison that left the phase out is recorded"


@pytest.mark.parametrize(("args", "exit_code"), [((), 0), (("--phases", "disk"), 3)])
def test_preflight_lists_what_is_left_out_and_fails_only_if_that_is_everything(cluster, findings, args, exit_code):
    cluster.isolation = Isolation.UNKNOWN
    findings.append(Check("pin").ok("matches"))
    result = CliRunner().invoke(stressor, ["preflight", "capacity", *args])
    assert (result.exit_code, "SKIP      disk is not measured" in result.stdout) == (exit_code, True)


@pytest.mark.slow
def test_a_phase_that_preparation_enables_is_no_longer_left_out(cluster):
    cluster.has_scratch = False
    fitted = cluster.fit()
    request = preflight_service.PreflightRequest(fitted.source.inventory, None, 0.5)
    cluster.has_scratch = True
    refitted = preflight_service.refit_suite(replace(request, fitted=fitted))
    assert (list(map_commands(fitted)), refitted.plan.unmeasured) == (["disk"], ())
