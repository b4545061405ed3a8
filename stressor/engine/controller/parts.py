"""Steps with several parts: load of other kinds that runs at the same time as the step's own load.

Each part becomes a step of its own kind, with the index, gates and deadline of the whole. So it is built, bounded and
checked by the code of that kind.
"""

from collections.abc import Iterable
from dataclasses import replace

from stressor.base.model.plans import Step
from stressor.engine.controller.traits import TraitsByKind

_SEPARATOR = "/"


def list_part_steps(step: Step) -> tuple[Step, ...]:
    """Return a step for each part that runs. Only a fill has a warm-up of its own."""
    return tuple(
        replace(
            step,
            kind=part.kind,
            nodes=part.nodes,
            params=part.params,
            warm_up_s=part.fill_s,
            hold_s=part.duration_s,
            control_plane_nodes=tuple(node for node in step.control_plane_nodes if node in part.nodes),
            parts=(),
            part=part.kind,
        )
        for part in step.parts
        if part.nodes
    )


def find_paced_part(step: Step, traits: TraitsByKind) -> Step | None:
    """Return the part whose pods are created one after another: the churn of a soak."""
    parts = list_part_steps(remove_fill_part(step))
    return next((part for part in parts if traits[part.kind].schedule_pods is not None), None)


def find_fill_part(step: Step) -> Step | None:
    """Return the part that fills the nodes before the other load starts: the idle pods of a soak's stage."""
    return next((part for part in list_part_steps(step) if part.warm_up_s), None)


def remove_fill_part(step: Step) -> Step:
    return replace(step, parts=tuple(part for part in step.parts if not part.fill_s))


def expand_parts(steps: Iterable[Step]) -> tuple[Step, ...]:
    """Return the steps, each followed by its parts."""
    return tuple(load for step in steps for load in (step, *list_part_steps(step)))


def format_result_source(node: str, part: str) -> str:
    """Return the `node` of a LoadResult: the node's name, or NODE/KIND for a part."""
    return f"{node}{_SEPARATOR}{part}" if part else node


def is_part_source(source: str) -> bool:
    return _SEPARATOR in source


def list_result_sources(step: Step) -> tuple[str, ...]:
    """Return the sources of all results that the step needs before it ends."""
    return tuple(format_result_source(node, load.part) for load in expand_parts((step,)) for node in load.nodes)
