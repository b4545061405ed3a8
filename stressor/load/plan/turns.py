"""Rules for `turns`, which compare nodes by giving each the load in turn."""

from collections.abc import Iterator, Mapping

from stressor.access.config.schema import (
    DEADLINE_LIMIT_S,
)
from stressor.base.model.plans import BlockDesign, ParamValue, Phase
from stressor.engine.controller.schedule import STEP_OVERHEAD_S
from stressor.measure.registry import WORKLOADS

MAX_TURN_BLOCKS = 12
"""Twelve blocks give p = 0.0005; the sign-flip test gains nothing from more."""
MAX_TURN_STEPS = 200
"""Every step's Jobs and pods remain until the run ends, and all are listed once per second."""


def build_turns(
    kind: str, params: Mapping[str, ParamValue], nodes: int, blocks: int, seed: int, *, spread: bool = True
) -> BlockDesign:
    """Split the load across nodes. Raises ValueError if the kind or node count does not allow it.

    Nothing is split without `spread`, or without nodes (a role without an inventory).
    """
    dividers = {workload.kind: workload.planning.divide_load for workload in WORKLOADS if workload.planning.divide_load}
    if kind not in dividers:
        supported = ", ".join(f"`{name}`" for name in dividers)
        raise ValueError(f"`turns`: load of kind `{kind}` cannot be split across nodes (supported: {supported})")
    if not spread or not nodes:
        return BlockDesign(blocks, seed, {}, spread=spread)
    return BlockDesign(blocks, seed, dividers[kind](params, nodes))


def validate_turn_limits(
    blocks: int, nodes: int, deadline_s: float, cool_down_s: float, *, spread: bool = True
) -> Iterator[str]:
    """Yield errors for too many turns, or too few nodes to compare."""
    if nodes < 2:
        yield f"`turns` compares nodes: it needs at least 2, but the phase has {nodes}"
        return
    if blocks > MAX_TURN_BLOCKS:
        yield f"`turns` is {blocks} (limit {MAX_TURN_BLOCKS}): choose fewer blocks"
    steps = 2 * blocks * (nodes + 1 if spread else nodes)
    summary = f"`turns`: {blocks} blocks on {nodes} nodes are {steps} steps"
    worst_s = steps * (STEP_OVERHEAD_S + deadline_s + cool_down_s)
    if steps > MAX_TURN_STEPS:
        yield f"{summary} (limit {MAX_TURN_STEPS}): choose fewer nodes or blocks"
    elif worst_s > DEADLINE_LIMIT_S:
        yield f"{summary}, which may take {worst_s / 3600:.0f}h (limit 24h): shorten `deadline`"


def validate_phase_turns(phase: Phase) -> Iterator[str]:
    """Yield errors for `turns` that no valid phase file could produce."""
    configured = phase.turns
    if configured is None:
        return
    if phase.steps != ({},):
        yield "it has both `turns` and `steps`"
    nodes, spread = len(phase.nodes), configured.spread
    yield from validate_turn_limits(configured.blocks, nodes, phase.deadline_s, phase.cool_down_s, spread=spread)
    try:
        expected = build_turns(phase.kind, phase.params, nodes, configured.blocks, configured.seed, spread=spread)
    except ValueError as error:
        yield str(error)
        return
    if expected != configured:
        yield "its nodes do not share the load equally"
