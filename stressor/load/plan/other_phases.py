"""Choose the phases that can still run when others are refused."""

from collections.abc import Iterable

from stressor.base.model.plans import Suite


def list_other_phases(suite: Suite, refused: Iterable[str]) -> tuple[str, ...]:
    """Return the value of --phases that avoids `refused`; empty if no phase would run."""
    blocked = set(refused)
    others = []
    for phase in suite.phases:
        # --phases drops a dependency that it leaves out, so a phase that has one would run unchecked.
        if blocked.intersection((phase.name, *phase.needs, *phase.depends_on)):
            blocked.add(phase.name)
        else:
            others.append(phase.name)
    if not others:
        return ()
    # Optional phases that were left out stay selected, so that the report still lists them as not measured (I12).
    return (*others, *(phase.name for phase in suite.unmeasured))
