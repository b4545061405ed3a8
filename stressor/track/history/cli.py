"""`stressor history`. Journals are the source of truth; the database can be rebuilt."""

import os
from collections.abc import Iterable

import click

from stressor.base.common.ci import CiJob, detect_ci_job
from stressor.base.common.options import output_option, table_output_option
from stressor.base.common.startup import announce_startup
from stressor.base.common.text import render_json_document
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import ExitCode
from stressor.track.history.options import store_option
lazy from stressor.access.state.lifeline import get_state_dir
lazy from stressor.base.common.table import get_table_width
lazy from stressor.track.history import render
lazy from stressor.track.history.model import HistoryPoint
lazy from stressor.track.history.service import (
    find_journals,
    import_journal,
    match_metrics,
    open_existing_store,
    record_to_dict,
    resolve_store_location,
)
lazy from stressor.track.history.store import NO_JOB, open_store


@click.group()
def history() -> None:
    """Store run results and show each metric over time.

    \b
    Example:
      stressor history import
      stressor history show kubelet --last 10
    """


@history.command(name="import")
@click.argument(
    "runs",
    nargs=-1,
    metavar="[RUN|DIR]...",
    help="Run IDs, or directories to search for journals. Default: every run on this machine.",
)
@click.option("--revision", help="Git revision to record for the run (single run only).")
@click.option("--build-url", help="CI job URL to record for the run (single run only).")
@store_option
@output_option
@click.pass_context
def import_runs(
    ctx: click.Context,
    runs: tuple[str, ...],
    revision: str | None,
    build_url: str | None,
    store: str | None,
    output: str,
) -> None:
    """Import run results into the history.

    Importing a run again replaces it. For a single run, the CI job is read from the environment.

    Exits 6 if a journal is unreadable; the others are still imported.
    """
    with announce_startup():
        journals = find_journals(runs, get_state_dir(os.environ))
    is_single_run = len(journals) == 1
    if (revision or build_url) and not is_single_run:
        raise click.UsageError("--revision and --build-url apply to a single run. Name one run.")
    detected_job = detect_ci_job(os.environ) if is_single_run else NO_JOB
    entries = []
    with open_store(resolve_store_location(store)) as database:
        for path in journals:
            saved, problem = import_journal(database, path, CiJob(revision or "", build_url or ""), detected_job)
            run, kept, invalidated = saved or (None, (), ())
            entry = {"journal": str(path), "run": run.run if run else None, "problem": problem or None}
            entries.append({**entry, "kept_phases": kept, "invalidated_phases": invalidated})
            if output == "text":
                _print_lines(render.render_import_result(run, problem, kept, invalidated))
        name = database.name
    imported_count = sum(entry["run"] is not None for entry in entries)
    code = ExitCode.PASS if imported_count == len(entries) else ExitCode.INCONCLUSIVE
    if output == "text":
        _print_lines(render.render_import_summary(imported_count, len(entries), name))
    else:
        payload = {"store": name, "runs": entries}
        click.echo(render_json_document(exit_code_to_verdict(code), code, "stressor history show", payload), nl=False)
    ctx.exit(code)


last_option = click.option(
    "--last", type=click.IntRange(1), default=30, show_default=True, help="Number of most recent runs to show."
)


@history.command(name="list")
@last_option
@store_option
@table_output_option
def list_runs(last: int, store: str | None, output: str) -> None:
    """List the stored runs by start time."""
    with announce_startup(), open_existing_store(store) as database:
        runs = database.list_runs()[-last:]
    if output != "json":
        _print_lines(render.render_run_list(runs, get_table_width(output)))
        return
    entries = [
        {k: v for k, v in record_to_dict(run).items() if k not in ("phases", "versions", "setup")} for run in runs
    ]
    click.echo(render_json_document("pass", ExitCode.PASS, "stressor history show", {"runs": entries}), nl=False)


@history.command("show")
@click.argument("metric", default="", help="Metric name or part of one. Default: every metric, one per line.")
@click.option("--cluster", help="Only runs on this cluster.")
@click.option("--suite", help="Only runs of this suite.")
@last_option
@store_option
@table_output_option
def show_metrics(
    metric: str, cluster: str | None, suite: str | None, last: int, store: str | None, output: str
) -> None:
    """Show the values of METRIC over time.

    `?` marks a run that included the phase but has no valid value.
    """
    with announce_startup(), open_existing_store(store) as database:
        candidates = [
            candidate
            for candidate in database.list_metrics()
            if cluster in (None, candidate.cluster) and suite in (None, candidate.suite)
        ]
        series = [
            (candidate, database.list_points(candidate, last=last)) for candidate in match_metrics(candidates, metric)
        ]
        shown = {point.run for _, points in series for point in points}
        runs = [run for run in database.list_runs() if run.run in shown]
    if output != "json":
        _print_lines(render.render_series(series, get_table_width(output)))
        _print_lines(render.render_workers_only_notes(runs))
        return
    entries = [
        {**record_to_dict(candidate), "unit": candidate.unit, "points": [_point_to_dict(point) for point in points]}
        for candidate, points in series
    ]
    click.echo(render_json_document("pass", ExitCode.PASS, "stressor history list", {"series": entries}), nl=False)


def _point_to_dict(point: HistoryPoint) -> dict[str, object]:
    """Add `counted` for plotting: the value, or null if it is invalid."""
    data = record_to_dict(point)
    return {**data, "counted": None if point.valid_value is None else data["value"]}


def _print_lines(lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(line)
