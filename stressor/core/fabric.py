"""Two nodes on one hypervisor talk over its bridge, which can exceed the line rate. The fabric counts as measured only
if traffic is known to have left the machine."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from stressor import wire
from stressor.common.units import format_number
from stressor.core.overlay import Throughput


@wire.names("host boot_id virtual hypervisor host_id maker seats")
@dataclass(frozen=True, slots=True)
class MachineIdentity:
    """Evidence of where a node runs. `boot_id` identifies its kernel. `hypervisor` is from the inventory, and `host_id`
    from the cloud's label at node creation. `nova_hypervisors` has Nova's names by the scope in which they are
    comparable, such as `project 6f70`."""

    host: str
    boot_id: str | None = None
    virtual: bool | None = None
    hypervisor: str | None = None
    host_id: str | None = None
    maker: str = ""
    nova_hypervisors: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FabricResult:
    """`measured` is false both if disproven and if unproven; `evidence` says which."""

    measured: bool
    evidence: tuple[str, ...]


def evaluate_fabric(
    first: MachineIdentity, second: MachineIdentity, underlay: Throughput | None, line_rate_bps: float | None
) -> FabricResult:
    """Decide whether traffic between the nodes crossed the fabric. `line_rate_bps` is of the slower physical NIC."""
    same = tuple(_find_same_machine_evidence(first, second, underlay, line_rate_bps))
    if same:
        return FabricResult(False, same)
    separate = tuple(_find_separate_machine_evidence(first, second))
    if separate:
        return FabricResult(True, separate)
    names = " and ".join(f"{m.host}{f' ({m.maker})' if m.maker else ''}" for m in (first, second))
    return FabricResult(False, (f"unknown: whether {names} are on one hypervisor",))


def _find_same_machine_evidence(
    first: MachineIdentity, second: MachineIdentity, underlay: Throughput | None, line_rate_bps: float | None
) -> Iterator[str]:
    """Yield evidence of one machine. Any of it overrides recorded names, because nodes can be live-migrated."""
    if first.boot_id is not None and first.boot_id == second.boot_id:
        yield "both nodes share one kernel"
    if underlay is not None and line_rate_bps and underlay.median_bps > line_rate_bps:
        measured, line_rate = underlay.median_bps / 1e9, line_rate_bps / 1e9
        yield (f"{format_number(measured, 3)} Gbit/s exceeds the line rate of {format_number(line_rate, 3)} Gbit/s")
    if first.hypervisor is not None and first.hypervisor == second.hypervisor:
        yield f"both are on {first.hypervisor}, according to the inventory"
    if first.host_id is not None and first.host_id == second.host_id:
        yield "both were created on one hypervisor, according to the cloud's label"
    for scope, first_name, second_name in _match_nova_hypervisors(first, second):
        if first_name == second_name:
            yield f"both are on hypervisor {first_name}, according to Nova ({scope})"


def _find_separate_machine_evidence(first: MachineIdentity, second: MachineIdentity) -> Iterator[str]:
    if first.hypervisor is not None and second.hypervisor is not None:
        yield f"on {first.hypervisor} and {second.hypervisor}, according to the inventory"
    if first.host_id is not None and second.host_id is not None:
        yield "created on different hypervisors, according to the cloud's label"
    for scope, first_name, second_name in _match_nova_hypervisors(first, second):
        yield f"on hypervisors {first_name} and {second_name}, according to Nova ({scope})"
    kernels = first.boot_id is not None and second.boot_id is not None
    if kernels and first.virtual is False and second.virtual is False:
        yield "two bare-metal machines"


def _match_nova_hypervisors(first: MachineIdentity, second: MachineIdentity) -> Iterator[tuple[str, str, str]]:
    """Yield at most one (scope, name, name) that Nova reports for both. The shortest name is the most readable."""
    common = [
        (scope, first_name, second.nova_hypervisors[scope])
        for scope, first_name in first.nova_hypervisors.items()
        if scope in second.nova_hypervisors
    ]
    yield from sorted(common, key=lambda entry: len(entry[1]))[:1]
