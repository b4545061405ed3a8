"""The `turns` of a placement: what a phase file may ask for, and what each node gets of the load
where all carry it; or whether etcd can be led in turns from the node that carries it."""

from collections.abc import Iterable, Iterator, Mapping

from stressor.config.schema import DEADLINE_LIMIT_S
from stressor.core import leadership
from stressor.core.quorum import etcd_hosts
from stressor.core.schedule import SETTLING_S
from stressor.model import Host, ParamValue, Phase, Turns
from stressor.workloads import SHARED

MOST_BLOCKS = 12
"""They tell a p of 0.0005, and more do not tell less (core.signflip)."""
MOST_STEPS = 200
"""Every step leaves its Jobs and pods until the run's end, and all of them are asked for once a
second."""


def turns(
    kind: str,
    params: Mapping[str, ParamValue],
    nodes: int,
    blocks: int,
    seed: int,
    move_leader: bool = False,
) -> Turns:
    """Raises ValueError where the kind cannot share its load, or not among so many nodes. Without
    any node (a role, and no inventory) nothing is shared, nor where the load stays on its node."""
    if kind not in SHARED:
        known = ", ".join(f"`{one}`" for one in SHARED)
        raise ValueError(f"`turns`: load of kind `{kind}` cannot be shared by nodes (but {known})")
    if move_leader or not nodes:
        return Turns(blocks, seed, {}, move_leader)
    return Turns(blocks, seed, SHARED[kind](params, nodes))


def limits(blocks: int, nodes: int, deadline_s: float, cool_down_s: float, move_leader: bool = False) -> Iterator[str]:
    """Why so many turns are too many, or too few to compare anything."""
    if move_leader and nodes != 1:
        yield f"`move_leader` leaves the load on one node, and there are {nodes}"
        return
    if nodes < 2 and not move_leader:
        yield f"`turns` compares nodes: it needs at least 2, and there is {nodes}"
        return
    if blocks > MOST_BLOCKS:
        yield f"`turns` of {blocks}: more than {MOST_BLOCKS} blocks show nothing more"
    steps = 2 * blocks * (nodes + 1)
    what = f"`turns`: {blocks} blocks on {nodes} node{'s' if nodes > 1 else ''} are {steps} steps"
    moving_s = leadership.MOST_S if move_leader else 0.0
    worst_s = steps * (SETTLING_S + moving_s + deadline_s + cool_down_s)
    if steps > MOST_STEPS:
        yield f"{what}, at most {MOST_STEPS} may be: choose fewer nodes or blocks"
    elif worst_s > DEADLINE_LIMIT_S:
        yield f"{what}, which may take {worst_s / 3600:.0f}h: above 24h; shorten `deadline`"


def led(nodes: Iterable[str], hosts: Iterable[Host]) -> Iterator[str]:
    """Why the etcd of a loaded node could not lead in turns."""
    members = {host.name for host in etcd_hosts(hosts)}
    for node in nodes:
        if node not in members:
            yield f"`move_leader`: {node} has no member of etcd"
        elif len(members) < 2:
            yield f"`move_leader`: {node} has the only member of etcd"


def flaws(phase: Phase, hosts: Iterable[Host]) -> Iterator[str]:
    """What no phase file would have made of `turns`, in an inventory of these `hosts`."""
    asked = phase.turns
    if asked is None:
        return
    if phase.steps != ({},):
        yield "it has `turns` and steps"
    nodes, move = len(phase.nodes), asked.move_leader
    yield from limits(asked.blocks, nodes, phase.deadline_s, phase.cool_down_s, move)
    try:
        made = turns(phase.kind, phase.params, nodes, asked.blocks, asked.seed, move)
    except ValueError as error:
        yield str(error)
        return
    if move:
        yield from led(phase.nodes, hosts)
    if made != asked:
        yield "its nodes do not share the load equally"
