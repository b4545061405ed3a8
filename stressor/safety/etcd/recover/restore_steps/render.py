"""Turn restore steps into numbered commands that can be pasted into a shell."""

import shlex
from collections.abc import Sequence

from stressor.safety.etcd.recover.model import ManualCommand
from stressor.safety.etcd.recover.restore_steps.model import RestoreStep

INSTRUCTIONS = (
    "save this output and use it for all hosts: each printout has its own ID. Run the steps in order, as root on the "
    "hosts, and stop if one fails. Replace any placeholder in capitals. No step deletes data"
)


def format_restore_steps(steps: Sequence[RestoreStep]) -> tuple[ManualCommand, ...]:
    """Return one numbered shell command for each step."""
    manual_commands = []
    for number, step in enumerate(steps, 1):
        hosts = ", ".join(step.hosts)
        condition = f", {step.condition}" if step.condition else ""
        command = " && ".join(shlex.join(argv) for argv in step.commands)
        if step.background:
            command = f"( {shlex.join(step.background)} & trap 'kill $!; wait' EXIT INT; {command} )"
        manual_commands.append(ManualCommand(f"{number}. {hosts}{condition}: {step.description}", command))
    return tuple(manual_commands)
