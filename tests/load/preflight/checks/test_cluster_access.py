"""The cluster UID, API access path, failure domain and leftover run checks."""

import pytest

from stressor.access.kube.model import RunNamespace
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.model.hosts import Host, Taint
from stressor.load.preflight.checks import admission, routes, storage
from stressor.load.preflight.checks.storage import ControlPlaneNode
from stressor.safety.cluster import checks

UID = "9d3c5c1e-5a4e-4f0e-9a35-0d4c5c1b7f10"


def list_levels_and_texts(findings: tuple[CheckFinding, ...]) -> list[tuple[CheckLevel, str]]:
    return [(finding.level, finding.text) for finding in findings]


def test_the_pinned_cluster_passes() -> None:
    assert list_levels_and_texts(checks.check_cluster_uid(UID, UID)) == [
        (CheckLevel.PASS, f"cluster UID matches the pinned UID {UID}")
    ]


def test_another_cluster_is_a_failure() -> None:
    (finding,) = checks.check_cluster_uid("another", UID)
    assert finding.level is CheckLevel.FAIL
    assert finding.code == "cluster-uid-mismatch"
    assert UID in finding.text


def test_unpinned_cluster_warns_with_the_setting_to_add() -> None:
    (finding,) = checks.check_cluster_uid(UID, None)
    assert (finding.level, finding.remedy) == (CheckLevel.WARN, f"set stressor_cluster_uid: {UID}")


@pytest.mark.parametrize("uid", [None, ""])
@pytest.mark.parametrize("pinned", [None, UID])
def test_i4_a_cluster_without_a_uid_is_unknown(uid: str | None, pinned: str | None) -> None:
    (finding,) = checks.check_cluster_uid(uid, pinned, "GET /api: no answer within 5 s")
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)
    assert "no answer within 5 s" in finding.text


@pytest.mark.parametrize("url", ["https://10.0.0.1:6443", "https://10.0.0.1:6443/", "https://[fd00::1]:6443"])
def test_an_address_without_a_path_is_direct(url: str) -> None:
    (finding,) = routes.check_api_access_path(url)
    assert finding.level is CheckLevel.PASS
    assert ":6443" in finding.text


def test_a_management_proxy_is_a_warning() -> None:
    (finding,) = routes.check_api_access_path("https://10.0.0.9/k8s/clusters/c-m-x7q2kz")
    assert finding.level is CheckLevel.WARN
    assert "management proxy (/k8s/clusters/c-m-x7q2kz)" in finding.text
    assert "clean-up depend" in finding.text


def test_any_other_path_is_a_warning_too() -> None:
    (finding,) = routes.check_api_access_path("https://10.0.0.9/api/proxy")
    assert finding.level is CheckLevel.WARN
    assert "a proxy answers at 10.0.0.9" in finding.text


def test_dns_name_warns_that_api_access_needs_dns() -> None:
    (finding,) = routes.check_api_access_path("https://api.example:6443")
    assert finding.level is CheckLevel.WARN
    assert (finding.code, finding.text.split()[0]) == ("api-needs-dns", "api.example")
    assert "abort does not" in finding.text


def test_proxy_and_dns_name_are_both_reported() -> None:
    findings = routes.check_api_access_path("https://rancher.example/k8s/clusters/c-1")
    assert [finding.level for finding in findings] == [CheckLevel.WARN, CheckLevel.WARN]


def test_credentials_in_server_url_are_not_printed() -> None:
    for finding in routes.check_api_access_path("https://ann:secret@rancher.example/k8s/clusters/c-1"):
        assert "secret" not in finding.text + finding.remedy


@pytest.mark.parametrize("url", ["", "10.0.0.1:6443", "https://", "https://x:port", "https://[::1"])
def test_i4_invalid_server_url_is_unknown(url: str) -> None:
    (finding,) = routes.check_api_access_path(url)
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)


def make_hosts(*hypervisors: str | None) -> list[Host]:
    return [Host(f"cp-{n}", (), hypervisor=hypervisor) for n, hypervisor in enumerate(hypervisors, 1)]


@pytest.mark.parametrize(
    ("hypervisors", "level", "unknown", "text"),
    [
        (("a", "a", "a"), CheckLevel.WARN, False, "all 3 voting members of etcd are on a"),
        (("a", "a", "b"), CheckLevel.WARN, False, "2 of 3 voting members of etcd are on a"),
        (("a", "b", "c"), CheckLevel.PASS, False, "keep quorum"),
        (("a", "b", "c", "d", "a"), CheckLevel.PASS, False, "keep quorum"),
        (("a", "b"), CheckLevel.WARN, False, "etcd runs only on cp-1 and cp-2"),
        ((None, None, None), CheckLevel.WARN, True, "the hypervisor of cp-1, cp-2, cp-3"),
        (("a", "b", None), CheckLevel.WARN, True, "the hypervisor of cp-3"),
        (("a", "b", "c", "d", None), CheckLevel.PASS, False, "keep quorum"),
        (("a", "a", None), CheckLevel.WARN, False, "2 of 3 voting members of etcd are on a"),
        ((), CheckLevel.WARN, True, "no host runs a voting member"),
        (("a",), CheckLevel.WARN, False, "etcd runs only on cp-1: losing"),
        ((None,), CheckLevel.WARN, False, "etcd runs only on cp-1: losing"),
    ],
)
def test_hypervisor_hosting_a_quorum_warns(
    hypervisors: tuple[str | None, ...], level: CheckLevel, unknown: bool, text: str
) -> None:
    finding = storage.check_hypervisors(make_hosts(*hypervisors))
    assert (finding.level, finding.unknown) == (level, unknown)
    assert text in finding.text


def test_unknown_hypervisor_remedy_names_the_variable() -> None:
    finding = storage.check_hypervisors(make_hosts(None, "b", "b"))
    assert "b" in finding.text
    finding = storage.check_hypervisors(make_hosts("a", "b", None))
    assert finding.remedy.startswith("set stressor_hypervisor")


TAINTED = ControlPlaneNode("cp-1", (Taint("node-role.kubernetes.io/control-plane", "NoSchedule"),), unschedulable=False)


@pytest.mark.parametrize(
    ("node", "level"),
    [
        (TAINTED, CheckLevel.PASS),
        (ControlPlaneNode("cp-1", (Taint("CriticalAddonsOnly", "NoExecute"),), unschedulable=False), CheckLevel.PASS),
        (ControlPlaneNode("cp-1", (), unschedulable=True), CheckLevel.PASS),
        (ControlPlaneNode("cp-1", (), unschedulable=False), CheckLevel.WARN),
        (ControlPlaneNode("cp-1", (Taint("busy", "PreferNoSchedule"),), unschedulable=False), CheckLevel.WARN),
    ],
)
def test_schedulable_control_plane_node_warns(node: ControlPlaneNode, level: CheckLevel) -> None:
    (finding,) = storage.check_control_plane_taints([node])
    assert finding.level is level


def test_untainted_node_is_named_with_the_taint_command() -> None:
    untainted = ControlPlaneNode("cp-2", (), unschedulable=False)
    (finding,) = storage.check_control_plane_taints([TAINTED, untainted])
    assert finding.text == "control-plane node cp-2 accepts workloads"
    assert finding.remedy == ("`kubectl taint node cp-2 node-role.kubernetes.io/control-plane:NoSchedule`")


def test_i4_no_control_plane_nodes_is_unknown() -> None:
    (finding,) = storage.check_control_plane_taints([])
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)


def test_no_leftover_namespaces_passes() -> None:
    assert list_levels_and_texts(admission.check_leftover_runs([])) == [
        (CheckLevel.PASS, "no namespaces left from earlier runs")
    ]


def test_a_namespace_with_live_jobs_is_a_failure() -> None:
    (finding,) = admission.check_leftover_runs([RunNamespace("stressor-r1", "r1", "Active", 2)])
    assert finding.level is CheckLevel.FAIL
    assert finding.text == "namespace stressor-r1 of run r1, 2 live Jobs"
    assert finding.remedy == "stressor cleanup --run r1"


def test_a_namespace_without_live_jobs_is_a_warning() -> None:
    (finding,) = admission.check_leftover_runs([RunNamespace("stressor-r1", "r1", "Active", 0)])
    assert (finding.level, finding.remedy) == (CheckLevel.WARN, "stressor cleanup --run r1")


def test_terminating_namespace_reports_what_blocks_it() -> None:
    leftover = RunNamespace(
        "stressor-r1",
        "r1",
        "Active",
        0,
        "2026-11-30T08:00:00Z",
        ("kubernetes",),
        ("Some resources are remaining: pods. has 1 resource instances",),
    )
    (finding,) = admission.check_leftover_runs([leftover])
    assert finding.level is CheckLevel.WARN
    assert finding.text == (
        "namespace stressor-r1 of run r1, no live Jobs; Terminating since 2026-11-30T08:00:00Z; "
        "blocked by finalizer kubernetes; "
        "Some resources are remaining: pods. has 1 resource instances"
    )


def test_a_terminating_namespace_with_live_jobs_is_a_failure() -> None:
    (finding,) = admission.check_leftover_runs([RunNamespace("n", "r1", "Active", 1, "2026-11-30T08:00:00Z")])
    assert finding.level is CheckLevel.FAIL


@pytest.mark.parametrize("run", ["", "r1; reboot", "R1", "-x", "x" * 41])
def test_invalid_run_label_is_not_put_into_a_command(run: str) -> None:
    (finding,) = admission.check_leftover_runs([RunNamespace("n", run, "Active", 0)])
    assert finding.remedy == "`kubectl get namespace n --output yaml`"
