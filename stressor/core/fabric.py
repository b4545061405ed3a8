"""Two nodes on one hypervisor talk over its bridge, which can exceed the line rate. The fabric counts as measured only
if traffic is known to have left the machine."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from stressor import wire
from stressor.core.overlay import Throughput
from stressor.formatting import format_number


@wire.names("host boot_id virtual hypervisor host_id maker seats")
@dataclass(frozen=True, slots=True)
class Machine:
    """Evidence of where a node runs. `boot_id` identifies its kernel. `hypervisor` is from the inventory, and `host_id`
    from the cloud's label at node creation. `nova_hypervisors` has Nova's names by the scope in which they are
    comparable, such as `project 6f70`."""

    host: str
    boot_id: str | None = None
    virtual: bool | None = None
    hypervisor: str | None = None
    host_id: str | None = None
    maker: str = ""
    seats: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Fabric:
    """`measured` is false both if disproven and if unproven; `evidence` says which."""

    measured: bool
    evidence: tuple[str, ...]


def judge(one: Machine, other: Machine, underlay: Throughput | None, line_rate_bps: float | None) -> Fabric:
    """Decide whether traffic between the nodes crossed the fabric. `line_rate_bps` is of the slower physical NIC."""
    same = tuple(_same(one, other, underlay, line_rate_bps))
    if same:
        return Fabric(False, same)
    apart = tuple(_apart(one, other))
    if apart:
        return Fabric(True, apart)
    who = " and ".join(f"{m.host}{f' ({m.maker})' if m.maker else ''}" for m in (one, other))
    return Fabric(False, (f"unknown: whether {who} are on one hypervisor",))


def _same(one: Machine, other: Machine, underlay: Throughput | None, line_rate_bps: float | None) -> Iterator[str]:
    """Yield evidence of one machine. Any of it overrides recorded names, because nodes can be live-migrated."""
    if one.boot_id is not None and one.boot_id == other.boot_id:
        yield "both nodes share one kernel"
    if underlay is not None and line_rate_bps and underlay.median_bps > line_rate_bps:
        fast, line = underlay.median_bps / 1e9, line_rate_bps / 1e9
        yield (f"{format_number(fast, 3)} Gbit/s exceeds the line rate of {format_number(line, 3)} Gbit/s")
    if one.hypervisor is not None and one.hypervisor == other.hypervisor:
        yield f"both are on {one.hypervisor}, according to the inventory"
    if one.host_id is not None and one.host_id == other.host_id:
        yield "both were created on one hypervisor, according to the cloud's label"
    for where, mine, theirs in _seats(one, other):
        if mine == theirs:
            yield f"both are on hypervisor {mine}, according to Nova ({where})"


def _apart(one: Machine, other: Machine) -> Iterator[str]:
    if one.hypervisor is not None and other.hypervisor is not None:
        yield f"on {one.hypervisor} and {other.hypervisor}, according to the inventory"
    if one.host_id is not None and other.host_id is not None:
        yield "created on different hypervisors, according to the cloud's label"
    for where, mine, theirs in _seats(one, other):
        yield f"on hypervisors {mine} and {theirs}, according to Nova ({where})"
    kernels = one.boot_id is not None and other.boot_id is not None
    if kernels and one.virtual is False and other.virtual is False:
        yield "two bare-metal machines"


def _seats(one: Machine, other: Machine) -> Iterator[tuple[str, str, str]]:
    """Yield at most one (scope, name, name) that Nova reports for both. The shortest name is the most readable."""
    common = [(where, mine, other.seats[where]) for where, mine in one.seats.items() if where in other.seats]
    yield from sorted(common, key=lambda each: len(each[1]))[:1]
