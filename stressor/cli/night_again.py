"""Rerun the phases with a suspected regression immediately, while the cluster is unchanged."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import click
from click.core import ParameterSource

from stressor.cli.ci import job
from stressor.cli.night_run import ChildRunResult, build_run_command, preserve_exit_code, print_warning, supervise_run
from stressor.cli.private import private
from stressor.cli.stores import past_of
from stressor.config.again import only
from stressor.config.planfile import is_plan_file
from stressor.config.units import duration_s
from stressor.core.again import repeat, suspects
from stressor.core.nights import nights
from stressor.core.past import PastRun
from stressor.errors import ConfigError, StressorError
from stressor.history.store import open_store
from stressor.lifeline import get_journal_path, get_state_dir
from stressor.report.night import ENDED, Night, Seen

OPTION = "--confirm-within"
_OTHERWISE = frozenset({"phasefile", "phases", "max_duration", "resume", "reason", "output"})
"""Parameters of `run` that the rerun does not inherit."""


@dataclass(frozen=True, slots=True)
class Asked:
    """How to rerun phases of `phasefile`. Their load must end `within` this time in the worst case."""

    phasefile: Path
    options: tuple[str, ...]
    within: str


def asked(words: Sequence[str], within: str) -> Asked | None:
    """Return None if `run_args` name no file; `run` reports that.

    Raises ConfigError for an invalid duration, and for a plan file, which is approved as a whole.
    """
    # Imported lazily: it is slow, and most nightly runs do not use this option.
    from stressor.cli.run import run

    try:
        duration_s(within)
    except ValueError as error:
        raise ConfigError((f"{OPTION}: {error}",)) from error
    context = run.make_context("run", list(words), resilient_parsing=True)
    path = context.params.get("phasefile")
    if not isinstance(path, Path):
        return None
    if is_plan_file(path):
        raise ConfigError((f"{path}: {OPTION} needs a phase file: a plan is run as a whole",))
    return Asked(path, tuple(_given(context)), within)


def _given(context: click.Context) -> Iterator[str]:
    for one in context.command.params:
        name = str(one.name)
        source = context.get_parameter_source(name)
        if source is ParameterSource.COMMANDLINE and name not in _OTHERWISE:
            value = context.params[name]
            for each in value if one.multiple else (value,):
                yield from (one.opts[0], str(each))


@contextmanager
def once_more(
    night: Night,
    how: Asked | None,
    where: str,
    env: Mapping[str, str],
    silenced: Callable[[], AbstractContextManager[None]],
    measure: Callable[[ChildRunResult], object] = lambda _ran: None,
) -> Iterator[Night]:
    """Yield the result, extended by a rerun if the run completed and has suspected regressions.

    However the block ends, the exit code of a stopped rerun reaches the caller.
    """
    found = suspects(night.found, len(night.history.runs) - 1)
    if how is None or night.run_code not in ENDED or not found:
        yield night
        return
    path = get_journal_path(get_state_dir(env), night.name).with_name("again.yaml")
    try:
        phases = {name.partition("/")[0] for name in found}
        text = only(how.phasefile, phases)
        with open(path, "w", encoding="utf-8", opener=private) as file:
            file.write(text)
    except (StressorError, OSError) as error:
        print_warning(f"WARNING  rerun skipped: {error}")
        yield night
        return
    own = ("--max-duration", how.within, "--reason", f"rerun of suspected phases of {night.name}")
    silence = ExitStack()
    silence.enter_context(silenced())
    with supervise_run(build_run_command((str(path), *how.options, *own)), env) as ran:
        stopped = replace(night, again=Night(ran.exit_code, ran.took_s)).stopped_code
        with preserve_exit_code(stopped), silence:
            measure(ran)
            yield heard(night, ran, where, env)


def heard(night: Night, ran: ChildRunResult, where: str, env: Mapping[str, str]) -> Night:
    """Store the rerun under its own suite name, and compare it with the first run."""
    again = Night(ran.exit_code, ran.took_s, ran.run)
    if ran.exit_code in ENDED and ran.run:
        try:
            second = past_of(get_journal_path(get_state_dir(env), ran.run))
            again = replace(again, run=second)
            with open_store(where) as store:
                store.put(second, job(env))
        except (StressorError, OSError) as error:
            again = replace(again, problem=f"not stored: {error}")
    return replace(night, again=again, seen=seen(night, again.run))


def seen(night: Night, second: PastRun | None) -> dict[str, Seen]:
    """Return what the rerun shows for each suspected metric."""
    found: dict[str, Seen] = {}
    for name, suspect in suspects(night.found, len(night.history.runs) - 1).items():
        metric = night.history.metrics[name]
        value = None if second is None else measured(second, name)
        its = nights(night.history, metric)
        found[name] = Seen(value, repeat(its, metric.rules, suspect, value))
    return found


def measured(run: PastRun, name: str) -> float | None:
    """Return the run's valid value for a metric name, or None if it has none or the name is ambiguous."""
    counted = [
        (f"{phase.phase}/{one.figure.name}", one) for phase in run.phases if not phase.doubt for one in phase.figures
    ]
    found = [
        one.figure.value
        for plain, one in counted
        if name in (plain, f"{plain} ({one.place})", f"{plain} ({one.figure.source})")
    ]
    return found[0] if len(found) == 1 else None
