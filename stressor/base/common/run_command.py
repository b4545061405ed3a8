"""Build the commands that run a suite again with a change to one phase, or that resume a run."""

import shlex
from collections.abc import Sequence

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.units import format_duration_literal


def split_operands(args: Sequence[str]) -> tuple[list[str], list[str]]:
    """The command line of a detached run ends in `-- PHASEFILE`, and no option may follow that."""
    end = args.index("--") if "--" in args else len(args)
    return list(args[:end]), list(args[end:])


def build_rerun_command(run_args: Sequence[str], change: PhaseChange) -> str:
    """Repeat the arguments, without --resume and the options that the change replaces."""
    args, operands = split_operands(run_args)
    args = add_change(drop_option(args, "--resume"), change)
    return shlex.join(("stressor", *args, *operands))


def select_phases(run_args: Sequence[str], phases: Sequence[str]) -> tuple[str, ...]:
    """Return the arguments that run only these phases."""
    args, operands = split_operands(run_args)
    return (*drop_option(args, "--phases"), "--phases", ",".join(phases), *operands)


def replace_option(args: Sequence[str], option: str, value: str) -> tuple[str, ...]:
    """Give an option once, at the end. For `nightly`, which also takes the options of `run` after `--`."""
    return (*drop_option(args, option), option, value)


def add_change(options: Sequence[str], change: PhaseChange) -> list[str]:
    """Add the options for a change, in place of those that it replaces."""
    args = list(options)
    if change.soak_for_s is not None:
        args = drop_option(args, "--for")
        for key in ("hold", "deadline"):
            args = drop_option(args, "--set", f"{change.phase}.{key}=")
        args += ["--for", format_duration_literal(change.soak_for_s)]
    for setting in change.settings:
        key = setting.partition("=")[0]
        # These two follow a new hold, unless an option pins them to the old one.
        for replaced_key in (key, "deadline") if key == "hold" else (key,):
            args = drop_option(args, "--set", f"{change.phase}.{replaced_key}=")
        args += ["--set", f"{change.phase}.{setting}"]
    return args


def drop_option(args: Sequence[str], option: str, value_prefix: str = "") -> list[str]:
    remaining: list[str] = []
    for arg in args:
        if remaining[-1:] == [option] and arg.startswith(value_prefix):
            remaining.pop()
        elif not arg.startswith(f"{option}={value_prefix}"):
            remaining.append(arg)
    return remaining


def build_resume_command(run: str, suite: str, argv: Sequence[str]) -> str:
    """Repeat the arguments of `stressor run`. If another command started the run, name its suite."""
    args = drop_option(argv[argv.index("run") + 1 :], "--resume") if "run" in argv else []
    # Without a global option such as --config, the command could load another cluster.
    global_options = argv[1 : argv.index("run")] if "run" in argv else ()
    if "--" in args:
        # The command line of a detached run ends in `-- PHASEFILE`, and no option may follow that.
        return shlex.join(("stressor", *global_options, "run", "--resume", run, *args))
    return shlex.join(("stressor", *global_options, "run", *(args or (suite,)), "--resume", run))
