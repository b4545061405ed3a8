"""Fetching kubelet configurations through the API, with and without permission."""

from dataclasses import replace

import pytest

from stressor.base.common.checks import CheckLevel, ScriptOutput, evaluate_check
from stressor.base.model.hosts import Host, Inventory
from stressor.safety.kubelet.audit import KubeletConfig
from stressor.safety.kubelet.collector import NodeConfigCheck, fetch_kubelet_configs
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi

INVENTORY = Inventory("c", (Host("w-1", ()), Host("w-2", ()), Host("db-1", ())))
HARD = {"memory.available": "200Mi"}


@pytest.fixture
def api() -> MemoryApi:
    memory_api = MemoryApi()
    for name in ("w-1", "w-2"):
        memory_api.add_node(name)
        memory_api.configz[name] = {"kubeletconfig": {"evictionHard": HARD}}
    return memory_api


def test_configs_are_returned_by_host_name(api: MemoryApi) -> None:
    configs = fetch_kubelet_configs(FakeKube(api), INVENTORY, 5.0)
    assert configs == dict.fromkeys(("w-1", "w-2"), KubeletConfig(HARD))


def test_configz_is_not_requested_without_permission(api: MemoryApi) -> None:
    api.denied.add(("get", "nodes/proxy"))
    assert fetch_kubelet_configs(FakeKube(api), INVENTORY, 5.0) == {}
    assert not [request for request in api.requests if request.path.endswith("/configz")]


def test_wrong_cluster_uid_returns_no_configs(api: MemoryApi) -> None:
    kube = FakeKube(api)
    assert fetch_kubelet_configs(kube, replace(INVENTORY, cluster_uid="another"), 5.0) == {}
    pinned = replace(INVENTORY, cluster_uid=kube.get_cluster_uid(deadline_s=1.0))
    assert len(fetch_kubelet_configs(kube, pinned, 5.0)) == 2


@pytest.mark.parametrize(("path", "remaining"), [("w-1/proxy", ["w-2"]), ("/nodes", []), ("kube-system", [])])
def test_failed_query_omits_only_affected_nodes(api: MemoryApi, path: str, remaining: list[str]) -> None:
    api.inject_fault(ApiFault("GET", path))
    assert list(fetch_kubelet_configs(FakeKube(api), INVENTORY, 5.0)) == remaining


def test_check_prefers_live_config_over_host_files() -> None:
    text = "stressor-facts node-config\nprocess=7 kubelet /k\nswap=none\nend node-config\n"
    answer = ScriptOutput("w-1", text, 0.0, 0.0)
    assert "no memory.available" in evaluate_check(NodeConfigCheck(), answer)[0].text
    live = {"w-1": KubeletConfig(HARD)}
    findings = evaluate_check(NodeConfigCheck(live.get), answer)
    assert not any("no memory.available" in finding.text for finding in findings)
    assert CheckLevel.FAIL not in {finding.level for finding in findings}
