"""Rules for `turns`, which compare nodes by giving each the load, or etcd leadership, in turn."""

from collections.abc import Iterable, Iterator, Mapping

from stressor.config.schema import (
    DEADLINE_LIMIT_S,
)
from stressor.controller import leader_transfer
from stressor.controller.quorum import list_etcd_hosts
from stressor.controller.schedule import STEP_OVERHEAD_S
from stressor.model import (
    BlockDesign,
    Host,
    ParamValue,
    Phase,
)
from stressor.workloads.registry import WORKLOADS

MAX_TURN_BLOCKS = 12
"""Twelve blocks give p = 0.0005; the sign-flip test gains nothing from more."""
MAX_TURN_STEPS = 200
"""Every step's Jobs and pods remain until the run ends, and all are listed once per second."""


def build_turns(
    kind: str,
    params: Mapping[str, ParamValue],
    nodes: int,
    blocks: int,
    seed: int,
    move_leader: bool = False,
    *,
    spread: bool = True,
) -> BlockDesign:
    """Split the load across nodes. Raises ValueError if the kind or node count does not allow it.

    Nothing is split with `move_leader`, without `spread` or without nodes (a role without an inventory).
    """
    dividers = {workload.kind: workload.divide_load for workload in WORKLOADS if workload.divide_load}
    if kind not in dividers:
        supported = ", ".join(f"`{name}`" for name in dividers)
        raise ValueError(f"`turns`: load of kind `{kind}` cannot be split across nodes (supported: {supported})")
    if move_leader or not spread or not nodes:
        return BlockDesign(blocks, seed, {}, move_leader, spread)
    return BlockDesign(blocks, seed, dividers[kind](params, nodes))


def validate_turn_limits(
    blocks: int, nodes: int, deadline_s: float, cool_down_s: float, move_leader: bool = False, *, spread: bool = True
) -> Iterator[str]:
    """Yield errors for too many turns, or too few nodes to compare."""
    if move_leader and not spread:
        yield "`spread` cannot be used with `move_leader`, which never spreads the load: remove `spread`"
        return
    if move_leader and nodes != 1:
        yield f"`move_leader` needs exactly 1 node, but the phase has {nodes}"
        return
    if nodes < 2 and not move_leader:
        yield f"`turns` compares nodes: it needs at least 2, but the phase has {nodes}"
        return
    if blocks > MAX_TURN_BLOCKS:
        yield f"`turns` is {blocks} (limit {MAX_TURN_BLOCKS}): choose fewer blocks"
    steps = 2 * blocks * (nodes + 1 if spread else nodes)
    summary = f"`turns`: {blocks} blocks on {nodes} node{'s' if nodes > 1 else ''} are {steps} steps"
    transfer_s = leader_transfer.MAX_TRANSFER_S if move_leader else 0.0
    worst_s = steps * (STEP_OVERHEAD_S + transfer_s + deadline_s + cool_down_s)
    if steps > MAX_TURN_STEPS:
        yield f"{summary} (limit {MAX_TURN_STEPS}): choose fewer nodes or blocks"
    elif worst_s > DEADLINE_LIMIT_S:
        yield f"{summary}, which may take {worst_s / 3600:.0f}h (limit 24h): shorten `deadline`"


def validate_leader_nodes(nodes: Iterable[str], hosts: Iterable[Host]) -> Iterator[str]:
    """Yield errors for nodes to which etcd leadership cannot be moved."""
    members = {host.name for host in list_etcd_hosts(hosts)}
    for node in nodes:
        if node not in members:
            yield f"`move_leader`: {node} has no etcd member"
        elif len(members) < 2:
            yield f"`move_leader`: {node} has the only etcd member"


def validate_phase_turns(phase: Phase, hosts: Iterable[Host]) -> Iterator[str]:
    """Yield errors for `turns` that no valid phase file could produce with these hosts."""
    configured = phase.turns
    if configured is None:
        return
    if phase.steps != ({},):
        yield "it has both `turns` and `steps`"
    nodes, move, spread = len(phase.nodes), configured.move_leader, configured.spread
    yield from validate_turn_limits(configured.blocks, nodes, phase.deadline_s, phase.cool_down_s, move, spread=spread)
    try:
        expected = build_turns(phase.kind, phase.params, nodes, configured.blocks, configured.seed, move, spread=spread)
    except ValueError as error:
        yield str(error)
        return
    if move:
        yield from validate_leader_nodes(phase.nodes, hosts)
    if expected != configured:
        yield "its nodes do not share the load equally"
