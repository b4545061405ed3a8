"""What a plan says of phases that stand on others: their levels, or that they have to wait."""

from collections.abc import Iterator

from stressor.model import Plan


def levels(plan: Plan) -> Iterator[str]:
    """Where each level of its soaks came from."""
    return (f"{phase}: {text}" for phase, said in plan.levels.items() for text in said)


def later(plan: Plan) -> Iterator[str]:
    """A sentence, where the run ends before its suite does."""
    if plan.later:
        first, names = plan.later[0], ", ".join(one.name for one in plan.later)
        judged = ", ".join(dict.fromkeys((*first.stands_on, *first.needs)))
        yield f"not in this run: {names}; --resume goes on when {judged} can be judged"
