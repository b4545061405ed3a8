"""Fetching kubelet configurations through the API, with and without permission."""

from dataclasses import replace

import pytest

from stressor.checks.base import CheckLevel, ScriptOutput, evaluate_check
from stressor.core.node_config import Kubelet
from stressor.engine.node_config import NodeCheck, live_kubelets
from stressor.model import Host, Inventory
from stressor.testing.kube import FakeKube, Fault, MemoryApi

SITE = Inventory("c", (Host("w-1", ()), Host("w-2", ()), Host("db-1", ())))
HARD = {"memory.available": "200Mi"}


@pytest.fixture
def api() -> MemoryApi:
    found = MemoryApi()
    for name in ("w-1", "w-2"):
        found.add_node(name)
        found.configz[name] = {"kubeletconfig": {"evictionHard": HARD}}
    return found


def test_each_node_is_asked_by_the_name_of_its_host(api: MemoryApi) -> None:
    found = live_kubelets(FakeKube(api), SITE, 5.0)
    assert found == dict.fromkeys(("w-1", "w-2"), Kubelet(HARD))


def test_nobody_is_asked_where_that_is_not_allowed(api: MemoryApi) -> None:
    api.denied.add(("get", "nodes/proxy"))
    assert live_kubelets(FakeKube(api), SITE, 5.0) == {}
    assert not [one for one in api.requests if one.path.endswith("/configz")]


def test_another_cluster_says_nothing_of_these_nodes(api: MemoryApi) -> None:
    kube = FakeKube(api)
    assert live_kubelets(kube, replace(SITE, cluster_uid="another"), 5.0) == {}
    own = replace(SITE, cluster_uid=kube.get_cluster_uid(deadline_s=1.0))
    assert len(live_kubelets(kube, own, 5.0)) == 2


@pytest.mark.parametrize(("path", "remaining"), [("w-1/proxy", ["w-2"]), ("/nodes", []), ("kube-system", [])])
def test_an_answer_that_is_missing_leaves_the_others(api: MemoryApi, path: str, left: list[str]) -> None:
    api.fail(Fault("GET", path))
    assert list(live_kubelets(FakeKube(api), SITE, 5.0)) == left


def test_the_check_puts_both_words_together() -> None:
    text = "stressor-facts node-config\nprocess=7 kubelet /k\nswap=none\nend node-config\n"
    answer = ScriptOutput("w-1", text, 0.0, 0.0)
    assert "no memory.available" in evaluate_check(NodeCheck(), answer)[0].text
    live = {"w-1": Kubelet(HARD)}
    found = evaluate_check(NodeCheck(live.get), answer)
    assert not any("no memory.available" in one.text for one in found)
    assert CheckLevel.FAIL not in {one.level for one in found}
