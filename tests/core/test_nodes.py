"""Matching inventory hosts to nodes."""

from dataclasses import dataclass

from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core.nodes import is_node, nodes_of
from stressor.model import Host, Route

ADDRESSES = st.lists(st.sampled_from("abcdef"), max_size=2, unique=True)
NAMES = st.sampled_from([f"w-{at}" for at in range(4)])


@dataclass(frozen=True, slots=True)
class Named:
    name: str
    addresses: tuple[str, ...] = ()


def host(name: str, *addresses: str) -> Host:
    return Host(name, tuple(map(Route, addresses)))


def test_the_name_counts_before_addresses() -> None:
    """Several machines can share one address."""
    nodes = [Named("w-1", ("192.0.2.1",)), Named("w-2", ("192.0.2.2",))]
    assert nodes_of([host("w-1", "192.0.2.2")], nodes) == {"w-1": nodes[0]}
    assert nodes_of([host("x", "192.0.2.9", "192.0.2.2")], nodes) == {"x": nodes[1]}
    assert nodes_of([host("x", "192.0.2.9")], nodes) == {}


@settings(max_examples=40)
@given(st.dictionaries(NAMES, ADDRESSES), st.dictionaries(NAMES, ADDRESSES))
def test_it_is_a_node_that_the_host_is(hosts: dict[str, list[str]], own: dict[str, list[str]]) -> None:
    machines = [host(name, *addresses) for name, addresses in hosts.items()]
    nodes = [Named(name, tuple(addresses)) for name, addresses in own.items()]
    found = nodes_of(machines, nodes)
    for one in machines:
        fitting = [node for node in nodes if is_node(one, node.name, node.addresses)]
        assert found[one.name] in fitting if fitting else one.name not in found


class Counted:
    """A node that counts reads of its addresses."""

    def __init__(self, number: int) -> None:
        self.name, self.looks, self._own = f"n-{number}", 0, (f"address-{number}",)

    @property
    def addresses(self) -> tuple[str, ...]:
        self.looks += 1
        return self._own


def test_nodes_are_not_looked_at_again_for_every_host() -> None:
    """Regression: matching 5,000 hosts to 5,000 nodes took 40 s."""
    nodes = [Counted(at) for at in range(50)]
    found = nodes_of([host(f"h-{at}", f"address-{at}") for at in range(50)], nodes)
    assert len(found) == 50
    assert {node.looks for node in nodes} == {1}
