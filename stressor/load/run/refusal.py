"""End the refusal of a run with the commands that change its phases, or run those that were not refused."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from stressor.base.errors import Refused
from stressor.load.plan.advised_options import FixableRefusal, render_advised_command, render_other_phases_command
from stressor.load.plan.fitting import plan_phases
from stressor.load.plan.other_phases import list_other_phases
from stressor.load.plan.service import PlanSource
from stressor.load.preflight.next_step import Invocation
from stressor.measure.registry import list_unmet_requirements


@contextmanager
def record_other_phases(source: PlanSource) -> Iterator[None]:
    """Add to a refusal of some phases which others can run. A saved plan runs only as a whole."""
    try:
        yield
    except FixableRefusal as refusal:
        # Requirements are checked last. Phases that would fail then are left out now, so that the command works.
        refused = {*refusal.phases, *list_phases_with_unmet_requirements(source)} if refusal.phases else set()
        if refused and not source.is_saved_plan:
            refusal.other_phases = list_other_phases(source.suite, refused)
        raise


def list_phases_with_unmet_requirements(source: PlanSource) -> tuple[str, ...]:
    phases = []
    for phase in source.planned_phases:
        if list_unmet_requirements(plan_phases(source, (phase,)), source.inventory):
            phases.append(phase.name)
    return tuple(phases)


def add_next_commands(refusal: FixableRefusal, invocation: Invocation) -> Refused:
    """Return the refusal with the commands that follow from it."""
    lines = [str(refusal)]
    if changed_command := invocation.format_changed(refusal.changes):
        lines += render_advised_command(changed_command)
    if not refusal.other_phases:
        return Refused("\n".join(lines), code=refusal.code, fields=refusal.fields)
    command = replace(invocation.options, phases=",".join(refusal.other_phases)).format_command("run")
    # In JSON the command has its own key, and the message still ends with the fix for the refused phases.
    fields: dict[str, object] = {
        **refusal.fields,
        "message": "\n".join(lines),
        "other_phases": list(refusal.other_phases),
        "other_phases_command": command,
    }
    return Refused("\n".join((*lines, *render_other_phases_command(command))), code=refusal.code, fields=fields)
