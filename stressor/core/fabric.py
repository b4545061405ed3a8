"""Whether a throughput between two nodes says anything about the network between machines.

Two nodes on one hypervisor talk over its bridge: field report 003 took 13.4 Gbit/s over a "10G"
line for a result. What is not known to have left the machine was not measured.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from stressor import wire
from stressor.core.overlay import Throughput
from stressor.formatting import format_number


@wire.names("host boot_id virtual hypervisor host_id maker seats")
@dataclass(frozen=True, slots=True)
class Machine:
    """What tells where a node runs. `boot_id`: one kernel, one id. `virtual`: None is unknown.
    `hypervisor`: by the operator's word; `host_id`: by the cloud's, from when the node was made.
    `seats`: Nova's names for it, each by where it can be compared, as `project 6f70`: its ids are
    hashed with the project."""

    host: str
    boot_id: str | None = None
    virtual: bool | None = None
    hypervisor: str | None = None
    host_id: str | None = None
    maker: str = ""
    seats: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Fabric:
    """`measured` is false for proof of the contrary and for want of proof alike: `evidence` tells
    which."""

    measured: bool
    evidence: tuple[str, ...]


def judge(one: Machine, other: Machine, underlay: Throughput | None, line_rate_bps: float | None) -> Fabric:
    """Whether traffic between these nodes went through the fabric. `line_rate_bps`: of the slower
    NIC of the machines below, where somebody knows it."""
    same = tuple(_same(one, other, underlay, line_rate_bps))
    if same:
        return Fabric(False, same)
    apart = tuple(_apart(one, other))
    if apart:
        return Fabric(True, apart)
    who = " and ".join(f"{m.host}{f' ({m.maker})' if m.maker else ''}" for m in (one, other))
    return Fabric(False, (f"unknown: whether {who} are on one hypervisor",))


def _same(one: Machine, other: Machine, underlay: Throughput | None, line_rate_bps: float | None) -> Iterator[str]:
    """Any of these is enough, whatever names say: nodes are moved while they run."""
    if one.boot_id is not None and one.boot_id == other.boot_id:
        yield "both nodes have one kernel"
    if underlay is not None and line_rate_bps and underlay.median_bps > line_rate_bps:
        fast, line = underlay.median_bps / 1e9, line_rate_bps / 1e9
        yield (f"{format_number(fast, 3)} Gbit/s do not go through a line of {format_number(line, 3)}")
    if one.hypervisor is not None and one.hypervisor == other.hypervisor:
        yield f"both are on {one.hypervisor}, by the inventory"
    if one.host_id is not None and one.host_id == other.host_id:
        yield "both were made on one hypervisor, by the cloud's label"
    for where, mine, theirs in _seats(one, other):
        if mine == theirs:
            yield f"both are on hypervisor {mine}, by Nova ({where})"


def _apart(one: Machine, other: Machine) -> Iterator[str]:
    if one.hypervisor is not None and other.hypervisor is not None:
        yield f"on {one.hypervisor} and {other.hypervisor}, by the inventory"
    if one.host_id is not None and other.host_id is not None:
        yield "made on two hypervisors, by the cloud's label"
    for where, mine, theirs in _seats(one, other):
        yield f"on hypervisors {mine} and {theirs}, by Nova ({where})"
    kernels = one.boot_id is not None and other.boot_id is not None
    if kernels and one.virtual is False and other.virtual is False:
        yield "two machines without a hypervisor"


def _seats(one: Machine, other: Machine) -> Iterator[tuple[str, str, str]]:
    """What Nova says of both in words that can be compared: where, and each one's name. Once is
    enough: the shortest tells people most, a hash least."""
    common = [(where, mine, other.seats[where]) for where, mine in one.seats.items() if where in other.seats]
    yield from sorted(common, key=lambda each: len(each[1]))[:1]
