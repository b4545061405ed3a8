from collections.abc import Iterator

from stressor.model import Plan


def describe_soak_levels(plan: Plan) -> Iterator[str]:
    """Describe the source of each soak level."""
    return (f"{phase}: {text}" for phase, descriptions in plan.levels.items() for text in descriptions)


def describe_deferred_phases(plan: Plan) -> Iterator[str]:
    """Describe the phases that are deferred to a later run, if any."""
    if plan.deferred:
        first, names = plan.deferred[0], ", ".join(phase.name for phase in plan.deferred)
        prerequisites = ", ".join(dict.fromkeys((*first.depends_on, *first.needs)))
        yield f"not in this run: {names}; continue with --resume once {prerequisites} can be evaluated"
