"""Collecting PSI status from recorded hosts and an in-memory API."""

import pytest

from stressor.access.ssh.base import Completed
from stressor.access.ssh.handshake_limit import HandshakeLimited, grant_slot_immediately
from stressor.base.model.hosts import Host, Route
from stressor.track.psi.collector import TIME_LIMIT_REACHED, collect_psi_statuses
from stressor.track.psi.status import NodePsiStatus, PsiState
from tests.support.cadvisor_metrics import render_cadvisor_metrics
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote
from tests.support.paths import FIXTURE_DIR

RECORDED = FIXTURE_DIR / "psi_support"
HYBRID, REFUSED = ((RECORDED / f"{name}.txt").read_text() for name in ("hybrid", "refused"))
V2 = HYBRID.replace("cgroup=tmpfs", "cgroup=cgroup2")


@pytest.fixture
def api() -> MemoryApi:
    memory_api = MemoryApi()
    for name, pressure in (("w-1", 1.5), ("w-2", 0.0)):
        memory_api.add_node(name)
        memory_api.cadvisor[name] = render_cadvisor_metrics("containerd", pressure=pressure)
    for node in memory_api.objects.values():
        if node["kind"] == "Node":
            node["status"]["nodeInfo"]["kubeletVersion"] = "v1.34.2"
    return memory_api


def collect_statuses(
    api: MemoryApi | str, *texts: str, routes: int = 1, fault: FakeFault = FakeFault.NONE
) -> tuple[NodePsiStatus, ...]:
    """Query hosts w-1, w-2, ... that return these texts. All routes but the last have the fault."""
    host_routes = tuple(Route(f"192.0.2.{number}") for number in range(routes))
    hosts = [Host(f"w-{index + 1}", host_routes) for index in range(len(texts))]
    answers = dict(zip((host.name for host in hosts), texts, strict=True))

    def connect(host: Host, route: int) -> FakeRemote:
        answer = Completed(0, answers[host.name].encode(), b"", 0.1)
        broken = fault if route < routes - 1 or routes == 1 else FakeFault.NONE
        return FakeRemote(FakeHost(host, {("sh", "-c"): answer}, fault=broken))

    return collect_psi_statuses(hosts, connect, api if isinstance(api, str) else FakeKube(api), 5.0)


def get_states_by_check(status: NodePsiStatus) -> dict[str, PsiState]:
    return {fact.name: fact.state for fact in status.checks}


def test_working_node_passes_and_node_with_zeros_fails(api: MemoryApi) -> None:
    first, second = collect_statuses(api, V2, REFUSED)
    assert (first.state, second.state) == (PsiState.YES, PsiState.NO)
    assert second.cause is not None
    assert second.cause.name == "boot"
    assert get_states_by_check(second)["series"] is PsiState.NO


def test_feature_gate_is_read_from_configz(api: MemoryApi) -> None:
    api.configz["w-2"] = {"kubeletconfig": {"featureGates": {"KubeletPSI": False}}}
    api.cadvisor["w-2"] = render_cadvisor_metrics("containerd", pressure=None)
    _, second = collect_statuses(api, V2, V2)
    assert get_states_by_check(second)["kubelet"] is PsiState.NO


def test_i4_series_are_unknown_without_nodes_proxy(api: MemoryApi) -> None:
    api.denied.add(("get", "nodes/proxy"))
    first, second = collect_statuses(api, V2, HYBRID)
    assert (first.state, second.state) == (PsiState.UNKNOWN, PsiState.NO)
    assert get_states_by_check(first)["kubelet"] is get_states_by_check(first)["series"] is PsiState.UNKNOWN


def test_feature_gate_is_read_even_if_cadvisor_fails(api: MemoryApi) -> None:
    del api.cadvisor["w-2"]
    api.configz["w-2"] = {"kubeletconfig": {"featureGates": {"KubeletPSI": False}}}
    _, second = collect_statuses(api, V2, V2)
    assert (get_states_by_check(second)["kubelet"], get_states_by_check(second)["series"]) == (
        PsiState.NO,
        PsiState.UNKNOWN,
    )


def test_i4_host_not_queried_before_the_deadline_is_unknown() -> None:
    """Otherwise 1,000 unreachable hosts would take 15 minutes."""
    hosts, connected = [Host("w-1", (Route("192.0.2.1"),))], list[Host]()

    def connect(host: Host, _: int) -> FakeRemote:
        connected.append(host)
        return FakeRemote(FakeHost(host))

    (status,) = collect_psi_statuses(hosts, connect, "no API", 0.0)
    assert (status.state, status.checks[0].text, connected) == (PsiState.UNKNOWN, TIME_LIMIT_REACHED, [])


class LimitedRemote(FakeRemote, HandshakeLimited):
    """Accepts a handshake limiter, as the real backends do."""

    handshake_slot = staticmethod(grant_slot_immediately)


def test_all_hosts_share_one_handshake_limiter() -> None:
    """sshd drops some logins above ten at once (MaxStartups)."""
    hosts = [Host(f"w-{index}", (Route("192.0.2.1"),)) for index in range(3)]
    remotes = [LimitedRemote(FakeHost(host, {("sh", "-c"): Completed(0, b"", b"", 0.1)})) for host in hosts]
    collect_psi_statuses(hosts, lambda host, _: remotes[hosts.index(host)], "no API", 5.0)
    limiters = {remote.handshake_slot for remote in remotes}
    assert len(limiters) == 1
    assert limiters != {grant_slot_immediately}


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.FROZEN, FakeFault.LYING])
def test_i4_a_host_that_does_not_answer_is_unknown(api: MemoryApi, fault: FakeFault) -> None:
    status = collect_statuses(api, V2, V2, fault=fault)[1]
    assert get_states_by_check(status)["host"] is PsiState.UNKNOWN


def test_second_route_is_used_if_the_first_is_unreachable(api: MemoryApi) -> None:
    status = collect_statuses(api, V2, routes=2, fault=FakeFault.UNREACHABLE)[0]
    assert get_states_by_check(status)["files"] is PsiState.YES


def test_kubelet_is_unknown_without_api_or_matching_node(api: MemoryApi) -> None:
    (alone,) = collect_statuses("the API is silent", HYBRID)
    assert (alone.state, get_states_by_check(alone)["kubelet"]) == (PsiState.NO, PsiState.UNKNOWN)
    third = collect_statuses(api, V2, V2, V2)[2]
    assert "not a node of the cluster" in third.checks[-2].text
