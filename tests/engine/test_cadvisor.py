"""Counting cgroups through kubelets, and estimating them for kubelets that cannot be queried."""

import pytest

from stressor.core.psi_cost import Reported
from stressor.engine.cadvisor import NO_TIME, each, reported
from stressor.engine.cadvisor import page as page_of
from stressor.errors import KubeError
from stressor.remote.deadline import Deadline
from stressor.testing.kube import FakeKube, Fault, MemoryApi
from tests.cadvisors import page


@pytest.fixture
def api() -> MemoryApi:
    found = MemoryApi()
    for name, runtime in (("w-1", "crio"), ("w-2", "containerd")):
        found.add_node(name)
        found.cadvisor[name] = page(runtime, pressure=None)
    spec = {"nodeName": "w-2", "containers": [{"name": "a"}, {"name": "b"}]}
    pod = {"kind": "Pod", "metadata": {"name": "p"}, "spec": spec, "status": {"phase": "Running"}}
    found.add("/api/v1/namespaces/default/pods", pod)
    return found


def test_every_kubelet_counts_its_own(api: MemoryApi) -> None:
    found = reported(FakeKube(api), 5.0)
    assert found == (Reported("w-1", 5, 2), Reported("w-2", 9, 3))


def test_without_the_right_pods_are_counted_and_nobody_is_asked(api: MemoryApi) -> None:
    api.denied.add(("get", "nodes/proxy"))
    first, second = reported(FakeKube(api), 5.0)
    assert (first.cgroups, second.cgroups, second.around) == (4, 8, 2)
    assert second.problem == "these credentials may not get nodes/proxy"
    assert not [one for one in api.requests if one.path.endswith("/cadvisor")]


def test_pods_are_listed_only_where_a_kubelet_is_silent(api: MemoryApi) -> None:
    """Listing the pods of a large cluster takes minutes and may be forbidden."""
    api.denied.add(("list", "pods"))
    assert [one.counted for one in reported(FakeKube(api), 5.0)] == [True, True]
    del api.cadvisor["w-1"]
    with pytest.raises(KubeError, match="pods"):
        reported(FakeKube(api), 5.0)


def test_a_node_that_is_down_keeps_nobody_waiting(api: MemoryApi) -> None:
    """The API server takes long to give up on such a node."""
    api.add_node("w-0", ready="False")
    # This is the submission order; the threads may start in any order.
    asked = each(FakeKube(api), FakeKube(api).list_nodes(deadline_s=1.0), lambda n, _: n, 5.0)
    assert list(asked) == ["w-1", "w-2", "w-0"]


def test_i4_who_was_not_asked_in_time_is_told_from_who_is_silent(api: MemoryApi) -> None:
    assert page_of(FakeKube(api), "w-1", Deadline.after(0.0)) == NO_TIME
    assert not [one for one in api.requests if one.path.endswith("/cadvisor")]


@pytest.mark.parametrize("status", [0, 500])
def test_a_kubelet_that_is_silent_is_reckoned_and_named(api: MemoryApi, status: int) -> None:
    api.fail(Fault("GET", "w-2/proxy", status))
    first, second = reported(FakeKube(api), 5.0)
    assert (first.counted, second.counted, second.cgroups) == (True, False, 8)
    assert "w-2/proxy/metrics/cadvisor" in second.problem


def test_a_page_of_another_kind_counts_nothing(api: MemoryApi) -> None:
    api.cadvisor["w-2"] = b"<html>"
    assert reported(FakeKube(api), 5.0)[1].problem == "the response lists no cgroups"


def test_an_api_that_names_no_nodes_is_an_error(api: MemoryApi) -> None:
    api.fail(Fault("GET", "/nodes"))
    with pytest.raises(KubeError):
        reported(FakeKube(api), 5.0)
