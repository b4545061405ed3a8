"""Put the --set options that plan and preflight advise into a command, because a built-in suite cannot be edited."""

from collections.abc import Iterable

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.text import NextStep, format_command, format_next_step, format_row
from stressor.base.errors import ConfigError, Refused

CHECK_SETTINGS = "check that the options below suit this cluster, and fill in any word in capitals"


class PlacementError(ConfigError):
    """Phases have the wrong number of nodes. `settings` (PHASE.KEY=VALUE) choose others."""

    def __init__(self, problems: tuple[str, ...], settings: tuple[str, ...]) -> None:
        super().__init__(problems)
        self.settings = settings


class FixableRefusal(Refused):
    """A refusal that `changes` would fix. The caller knows the command line, and adds the whole command.

    `phases` are set if the refusal concerns only those. `other_phases` can then run without them.
    """

    def __init__(
        self,
        message: str,
        changes: Iterable[PhaseChange],
        *,
        code: str,
        phases: Iterable[str] = (),
        fields: dict[str, object] | None = None,
    ) -> None:
        super().__init__(message, code=code, fields=fields)
        self.changes = tuple(changes)
        self.phases = tuple(phases)
        self.other_phases: tuple[str, ...] = ()


def render_advised_command(command: str) -> list[str]:
    """Render the command that follows the advice above it. Unlike NEXT, it is optional."""
    return format_next_step(NextStep(command, f"to follow the advice above, {CHECK_SETTINGS}"), label="CHANGE")


def render_other_phases_command(command: str) -> list[str]:
    """Render the last lines of a refusal. The command is never wrapped, so that it can be copied."""
    return [*format_row("OR", "run only the phases that were not refused:"), format_command(command, indent=10)]
