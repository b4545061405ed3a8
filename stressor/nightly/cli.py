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

from stressor.common.ci import detect_ci_job
from stressor.common.options import output_option
from stressor.config import cli as config_cli
from stressor.errors import COMPLETED_CODES, ExitCode, StressorError
from stressor.exporter import collector as exporter_collector
from stressor.history.service import load_run_from_journal, resolve_store_location, store_option
from stressor.history.store import open_store
from stressor.nightly import metrics, render, rerun, result
from stressor.nightly import profiles as nightly_profiles
from stressor.nightly.notify.sender import Notifier, notify_option
from stressor.nightly.result import NightlyResult
from stressor.regression import sources
from stressor.regression.cli import RuleOverrides, ack_option, load_acks, rule_options
from stressor.regression.detect import Ack, evaluate_regressions, find_unmatched_acks
from stressor.regression.render import RegressionContext
from stressor.run.child_process import (
    ChildRunResult,
    build_run_command,
    preserve_exit_code,
    print_warning,
    supervise_run,
)
from stressor.state.lifeline import get_journal_path, get_state_dir


@click.command("nightly", context_settings={"ignore_unknown_options": True})
@click.argument(
    "run_args",
    nargs=-1,
    required=True,
    type=click.UNPROCESSED,
    metavar="PHASEFILE|PLAN [RUN OPTION]...",
    help="Phase file or saved plan, then any options of `stressor run`.",
)
@metrics.metrics_options
@nightly_profiles.profile_options
@notify_option
@rule_options
@ack_option
@click.option(
    rerun.RERUN_OPTION,
    metavar="DURATION",
    help="Rerun the phases with a suspected regression, if they fit within this time, like 30m.",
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
def nightly_command(
    run_args: tuple[str, ...],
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
    **options: Any,
) -> None:
    """Run PHASEFILE, store the results, and report regressions.

    Options that are not listed here are passed to `stressor run`. If the run does not complete, its exit code is
    kept (98, 99, 3, ...). Otherwise: 8 confirmed regression, 7 failed run, 6 inconclusive (for example, fewer than
    10 runs in the history), 0 pass.

    \b
    Example:
      stressor nightly phases/smoke.yaml --junit nightly.xml
    """
    notifier = Notifier.from_file(notify)
    overrides = RuleOverrides.from_options(directions, precisions, max_p)
    acks = load_acks(ack)
    rerun_options = None if confirm_within is None else rerun.parse_rerun_options(run_args, confirm_within)
    queries = metrics.parse_metrics_options(options)
    profiles = nightly_profiles.parse_profile_options(options, run_args)
    location = resolve_store_location(store)
    if textfile is not None:
        exporter_collector.validate_textfile_path(textfile)
    # Fail on an unusable database now, not hours later.
    with open_store(location):
        pass
    silence = ExitStack()
    silence.enter_context(notifier.silence_alerts())
    env = {**os.environ, **_build_logging_env()}
    query_metrics = partial(metrics.query_run_metrics, queries, env)
    # Ending the silence can block. An interrupt during that wait still exits with the run's code.
    with (
        nightly_profiles.record_profiles(profiles, env) as stop_recording,
        supervise_run(build_run_command(run_args), env) as outcome,
        preserve_exit_code(outcome.exit_code),
        silence,
    ):
        ended_unix_s = time.time()
        stop_recording(outcome)
        unmeasured = query_metrics(outcome)
        first_result = replace(
            evaluate_nightly_run(outcome, location, overrides, acks, os.environ), unmeasured=unmeasured
        )
        first_result = nightly_profiles.add_profile_diffs(first_result, profiles, outcome, env)
        allowed_rerun = None if outcome.was_signalled else rerun_options
        with rerun.rerun_suspects(
            first_result, allowed_rerun, location, env, notifier.silence_alerts, query_metrics
        ) as nightly:
            _write_reports(nightly, junit, markdown)
            if textfile is not None:
                export_nightly_metrics(textfile, outcome, nightly, ended_unix_s)
            report_text = (
                result.render_nightly_json(nightly) if output == "json" else result.render_nightly_text(nightly)
            )
            # A closed terminal must not change the exit code.
            with suppress(OSError):
                click.echo(report_text, nl=False)
            notifier.send(nightly, run_args)
            raise SystemExit(nightly.exit_code)


def _write_reports(nightly: NightlyResult, junit: str | None, markdown: str | None) -> None:
    if junit:
        write_report(junit, "w", render.render_nightly_junit(nightly))
    if markdown:
        write_report(markdown, "a", render.render_nightly_markdown(nightly))


def write_report(path: str, mode: str, text: str) -> None:
    """Write a report file. A failure is only a warning, and never changes the result."""
    try:
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        with open(path, mode, encoding="utf-8") as file:
            file.write(text)
    except OSError as error:
        print_warning(f"WARNING  {path}: not written: {error.strerror}")


def export_nightly_metrics(path: Path, outcome: ChildRunResult, nightly: NightlyResult, ended_unix_s: float) -> None:
    """Write the textfile collector file. A failure is only a warning."""
    try:
        families = metrics.build_nightly_metrics(outcome, nightly, ended_unix_s)
        if families is not None:
            exporter_collector.write_textfile(path, families)
    except (OSError, StressorError) as error:
        print_warning(f"WARNING  {path}: not written: {error}")


def _build_logging_env() -> dict[str, str]:
    """Pass the global logging options to the child as environment variables."""
    given = {key: value for key, value in config_cli.get_global_flags().items() if value is not None}
    return {f"STRESSOR_{key.upper()}": str(value) for key, value in given.items()}


def evaluate_nightly_run(
    outcome: ChildRunResult, location: str, overrides: RuleOverrides, acks: Sequence[Ack], env: Mapping[str, str]
) -> NightlyResult:
    """Store the run and evaluate it against the history. Skipped if load may be alive, so that the exit is prompt."""
    nightly = NightlyResult(outcome.exit_code, outcome.took_s, outcome.run)
    if outcome.exit_code == ExitCode.NOT_PROVEN_DEAD:
        return replace(nightly, problem="not stored yet: run `stressor history import`")
    if not outcome.run:
        message = "the run did not report its ID: run `stressor history import`"
        return replace(nightly, problem=message if outcome.exit_code in COMPLETED_CODES else "")
    try:
        run = load_run_from_journal(get_journal_path(get_state_dir(env), outcome.run))
        with open_store(location) as store:
            store.save_run(run, detect_ci_job(env))
            cache = sources.load_nightly_cache(store, run)
            suite_history = sources.read_suite_history(store, run, overrides.defaults, cache.column_cache)
            history = overrides.apply_to(suite_history.history)
            status = evaluate_regressions(history, acks, cache.evaluations)
            sources.save_nightly_cache(store, run, sources.NightlyCache(suite_history.column_cache, status.cache))
            causes = sources.find_causes(store, suite_history.stored_runs, status.evaluations)
    except (StressorError, OSError) as error:
        return replace(nightly, problem=f"not evaluated: {error}")
    context = RegressionContext(
        run.cluster, run.suite, suite_history.too_new, status.acknowledged, status.expired, causes
    )
    context = context.with_unmatched_acks(find_unmatched_acks(history, acks, status.cache))
    return replace(
        nightly, run=run, history=history, evaluations=status.evaluations, context=context, updates=status.updates
    )
