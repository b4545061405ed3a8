"""`stressor nightly`: run a suite, store and evaluate its results, write the reports, and only then exit."""

import os
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import click

from stressor.cli import (
    logs,
    night_again,
    night_metrics,
    night_profiles,
    nights_kept,
    nights_store,
    prom_file,
)
from stressor.cli.changepoints import Ruling, accepted, ack_option, rule_options
from stressor.cli.ci import job
from stressor.cli.night_run import ChildRunResult, build_run_command, preserve_exit_code, print_warning, supervise_run
from stressor.cli.output import output_option
from stressor.cli.stores import past_of, place, store_option
from stressor.cli.telling import Others, notify_option
from stressor.core.tonight import Ack, find_unmatched_acks, tonight
from stressor.errors import ExitCode, StressorError
from stressor.history.store import open_store
from stressor.lifeline import get_journal_path, get_state_dir
from stressor.report import night as report
from stressor.report import night_junit, night_markdown
from stressor.report.changepoints import Context
from stressor.report.night import ENDED, Night


@click.command("nightly", context_settings={"ignore_unknown_options": True})
@click.argument(
    "run_args",
    nargs=-1,
    required=True,
    type=click.UNPROCESSED,
    metavar="PHASEFILE|PLAN [RUN OPTION]...",
)
@night_metrics.metrics_options
@night_profiles.profile_options
@notify_option
@rule_options
@ack_option
@click.option(
    night_again.OPTION,
    metavar="30m",
    help="Rerun the phases with a suspected regression, if they fit within this time.",
)
@click.option("--junit", metavar="FILE", help="Also write a JUnit report.")
@click.option("--markdown", metavar="FILE", help='Append a Markdown summary, for example to "$GITHUB_STEP_SUMMARY".')
@click.option(
    "--textfile",
    metavar="FILE.prom",
    type=click.Path(path_type=Path),
    help="Also write metrics for node_exporter's textfile collector.",
)
@store_option
@output_option
def nightly(
    words: tuple[str, ...],
    notify: str | None,
    directions: tuple[str, ...],
    precisions: tuple[str, ...],
    max_p: float,
    ack: str | None,
    confirm_within: str | None,
    junit: str | None,
    markdown: str | None,
    textfile: Path | None,
    store: str | None,
    output: str,
    **more: Any,
) -> None:
    """Run PHASEFILE, store the results, and report regressions.

    Options that are not listed here are passed to `stressor run`. If the run does not complete, its exit code is
    kept (98, 99, 3, ...). Otherwise: 8 confirmed regression, 7 failed run, 6 inconclusive (for example, fewer than
    10 runs in the history), 0 pass.

    \b
    Example:
      stressor nightly phases/smoke.yaml --junit nightly.xml
    """
    others = Others.of(notify)
    rules = Ruling.of(directions, precisions, max_p)
    acks = accepted(ack)
    again = None if confirm_within is None else night_again.asked(words, confirm_within)
    queries = night_metrics.asked(more)
    profiles = night_profiles.asked(more, words)
    where = place(store)
    if textfile is not None:
        prom_file.checked(textfile)
    # Fail on an unusable database now, not hours later.
    with open_store(where):
        pass
    silence = ExitStack()
    silence.enter_context(others.silenced())
    env = {**os.environ, **_logged()}
    measure = partial(night_metrics.measure, queries, env)
    # Ending the silence can block. An interrupt during that wait still exits with the run's code.
    with (
        night_profiles.recording(profiles, env) as recorded,
        supervise_run(build_run_command(words), env) as ran,
        preserve_exit_code(ran.exit_code),
        silence,
    ):
        ended_unix_s = time.time()
        recorded(ran)
        unmeasured = measure(ran)
        first = replace(night_of(ran, where, rules, acks, os.environ), unmeasured=unmeasured)
        first = night_profiles.attributed(first, profiles, ran, env)
        once = None if ran.was_signalled else again
        with night_again.once_more(first, once, where, env, others.silenced, measure) as night:
            _reports(night, junit, markdown)
            if textfile is not None:
                tell(textfile, ran, night, ended_unix_s)
            shown = report.as_json(night) if output == "json" else report.text(night)
            # A closed terminal must not change the exit code.
            with suppress(OSError):
                click.echo(shown, nl=False)
            others.tell(night, words)
            raise SystemExit(night.exit_code)


def _reports(night: Night, junit: str | None, markdown: str | None) -> None:
    if junit:
        write(junit, "w", night_junit.render(night))
    if markdown:
        write(markdown, "a", night_markdown.render(night))


def write(path: str, mode: str, text: str) -> None:
    """Write a report file. A failure is only a warning, and never changes the result."""
    try:
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        with open(path, mode, encoding="utf-8") as file:
            file.write(text)
    except OSError as error:
        print_warning(f"WARNING  {path}: not written: {error.strerror}")


def tell(path: Path, ran: ChildRunResult, night: Night, ended_unix_s: float) -> None:
    """Write the textfile collector file. A failure is only a warning."""
    try:
        told = prom_file.of_night(ran, night, ended_unix_s)
        if told is not None:
            prom_file.write(path, told)
    except (OSError, StressorError) as error:
        print_warning(f"WARNING  {path}: not written: {error}")


def _logged() -> dict[str, str]:
    """Pass the global logging options to the child as environment variables."""
    given = {key: value for key, value in logs.given().items() if value is not None}
    return {f"STRESSOR_{key.upper()}": str(value) for key, value in given.items()}


def night_of(ran: ChildRunResult, where: str, rules: Ruling, acks: Sequence[Ack], env: Mapping[str, str]) -> Night:
    """Store the run and evaluate it against the history. Skipped if load may be alive, so that the exit is prompt."""
    night = Night(ran.exit_code, ran.took_s, ran.run)
    if ran.exit_code == ExitCode.NOT_PROVEN_DEAD:
        return replace(night, problem="not stored yet: run `stressor history import`")
    if not ran.run:
        lost = "the run did not report its ID: run `stressor history import`"
        return replace(night, problem=lost if ran.exit_code in ENDED else "")
    try:
        run = past_of(get_journal_path(get_state_dir(env), ran.run))
        with open_store(where) as store:
            store.put(run, job(env))
            left = nights_kept.load(store, run)
            nights = nights_store.read(store, run, rules.defaults, left.columns)
            history = rules.over(nights.history)
            now = tonight(history, acks, left.judged)
            nights_kept.save(store, run, nights_kept.Left(nights.columns, now.kept))
            causes = nights_store.causes(store, nights.past, now.found)
    except (StressorError, OSError) as error:
        return replace(night, problem=f"not evaluated: {error}")
    context = Context(run.cluster, run.suite, nights.young, now.known, now.expired, causes)
    context = context.with_unmatched_acks(find_unmatched_acks(history, acks, now.kept))
    return replace(night, run=run, history=history, found=now.found, context=context)
