"""Build the command that runs a suite again with a change to one phase."""

import shlex
from collections.abc import Sequence

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.units import format_duration_literal
from stressor.base.model.hosts import ExclusionReason
from stressor.engine.journal.reader import JournalHeader
from stressor.measure.report.model import RecordData
from stressor.measure.report.replay import records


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


def add_inherited_options(run_args: Sequence[str], soak: RecordData) -> tuple[str, ...]:
    """Add the options of a `note.Soak` record, which a resumed soak uses even if its command line omits them."""
    args, operands = _split_operands(run_args)
    for_s = records.get_number(soak, "for_s")
    silence_s = records.get_number(soak, "tolerate_silence_s")
    selected = records.get_text(soak, "selected")
    excluded = [node.name for node in records.parse_excluded_nodes(soak) if node.reason is ExclusionReason.OPERATOR]
    inherited = {
        "--for": (format_duration_literal(for_s),) if for_s else (),
        "--tolerate-silence": (format_duration_literal(silence_s),) if silence_s else (),
        "--phases": (selected,) if selected else (),
        "--levels-from": records.get_texts(soak, "levels_from"),
        "--set": records.get_texts(soak, "overrides"),
        "--exclude-node": tuple(excluded),
    }
    if inherited["--set"]:
        # The record has these two as settings.
        args = _drop_option(_drop_option(args, "--churn"), "--stages")
    for option, values in inherited.items():
        if values:
            args = _drop_option(args, option)
        for value in values:
            args += [option, value]
    return (*args, *operands)


def _split_operands(args: Sequence[str]) -> tuple[list[str], list[str]]:
    """The command line of a detached run ends in `-- PHASEFILE`, and no option may follow that."""
    end = args.index("--") if "--" in args else len(args)
    return list(args[:end]), list(args[end:])


def build_rerun_command(run_args: Sequence[str], change: PhaseChange) -> str:
    """Repeat the arguments, without --resume and the options that the change replaces."""
    args, operands = _split_operands(run_args)
    args = add_change(_drop_option(args, "--resume"), change)
    return shlex.join(("stressor", *args, *operands))


def select_phases(run_args: Sequence[str], phases: Sequence[str]) -> tuple[str, ...]:
    """Return the arguments that run only these phases."""
    args, operands = _split_operands(run_args)
    return (*_drop_option(args, "--phases"), "--phases", ",".join(phases), *operands)


def replace_option(args: Sequence[str], option: str, value: str) -> tuple[str, ...]:
    """Give an option once, at the end. For `nightly`, which also takes the options of `run` after `--`."""
    return (*_drop_option(args, option), option, value)


def add_change(options: Sequence[str], change: PhaseChange) -> list[str]:
    """Add the options for a change, in place of those that it replaces."""
    args = list(options)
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
    return args


def _drop_option(args: Sequence[str], option: str, value_prefix: str = "") -> list[str]:
    remaining: list[str] = []
    for arg in args:
        if remaining[-1:] == [option] and arg.startswith(value_prefix):
            remaining.pop()
        elif not arg.startswith(f"{option}={value_prefix}"):
            remaining.append(arg)
    return remaining
