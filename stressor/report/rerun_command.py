"""Build the command that runs a suite again with a change to one phase."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.common.units import format_duration_literal
from stressor.journal.reader import JournalHeader


@dataclass(frozen=True, slots=True)
class PhaseChange:
    """`settings` are KEY=VALUE, as in `--set PHASE.KEY=VALUE`. `soak_for_s` is the value of `--for`."""

    phase: str
    settings: tuple[str, ...] = ()
    soak_for_s: float | None = None


def get_run_args(header: JournalHeader) -> tuple[str, ...]:
    """Return the arguments of `stressor` that run the same phase file on the same cluster; none if they are unknown.

    They are never guessed from the suite's name: without its options, the command could load another cluster.
    """
    if "run" not in header.argv:
        return ()
    first_argument = header.argv.index("run") + 1
    if header.saved_plan_args:
        return (*header.argv[1:first_argument], *header.saved_plan_args)
    # A saved plan refuses changes, and older journals do not say which phase file it came from.
    arguments = header.argv[first_argument:]
    if not arguments or arguments[0].endswith(".json"):
        return ()
    return header.argv[1:]


def build_rerun_command(run_args: Sequence[str], change: PhaseChange) -> str:
    """Repeat the arguments, without --resume and the options that the change replaces."""
    args = _drop_option(run_args, "--resume")
    if change.soak_for_s is not None:
        args = _drop_option(args, "--for")
        for key in ("hold", "deadline"):
            args = _drop_option(args, "--set", f"{change.phase}.{key}=")
        args += ["--for", format_duration_literal(change.soak_for_s)]
    for setting in change.settings:
        key = setting.partition("=")[0]
        # These two follow a new hold, unless an option pins them to the old one.
        for replaced_key in (key, "deadline", "extend.hold") if key == "hold" else (key,):
            args = _drop_option(args, "--set", f"{change.phase}.{replaced_key}=")
        args += ["--set", f"{change.phase}.{setting}"]
    return shlex.join(("stressor", *args))


def _drop_option(args: Sequence[str], option: str, value_prefix: str = "") -> list[str]:
    remaining: list[str] = []
    for arg in args:
        if remaining[-1:] == [option] and arg.startswith(value_prefix):
            remaining.pop()
        elif not arg.startswith(f"{option}={value_prefix}"):
            remaining.append(arg)
    return remaining
