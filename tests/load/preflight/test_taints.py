"""Preflight and the server dry run on a cluster with a tainted control plane and two workers."""

from dataclasses import replace

import pytest

from stressor.base.common.checks import CheckLevel
from stressor.base.model.hosts import Host, Inventory, Role, Route, Taint
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.preview import check_plan_on_server
from stressor.load.plan.service import fetch_cluster_state, make_plan
from stressor.load.preflight.checks.capacity import build_dry_run_manifests
from stressor.load.preflight.cluster_collector import ClusterChecker
from tests.support.fake_kube import ApiFault, FakeKube

IMAGE = "localhost/load:1"
KUBEADM = "node-role.kubernetes.io/control-plane:NoSchedule"
ROLES = {**dict.fromkeys(("cp1", "cp2", "cp3"), Role.CONTROL_PLANE), **dict.fromkeys(("w1", "w2"), Role.WORKER)}
HOSTS = tuple(Host(name, (Route("10.9.0.1"),), frozenset({role})) for name, role in ROLES.items())
STOCK = Inventory("c", HOSTS, load_image=IMAGE)
CP1_IS_WORKER = replace(
    STOCK, hosts=(replace(HOSTS[0], roles=frozenset({Role.CONTROL_PLANE, Role.WORKER})), *HOSTS[1:])
)


def make_cluster(**taints):
    """`taints` replace those of a node, as `key=value:effect` separated by spaces. Only the
    workers have the load image."""
    kube = FakeKube()
    for name, role in ROLES.items():
        control_plane = role is Role.CONTROL_PLANE
        images = (("pause:1",),) if control_plane else ((IMAGE,),)
        kube.api.add_node(name, control_plane=control_plane, images=images)
        texts = taints.get(name, KUBEADM if control_plane else "").split()
        get_spec(kube, name)["taints"] = [parse_taint(text) for text in texts]
    return kube


def get_spec(kube, name):
    return kube.api.objects[f"/api/v1/nodes/{name}"]["spec"]


def parse_taint(text):
    pair, _, effect = text.partition(":")
    key, _, value = pair.partition("=")
    return {"key": key, "effect": effect, **({"value": value} if value else {})}


@pytest.fixture
def plan_phase(tmp_path):
    def plan(placement, line="", inventory=STOCK, kind="cpu"):
        path = tmp_path / "p.yaml"
        path.write_text(
            f"suite: s\nphases:\n  - name: a\n    kind: {kind}\n    hold: 60s\n    deadline: 150s\n"
            f"    placement: {{{placement}}}\n    {line}\n"
        )
        suite = load_suite(path, inventory=inventory)
        return make_plan(suite, inventory, run="planned", image=None, election_timeout_s=1.0)

    return plan


def run_preflight(kube, plan, inventory=STOCK, checks=("placement",)):
    findings = ClusterChecker(inventory, plan, lambda name: name in checks).check_cluster(kube)
    return [finding for finding in findings if finding.level in (CheckLevel.WARN, CheckLevel.FAIL)]


def find_failures(kube, plan, inventory=STOCK):
    """The failures of preflight, which must be those of the server dry run."""
    failures = run_preflight(kube, plan, inventory)
    assert failures == [f for f in check_plan_on_server(plan, inventory, kube) if f.level is CheckLevel.FAIL]
    return failures


@pytest.mark.parametrize("placement", ["role: control_plane", "nodes: [cp1, w1]"])
@pytest.mark.parametrize(
    "taints",
    [
        KUBEADM,
        "node-role.kubernetes.io/master:NoSchedule",
        "node-role.kubernetes.io/controlplane=true:NoSchedule",
        f"node-role.kubernetes.io/etcd=true:NoExecute {KUBEADM}",
        "CriticalAddonsOnly=true:NoExecute",
    ],
)
def test_load_on_the_control_plane_tolerates_its_taints(plan_phase, placement, taints):
    assert find_failures(make_cluster(cp1=taints), plan_phase(placement)) == []


def test_worker_does_not_tolerate_control_plane_taints(plan_phase):
    (failure,) = find_failures(make_cluster(w1=KUBEADM), plan_phase("nodes: [cp1, w1]"))
    assert failure.host == "w1"


def test_role_worker_is_blocked_by_taint_on_host_with_both_roles(plan_phase):
    plan = plan_phase("role: worker", inventory=CP1_IS_WORKER)
    (failure,) = find_failures(make_cluster(), plan, CP1_IS_WORKER)
    assert failure.text == f"phase a does not tolerate the taint {KUBEADM} of node cp1"
    assert failure.remedy.startswith("remove cp1 from the inventory's workers group, or add")


@pytest.mark.parametrize(
    ("toleration", "blocked"),
    [
        ("{key: k, value: v}", False),
        ("{key: k, value: v, effect: NoExecute}", False),
        ("{key: k, operator: Exists}", False),
        ("{key: k}", True),
        ("{key: k, value: other}", True),
        ("{key: k, value: v, effect: NoSchedule}", True),
        ("{key: other, operator: Exists}", True),
    ],
)
def test_toleration_must_match_key_value_and_effect(plan_phase, toleration, blocked):
    kube = make_cluster(w1="k=v:NoExecute soft:PreferNoSchedule")
    plan = plan_phase("role: worker", f"tolerations: [{toleration}]")
    assert [failure.host for failure in find_failures(kube, plan)] == ["w1"] * blocked


def test_the_line_in_the_remedy_fixes_the_failure(plan_phase):
    kube = make_cluster(cp2=f"{KUBEADM} example.com/gpu=true:NoSchedule 1:NoExecute")
    (failure,) = find_failures(kube, plan_phase("role: control_plane"))
    assert "example.com/gpu=true:NoSchedule, 1:NoExecute of node cp2" in failure.text
    line = "tolerations: " + failure.remedy.partition(".tolerations=")[2].removesuffix("'")
    assert find_failures(kube, plan_phase("role: control_plane", line)) == []


def test_node_conditions_are_reported_once_and_without_a_toleration(plan_phase):
    kube = make_cluster(
        w1="node.kubernetes.io/unschedulable:NoSchedule", w2="node.kubernetes.io/disk-pressure:NoSchedule"
    )
    get_spec(kube, "w1")["unschedulable"] = True
    assert [failure.remedy for failure in find_failures(kube, plan_phase("role: worker"))] == [
        "`kubectl uncordon w1`",
        "fix the node first: `kubectl describe node w2`",
    ]


def test_load_without_pods_needs_no_toleration_and_no_image(plan_phase):
    plan = plan_phase("nodes: [cp1]", kind="control_plane")
    kube = make_cluster(cp1="k:NoSchedule")
    assert run_preflight(kube, plan, checks=("placement", "images")) == []


def test_preflight_without_a_phase_file_passes_and_warns_of_a_tainted_worker(monkeypatch):
    monkeypatch.setattr("stressor.safety.cluster.checks.NEWEST_TESTED_MINOR_VERSION", 99)
    checks = ("nodes", "placement", "images")
    # The image is missing on the control plane, which only some suites load.
    findings = run_preflight(make_cluster(), None, checks=checks)
    assert {(f.check, f.level, ROLES[f.host]) for f in findings} == {("images", CheckLevel.WARN, Role.CONTROL_PLANE)}
    (warning,) = run_preflight(make_cluster(w2="k=v:NoSchedule"), None, checks=checks[:2])
    assert (warning.level, warning.host) == (CheckLevel.WARN, "w2")
    assert warning.remedy.endswith("""tolerations=[{key: "k", value: "v", effect: NoSchedule}]'""")


def test_api_server_that_is_newer_than_its_nodes_and_every_tested_release_is_a_warning():
    kube = make_cluster()
    kube.api.objects["/version"] = {"gitVersion": "v1.99.0-gke.1"}
    (warning,) = run_preflight(kube, None, checks=("nodes",))
    assert (warning.level, warning.code) == (CheckLevel.WARN, "kubernetes-version-untested")
    assert "1.99 is newer" in warning.text


def test_version_that_cannot_be_read_refuses_nothing():
    kube = make_cluster()
    kube.api.inject_fault(ApiFault("GET", "/version", status=403))
    assert CheckLevel.FAIL not in {finding.level for finding in run_preflight(kube, None, checks=("nodes",))}


def test_advice_to_taint_a_worker_says_to_remove_it_from_the_workers_first():
    warnings = run_preflight(make_cluster(cp1=""), None, CP1_IS_WORKER, ("failure-domain",))
    assert warnings[-1].remedy == (
        f"remove cp1 from the inventory's workers group, then: `kubectl taint node cp1 {KUBEADM}`"
    )


def test_admission_dry_run_uses_the_job_with_the_control_plane_tolerations(plan_phase):
    taints = {"w1": (), "cp1": (Taint("node-role.kubernetes.io/etcd", "NoExecute"),)}
    _, job = build_dry_run_manifests(plan_phase("nodes: [w1, cp1]"), "default", taints)
    tolerations = job["spec"]["template"]["spec"]["tolerations"]
    assert tolerations == [{"key": "node-role.kubernetes.io/etcd", "operator": "Exists"}]


def test_job_on_an_untainted_control_plane_node_has_no_tolerations(plan_phase):
    _, job = build_dry_run_manifests(plan_phase("role: control_plane"), "default", dict.fromkeys(ROLES, ()))
    assert "tolerations" not in job["spec"]["template"]["spec"]


def test_plan_files_store_taints_as_version_1_did():
    nodes = fetch_cluster_state(make_cluster(w1="k=v:NoSchedule")).nodes
    assert next(node.taints for node in nodes if node.name == "w1") == ("k:NoSchedule",)
