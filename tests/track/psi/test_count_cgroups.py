"""Counting cgroups through kubelets, and estimating them for kubelets that cannot be queried."""

import pytest

from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError
from stressor.track.psi.cardinality import NodeCgroups
from stressor.track.psi.collector import TIME_LIMIT_REACHED, count_node_cgroups, fetch_cadvisor_page, query_kubelets
from tests.support.cadvisor_metrics import render_cadvisor_metrics
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi


@pytest.fixture
def api() -> MemoryApi:
    memory_api = MemoryApi()
    for name, runtime in (("w-1", "crio"), ("w-2", "containerd")):
        memory_api.add_node(name)
        memory_api.cadvisor[name] = render_cadvisor_metrics(runtime, pressure=None)
    spec = {"nodeName": "w-2", "containers": [{"name": "a"}, {"name": "b"}]}
    pod = {"kind": "Pod", "metadata": {"name": "p"}, "spec": spec, "status": {"phase": "Running"}}
    memory_api.add_object("/api/v1/namespaces/default/pods", pod)
    return memory_api


def test_cgroups_are_counted_per_kubelet(api: MemoryApi) -> None:
    counts = count_node_cgroups(FakeKube(api), 5.0)
    assert counts == (NodeCgroups("w-1", 5, 2), NodeCgroups("w-2", 9, 3))


def test_without_nodes_proxy_cgroups_are_estimated_from_pods(api: MemoryApi) -> None:
    api.denied.add(("get", "nodes/proxy"))
    first, second = count_node_cgroups(FakeKube(api), 5.0)
    assert (first.cgroups, second.cgroups, second.pod_level) == (4, 8, 2)
    assert second.problem == "these credentials may not get nodes/proxy"
    assert not [item for item in api.requests if item.path.endswith("/cadvisor")]


def test_pods_are_listed_only_if_a_kubelet_fails(api: MemoryApi) -> None:
    """Listing the pods of a large cluster takes minutes and may be forbidden."""
    api.denied.add(("list", "pods"))
    assert [item.is_counted for item in count_node_cgroups(FakeKube(api), 5.0)] == [True, True]
    del api.cadvisor["w-1"]
    with pytest.raises(KubeError, match="pods"):
        count_node_cgroups(FakeKube(api), 5.0)


def test_not_ready_node_is_queried_last(api: MemoryApi) -> None:
    """The API server takes long to give up on such a node."""
    api.add_node("w-0", ready="False")
    # This is the submission order; the threads may start in any order.
    results = query_kubelets(FakeKube(api), FakeKube(api).list_nodes(deadline_s=1.0), lambda n, _: n, 5.0)
    assert list(results) == ["w-1", "w-2", "w-0"]


def test_i4_expired_deadline_is_reported_without_a_request(api: MemoryApi) -> None:
    assert fetch_cadvisor_page(FakeKube(api), "w-1", Deadline.after(0.0)) == TIME_LIMIT_REACHED
    assert not [item for item in api.requests if item.path.endswith("/cadvisor")]


@pytest.mark.parametrize("status", [0, 500])
def test_failing_kubelet_is_estimated_with_the_reason(api: MemoryApi, status: int) -> None:
    api.inject_fault(ApiFault("GET", "w-2/proxy", status))
    first, second = count_node_cgroups(FakeKube(api), 5.0)
    assert (first.is_counted, second.is_counted, second.cgroups) == (True, False, 8)
    assert "w-2/proxy/metrics/cadvisor" in second.problem


def test_response_without_cgroups_is_a_problem(api: MemoryApi) -> None:
    api.cadvisor["w-2"] = b"<html>"
    assert count_node_cgroups(FakeKube(api), 5.0)[1].problem == "the response lists no cgroups"


def test_failure_to_list_nodes_is_an_error(api: MemoryApi) -> None:
    api.inject_fault(ApiFault("GET", "/nodes"))
    with pytest.raises(KubeError):
        count_node_cgroups(FakeKube(api), 5.0)
