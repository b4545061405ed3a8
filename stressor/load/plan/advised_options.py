"""Put the --set options that plan and preflight advise into a command, because a built-in suite cannot be edited."""

from collections.abc import Iterable, Sequence

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.run_command import add_change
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


def add_changes(options: Sequence[str], changes: Iterable[PhaseChange]) -> tuple[str, ...]:
    """Add the options for each change, in place of those that it replaces."""
    for change in changes:
        options = add_change(options, change)
    return tuple(options)


def add_settings(options: Sequence[str], settings: Iterable[str]) -> tuple[str, ...]:
    """Add a --set option for each setting, in place of those for the same key or a key below it."""
    for setting in dict.fromkeys(settings):
        key = setting.partition("=")[0]
        merged = setting
        remaining: list[str] = []
        for arg in options:
            if remaining[-1:] == ["--set"] and arg.startswith((f"{key}=", f"{key}.")):
                remaining.pop()
                if key.endswith(".tolerations"):
                    merged = f"{key}={_merge_lists(arg, merged)}"
            else:
                remaining.append(arg)
        options = (*remaining, "--set", merged)
    return tuple(options)


def _merge_lists(*settings: str) -> str:
    """Join YAML flow lists: a phase needs the tolerations for all of its nodes."""
    items: list[str] = []
    for setting in settings:
        value = setting.partition("=")[2].strip()
        if value.startswith("[") and value.endswith("]") and (entries := value[1:-1].strip(", ")):
            items.append(entries)
    return f"[{', '.join(dict.fromkeys(items))}]"
