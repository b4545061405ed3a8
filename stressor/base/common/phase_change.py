"""A change to a phase that stressor advises. A built-in suite cannot be edited, so it is printed as a command."""

import shlex
from collections.abc import Iterable
from dataclasses import dataclass

from stressor.base import wire


@wire.names(optional=["settings", "soak_for_s"])
@dataclass(frozen=True, slots=True)
class PhaseChange:
    """`settings` are KEY=VALUE, as in `--set PHASE.KEY=VALUE`. `soak_for_s` is the value of `--for`."""

    phase: str
    settings: tuple[str, ...] = ()
    soak_for_s: float | None = None


def format_set_options(settings: Iterable[str]) -> str:
    """Format each PHASE.KEY=VALUE as a --set option, quoted for a shell."""
    return " ".join(f"--set {shlex.quote(setting)}" for setting in settings)
