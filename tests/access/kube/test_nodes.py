"""Matching inventory hosts to nodes."""

from dataclasses import dataclass

from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.access.kube.nodes import is_same_node, match_nodes
from stressor.base.model.hosts import Host, Route

ADDRESSES = st.lists(st.sampled_from("abcdef"), max_size=2, unique=True)
NAMES = st.sampled_from([f"w-{index}" for index in range(4)])


@dataclass(frozen=True, slots=True)
class FakeNode:
    name: str
    addresses: tuple[str, ...] = ()


def make_host(name: str, *addresses: str) -> Host:
    return Host(name, tuple(map(Route, addresses)))


def test_name_takes_precedence_over_addresses() -> None:
    """Several machines can share one address."""
    nodes = [FakeNode("w-1", ("192.0.2.1",)), FakeNode("w-2", ("192.0.2.2",))]
    assert match_nodes([make_host("w-1", "192.0.2.2")], nodes) == {"w-1": nodes[0]}
    assert match_nodes([make_host("x", "192.0.2.9", "192.0.2.2")], nodes) == {"x": nodes[1]}
    assert match_nodes([make_host("x", "192.0.2.9")], nodes) == {}


@settings(max_examples=40)
@given(st.dictionaries(NAMES, ADDRESSES), st.dictionaries(NAMES, ADDRESSES))
def test_bulk_matching_agrees_with_pairwise_matching(
    hosts: dict[str, list[str]], node_addresses: dict[str, list[str]]
) -> None:
    machines = [make_host(name, *addresses) for name, addresses in hosts.items()]
    nodes = [FakeNode(name, tuple(addresses)) for name, addresses in node_addresses.items()]
    matches = match_nodes(machines, nodes)
    for machine in machines:
        fitting = [node for node in nodes if is_same_node(machine, node.name, node.addresses)]
        assert matches[machine.name] in fitting if fitting else machine.name not in matches


class CountingNode:
    """A node that counts reads of its addresses."""

    def __init__(self, number: int) -> None:
        self.name, self.reads, self._addresses = f"n-{number}", 0, (f"address-{number}",)

    @property
    def addresses(self) -> tuple[str, ...]:
        self.reads += 1
        return self._addresses


def test_each_nodes_addresses_are_read_once() -> None:
    """Regression: matching 5,000 hosts to 5,000 nodes took 40 s."""
    nodes = [CountingNode(index) for index in range(50)]
    matches = match_nodes([make_host(f"h-{index}", f"address-{index}") for index in range(50)], nodes)
    assert len(matches) == 50
    assert {node.reads for node in nodes} == {1}
