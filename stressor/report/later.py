from collections.abc import Iterator

from stressor.model import Plan


def levels(plan: Plan) -> Iterator[str]:
    """Describe the source of each soak level."""
    return (f"{phase}: {text}" for phase, said in plan.levels.items() for text in said)


def later(plan: Plan) -> Iterator[str]:
    """Describe the phases that are deferred to a later run, if any."""
    if plan.later:
        first, names = plan.later[0], ", ".join(one.name for one in plan.later)
        judged = ", ".join(dict.fromkeys((*first.stands_on, *first.needs)))
        yield f"not in this run: {names}; continue with --resume once {judged} can be evaluated"
