"""Checks of the cluster's nodes, API servers and bystanders against the inventory."""

import pytest

from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.safety.cluster.api_checks import ReadyzResult, check_api_servers
from stressor.safety.cluster.checks import (
    NEWEST_TESTED_MINOR_VERSION,
    ClusterNode,
    check_bystanders,
    check_kubernetes_version,
    check_nodes,
)


def build_host(name: str, address: str, *roles: Role) -> Host:
    return Host(name, (Route(address),), frozenset(roles))


CP = build_host("cp-1", "10.0.0.1", Role.CONTROL_PLANE)
W = build_host("w-1", "10.0.0.2", Role.WORKER)
CP_NODE = ClusterNode("ip-10-0-0-1", ("10.0.0.1",), control_plane=True, ready=True)
W_NODE = ClusterNode("w-1", ("192.168.0.2",), control_plane=False, ready=True)


def summarize(findings: tuple[CheckFinding, ...]) -> list[tuple[CheckLevel, str, str]]:
    return [(finding.level, finding.host, finding.code) for finding in findings]


def test_node_matches_by_address_or_name() -> None:
    findings = check_nodes(Inventory("c", (CP, W)), (CP_NODE, W_NODE))
    assert summarize(findings) == [(CheckLevel.PASS, "", "")]


def test_unlisted_control_plane_node_fails() -> None:
    code = "control-plane-node-not-listed"
    assert summarize(check_nodes(Inventory("c", (W,)), (CP_NODE, W_NODE))) == [(CheckLevel.FAIL, "", code)]


def test_control_plane_node_listed_as_worker_fails() -> None:
    worker = build_host("cp-1", "10.0.0.1", Role.WORKER)
    findings = check_nodes(Inventory("c", (worker, W)), (CP_NODE, W_NODE))
    assert [finding.level for finding in findings] == [CheckLevel.FAIL]


def test_unlisted_worker_warns() -> None:
    findings = check_nodes(Inventory("c", (CP,)), (CP_NODE, W_NODE))
    assert summarize(findings) == [(CheckLevel.WARN, "", "node-not-listed")]


def test_worker_outside_cluster_fails_but_bystander_passes() -> None:
    foreign_host = build_host("x-1", "10.9.9.9", Role.WORKER)
    bystander = build_host("b-1", "10.9.9.8", Role.BYSTANDER)
    findings = check_nodes(Inventory("c", (CP, W, foreign_host, bystander)), (CP_NODE, W_NODE))
    code = "host-not-a-node"
    assert summarize(findings) == [(CheckLevel.FAIL, "x-1", code)]


@pytest.mark.parametrize("ready", [False, None])
def test_i4_unready_or_unknown_node_fails(*, ready: bool | None) -> None:
    silent = ClusterNode("w-1", (), control_plane=False, ready=ready)
    (findings,) = check_nodes(Inventory("c", (CP, W)), (CP_NODE, silent))
    assert (findings.level, findings.code, findings.unknown) == (CheckLevel.FAIL, "node-not-ready", False)


def test_i4_empty_node_list_is_unknown() -> None:
    (findings,) = check_nodes(Inventory("c", (CP,)), ())
    assert (findings.level, findings.unknown) == (CheckLevel.FAIL, True)


def test_each_api_server_gets_its_own_finding() -> None:
    findings = check_api_servers(
        (
            ReadyzResult("cp-1", 200, 0.02),
            ReadyzResult("cp-2", 500, 0.02),
            ReadyzResult("cp-3", None, problem="refused"),
        )
    )
    assert summarize(findings) == [
        (CheckLevel.PASS, "cp-1", ""),
        (CheckLevel.FAIL, "cp-2", "apiserver-not-ready"),
        (CheckLevel.FAIL, "cp-3", "apiserver-unreachable"),
    ]
    assert ("500" in findings[1].text, "refused" in findings[2].text, findings[2].unknown) == (True, True, True)


def test_i4_inventory_without_api_server_is_unknown() -> None:
    assert [finding.unknown for finding in check_api_servers(())] == [True]


def test_undeclared_bystanders_warn_or_fail_when_required() -> None:
    bystander = build_host("b-1", "10.9.9.8", Role.BYSTANDER)
    reason = Inventory("c", (CP,), bystanders_none_reason="own disks")
    assert [finding.level for finding in check_bystanders(Inventory("c", (CP,)))] == [CheckLevel.WARN]
    required = check_bystanders(Inventory("c", (CP,)), required=True)
    assert [finding.level for finding in required] == [CheckLevel.FAIL]
    assert [finding.level for finding in check_bystanders(Inventory("c", (bystander,)))] == [CheckLevel.FAIL]
    assert [(finding.level, finding.text) for finding in check_bystanders(reason)] == [
        (CheckLevel.PASS, "none: own disks")
    ]


def test_release_that_is_newer_than_any_tested_is_one_warning():
    newest = NEWEST_TESTED_MINOR_VERSION
    assert check_kubernetes_version((f"v1.{newest}.9+rke2r1", "v1.9.0", "")) == ()
    (finding,) = check_kubernetes_version((f"v1.{newest + 1}.0", f"v1.{newest + 2}.1-eks"))
    assert finding.level is CheckLevel.WARN
    assert f"1.{newest + 2} is newer" in finding.text
