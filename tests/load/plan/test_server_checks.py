"""`plan --dry-run=server` only reads, and treats unknown as a failure."""

from dataclasses import replace

from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.plans import Phase, Plan, Suite
from stressor.load.plan.drift import detect_cluster_drift
from stressor.load.plan.preview import check_plan_on_server
from stressor.load.plan.service import fetch_cluster_state, make_plan
from stressor.load.preflight.checks.capacity import build_dry_run_manifests, list_step_demands
from tests.support.fake_kube import ApiFault, FakeKube

BOTH = frozenset({Role.CONTROL_PLANE, Role.WORKER})
INVENTORY = Inventory(
    "c",
    (Host("cp1", (Route("10.9.0.1"),), BOTH), Host("w1", (Route("10.9.0.2"),), frozenset({Role.WORKER}))),
    load_image="image:1",
)
PHASE = Phase("warm", "cpu", ("w1",), 10.0, 60.0)


def make_cpu_plan(**params: int) -> Plan:
    suite = Suite("s", 0.0, (replace(PHASE, params=params),))
    return make_plan(suite, INVENTORY, run="planned", image=None, election_timeout_s=1.0)


def make_cluster() -> FakeKube:
    kube = FakeKube()
    kube.api.add_node("cp1", control_plane=True)
    kube.api.add_node("w1")
    return kube


def get_node(kube: FakeKube, name: str) -> dict[str, dict[str, object]]:
    node_object: dict[str, dict[str, object]] = kube.api.objects[f"/api/v1/nodes/{name}"]
    return node_object


def find_problems(kube: FakeKube, plan: Plan | None = None, inventory: Inventory = INVENTORY) -> list[CheckFinding]:
    findings = check_plan_on_server(plan or make_cpu_plan(), inventory, kube)
    assert {request.method for request in kube.api.requests} == {"GET"}
    return [finding for finding in findings if finding.level in (CheckLevel.WARN, CheckLevel.FAIL)]


def make_pinned_inventory(kube: FakeKube) -> Inventory:
    return replace(INVENTORY, cluster_uid=kube.get_cluster_uid(deadline_s=1.0))


def test_healthy_cluster_passes_every_check() -> None:
    kube = make_cluster()
    findings = check_plan_on_server(make_cpu_plan(), make_pinned_inventory(kube), kube)
    assert {finding.level for finding in findings} == {CheckLevel.PASS}
    assert {finding.check for finding in findings} == {"cluster", "nodes", "placement"}


def test_unpinned_cluster_warns_with_the_setting_to_add() -> None:
    kube = make_cluster()
    (warning,) = find_problems(kube)
    assert warning.level is CheckLevel.WARN
    assert warning.remedy == f"set stressor_cluster_uid: {kube.get_cluster_uid(deadline_s=1.0)}"


def test_another_cluster_than_the_pinned_one_fails() -> None:
    (failure,) = find_problems(make_cluster(), inventory=replace(INVENTORY, cluster_uid="0" * 8))
    assert failure.level is CheckLevel.FAIL
    assert failure.code == "cluster-uid-mismatch"


def test_i4_unreachable_api_is_an_unknown_failure() -> None:
    kube = make_cluster()
    kube.api.inject_fault(ApiFault("GET", "/", times=9))
    findings = find_problems(kube)
    assert [(finding.check, finding.level, finding.unknown) for finding in findings] == [
        ("cluster", CheckLevel.FAIL, True),
        ("placement", CheckLevel.FAIL, True),
    ]


def test_cordoned_or_tainted_node_fails_with_remedies() -> None:
    kube = make_cluster()
    get_node(kube, "w1")["spec"] = {
        "unschedulable": True,
        "taints": [
            {"key": "dedicated", "value": "db", "effect": "NoExecute"},
            {"key": "soft", "effect": "PreferNoSchedule"},
            {"key": "hard", "effect": "NoSchedule"},
        ],
    }
    findings = find_problems(kube, inventory=make_pinned_inventory(kube))
    assert [(finding.level, finding.remedy) for finding in findings] == [
        (CheckLevel.FAIL, "`kubectl uncordon w1`"),
        (
            CheckLevel.FAIL,
            "place the load on other nodes, or add --set 'warm.tolerations=["
            '{key: "dedicated", value: "db", effect: NoExecute}, '
            '{key: "hard", effect: NoSchedule}]\'',
        ),
    ]


def test_taint_on_a_node_without_load_is_ignored() -> None:
    kube = make_cluster()
    get_node(kube, "cp1")["spec"] = {"taints": [{"key": "cp", "effect": "NoSchedule"}]}
    assert find_problems(kube, inventory=make_pinned_inventory(kube)) == []


def test_taint_does_not_block_load_without_pods() -> None:
    """Every kubeadm control plane is tainted. Load without pods also needs no quota."""
    kube = make_cluster()
    get_node(kube, "cp1")["spec"] = {"taints": [{"key": "cp", "effect": "NoSchedule"}]}
    suite = Suite("s", 0.0, (Phase("writes", "control_plane", ("cp1",), 60.0, 150.0),))
    plan = make_plan(suite, INVENTORY, run="planned", image=None, election_timeout_s=1.0)
    assert find_problems(kube, plan, make_pinned_inventory(kube)) == []
    assert list_step_demands(plan) == ()
    assert len(build_dry_run_manifests(plan, "trial", {})) == 1, "the namespace alone"


def test_more_load_than_the_node_has_is_a_warning() -> None:
    kube = make_cluster()
    (warning,) = find_problems(kube, make_cpu_plan(workers=8), make_pinned_inventory(kube))
    assert warning.text == "step 0 may use 8 CPU, but node w1 has 1.9"


def test_i4_missing_node_size_is_not_treated_as_zero() -> None:
    kube = make_cluster()
    get_node(kube, "w1")["status"]["allocatable"] = {}
    assert find_problems(kube, make_cpu_plan(workers=8), make_pinned_inventory(kube)) == []
    (planned_node,) = [candidate for candidate in fetch_cluster_state(kube).nodes if candidate.name == "w1"]
    assert (planned_node.cpu_cores, planned_node.memory_bytes) == (None, None)


def test_host_missing_from_the_cluster_fails() -> None:
    kube = FakeKube()
    kube.api.add_node("cp1", control_plane=True)
    (failure,) = find_problems(kube, inventory=make_pinned_inventory(kube))
    assert (failure.host, failure.level) == ("w1", CheckLevel.FAIL)


def test_kubelet_version_change_is_drift() -> None:
    kube = make_cluster()
    before = fetch_cluster_state(kube)
    assert detect_cluster_drift(before, fetch_cluster_state(kube)) == ()
    get_node(kube, "w1")["status"]["nodeInfo"] = {"kubeletVersion": "v1.37.0"}
    assert [str(difference) for difference in detect_cluster_drift(before, fetch_cluster_state(kube))] == [
        "cluster node w1 kubelet_version v1.36.0 -> v1.37.0"
    ]


def test_readiness_change_is_not_drift() -> None:
    kube = make_cluster()
    before = fetch_cluster_state(kube)
    get_node(kube, "w1")["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
    assert detect_cluster_drift(before, fetch_cluster_state(kube)) == ()
