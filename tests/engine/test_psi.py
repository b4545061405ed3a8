"""Collecting PSI status from recorded hosts and an in-memory API."""

from pathlib import Path

import pytest

from stressor.core.psi_status import Says, Status
from stressor.engine.cadvisor import NO_TIME
from stressor.engine.psi import statuses
from stressor.model import Host, Route
from stressor.remote.base import Completed
from stressor.remote.gate import HandshakeLimited, grant_slot_immediately
from stressor.testing.kube import FakeKube, MemoryApi
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote
from tests.cadvisors import page

RECORDED = Path(__file__).parents[1] / "probes" / "fixtures" / "psi_support"
HYBRID, REFUSED = ((RECORDED / f"{name}.txt").read_text() for name in ("hybrid", "refused"))
V2 = HYBRID.replace("cgroup=tmpfs", "cgroup=cgroup2")


@pytest.fixture
def api() -> MemoryApi:
    found = MemoryApi()
    for name, pressure in (("w-1", 1.5), ("w-2", 0.0)):
        found.add_node(name)
        found.cadvisor[name] = page("containerd", pressure=pressure)
    for node in found.objects.values():
        if node["kind"] == "Node":
            node["status"]["nodeInfo"]["kubeletVersion"] = "v1.34.2"
    return found


def asked(api: MemoryApi | str, *texts: str, routes: int = 1, fault: FakeFault = FakeFault.NONE) -> tuple[Status, ...]:
    """Query hosts w-1, w-2, ... that return these texts. All routes but the last have the fault."""
    ways = tuple(Route(f"192.0.2.{number}") for number in range(routes))
    hosts = [Host(f"w-{at + 1}", ways) for at in range(len(texts))]
    answers = dict(zip((host.name for host in hosts), texts, strict=True))

    def connect(host: Host, route: int) -> FakeRemote:
        answer = Completed(0, answers[host.name].encode(), b"", 0.1)
        broken = fault if route < routes - 1 or routes == 1 else FakeFault.NONE
        return FakeRemote(FakeHost(host, {("sh", "-c"): answer}, fault=broken))

    return statuses(hosts, connect, api if isinstance(api, str) else FakeKube(api), 5.0)


def by_name(status: Status) -> dict[str, Says]:
    return {fact.name: fact.says for fact in status.facts}


def test_one_node_measures_and_the_other_writes_zeros(api: MemoryApi) -> None:
    first, second = asked(api, V2, REFUSED)
    assert (first.says, second.says) == (Says.YES, Says.NO)
    assert second.why is not None
    assert second.why.name == "boot"
    assert by_name(second)["series"] is Says.NO


def test_the_gate_is_the_kubelets_own_word(api: MemoryApi) -> None:
    api.configz["w-2"] = {"kubeletconfig": {"featureGates": {"KubeletPSI": False}}}
    api.cadvisor["w-2"] = page("containerd", pressure=None)
    _, second = asked(api, V2, V2)
    assert by_name(second)["kubelet"] is Says.NO


def test_i4_without_the_right_to_ask_series_are_unknown(api: MemoryApi) -> None:
    api.denied.add(("get", "nodes/proxy"))
    first, second = asked(api, V2, HYBRID)
    assert (first.says, second.says) == (Says.UNKNOWN, Says.NO)
    assert by_name(first)["kubelet"] is by_name(first)["series"] is Says.UNKNOWN


def test_a_kubelet_without_a_page_still_tells_its_configuration(api: MemoryApi) -> None:
    del api.cadvisor["w-2"]
    api.configz["w-2"] = {"kubeletconfig": {"featureGates": {"KubeletPSI": False}}}
    _, second = asked(api, V2, V2)
    assert (by_name(second)["kubelet"], by_name(second)["series"]) == (Says.NO, Says.UNKNOWN)


def test_i4_who_had_no_turn_in_time_is_unknown() -> None:
    """Otherwise 1,000 unreachable hosts would take 15 minutes."""
    hosts, made = [Host("w-1", (Route("192.0.2.1"),))], list[Host]()

    def connect(host: Host, _: int) -> FakeRemote:
        made.append(host)
        return FakeRemote(FakeHost(host))

    (found,) = statuses(hosts, connect, "no API", 0.0)
    assert (found.says, found.facts[0].text, made) == (Says.UNKNOWN, NO_TIME, [])


class Taking(FakeRemote, HandshakeLimited):
    """Accepts a handshake limiter, as the real backends do."""

    handshake_slot = staticmethod(grant_slot_immediately)


def test_many_hosts_behind_one_jump_host_take_turns() -> None:
    """sshd drops some logins above ten at once (MaxStartups)."""
    hosts = [Host(f"w-{at}", (Route("192.0.2.1"),)) for at in range(3)]
    made = [Taking(FakeHost(host, {("sh", "-c"): Completed(0, b"", b"", 0.1)})) for host in hosts]
    statuses(hosts, lambda host, _: made[hosts.index(host)], "no API", 5.0)
    turns = {one.handshake_slot for one in made}
    assert len(turns) == 1
    assert turns != {grant_slot_immediately}


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.FROZEN, FakeFault.LYING])
def test_i4_a_host_that_does_not_answer_is_unknown(api: MemoryApi, fault: FakeFault) -> None:
    found = asked(api, V2, V2, fault=fault)[1]
    assert by_name(found)["host"] is Says.UNKNOWN


def test_a_second_route_is_taken_where_the_first_leads_nowhere(api: MemoryApi) -> None:
    found = asked(api, V2, routes=2, fault=FakeFault.UNREACHABLE)[0]
    assert by_name(found)["files"] is Says.YES


def test_hosts_are_asked_without_an_api_and_strangers_have_no_kubelet(api: MemoryApi) -> None:
    (alone,) = asked("the API is silent", HYBRID)
    assert (alone.says, by_name(alone)["kubelet"]) == (Says.NO, Says.UNKNOWN)
    third = asked(api, V2, V2, V2)[2]
    assert "not a node of the cluster" in third.facts[-2].text
