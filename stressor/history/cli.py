"""`stressor history` and `stressor compare`. Journals are the source of truth; the database can be rebuilt."""

import difflib
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from stressor.cluster import config_snapshot
from stressor.common.ci import CiJob, detect_ci_job
from stressor.common.options import output_option, table_output_option
from stressor.common.table import get_table_width
from stressor.common.text import escape_to_ascii, render_json_document
from stressor.common.verdict import exit_code_to_verdict
from stressor.errors import ConfigError, ExitCode, JournalError
from stressor.history import render
from stressor.history.compare import DifferenceStatus, find_version_changes
from stressor.history.compare import compare_runs as compare_runs
from stressor.history.model import HistoryMetric, HistoryPoint, StoredRun
from stressor.history.render import render_comparison
from stressor.history.service import (
    load_run,
    load_run_from_journal,
    open_existing_store,
    record_to_dict,
    resolve_store_location,
    store_option,
)
from stressor.history.store import NO_JOB, open_store
from stressor.state.lifeline import get_journal_path, get_runs_dir, get_state_dir

JOURNAL_FILE_NAME = "journal.jsonl"


@click.group()
def history() -> None:
    """Store run results and show each metric over time.

    \b
    Example:
      stressor history import
      stressor history show kubelet --last 10
    """


@dataclass(frozen=True, slots=True)
class ImportResult:
    """The run imported from a journal, or the reason why the import failed."""

    path: Path
    run: StoredRun | None
    problem: str = ""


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
    journals = find_journals(runs, get_state_dir(os.environ))
    is_single_run = len(journals) == 1
    if (revision or build_url) and not is_single_run:
        raise click.UsageError("--revision and --build-url apply to a single run. Name one run.")
    detected_job = detect_ci_job(os.environ) if is_single_run else NO_JOB
    results = []
    with open_store(resolve_store_location(store)) as database:
        for path in journals:
            result = _read_run(path, CiJob(revision or "", build_url or ""))
            if result.run is not None:
                database.save_run(result.run, detected_job)
            results.append(result)
            if output == "text":
                _print_lines(render.render_import_result(result.run, result.problem))
        name = database.name
    imported_count = sum(result.run is not None for result in results)
    code = ExitCode.PASS if imported_count == len(results) else ExitCode.INCONCLUSIVE
    if output == "text":
        _print_lines(render.render_import_summary(imported_count, len(results), name))
    else:
        entries = [
            {
                "journal": str(result.path),
                "run": result.run.run if result.run else None,
                "problem": result.problem or None,
            }
            for result in results
        ]
        payload = {"store": name, "runs": entries}
        click.echo(render_json_document(exit_code_to_verdict(code), code, "stressor history show", payload), nl=False)
    ctx.exit(code)


def find_journals(arguments: Sequence[str], state: Path) -> tuple[Path, ...]:
    """Resolve run IDs, directories and files to unique journal paths. Raises ConfigError if there are none."""
    local_runs = get_runs_dir(state)
    paths = [path for argument in arguments for path in _resolve_journal_argument(argument, state)]
    paths = paths if arguments else sorted(local_runs.rglob(JOURNAL_FILE_NAME))
    if not paths:
        raise ConfigError((f"no {JOURNAL_FILE_NAME} found in {', '.join(arguments) or local_runs}",))
    return tuple(dict.fromkeys(paths))


def _resolve_journal_argument(argument: str, state: Path) -> Iterable[Path]:
    local_journal = get_journal_path(state, argument)
    if "/" not in argument and os.path.isfile(local_journal):
        return (local_journal,)
    if os.path.isdir(argument):
        return sorted(Path(argument).rglob(JOURNAL_FILE_NAME))
    if os.path.isfile(argument):
        return (Path(argument),)
    raise ConfigError((f"`{argument}` is neither a run in {get_runs_dir(state)} nor an existing path",))


def _read_run(path: Path, override: CiJob) -> ImportResult:
    try:
        run = load_run_from_journal(path)
    except JournalError as error:
        return ImportResult(path, None, str(error))
    recorded = run.job
    job = CiJob(override.revision or recorded.revision, override.build_url or recorded.build_url)
    return ImportResult(path, replace(run, job=job))


last_option = click.option(
    "--last", type=click.IntRange(1), default=30, show_default=True, help="Number of most recent runs to show."
)


@history.command(name="list")
@last_option
@store_option
@table_output_option
def list_runs(last: int, store: str | None, output: str) -> None:
    """List the stored runs by start time."""
    with open_existing_store(store) as database:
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
    with open_existing_store(store) as database:
        candidates = [
            candidate
            for candidate in database.list_metrics()
            if cluster in (None, candidate.cluster) and suite in (None, candidate.suite)
        ]
        series = [
            (candidate, database.list_points(candidate, last=last)) for candidate in match_metrics(candidates, metric)
        ]
    if output != "json":
        _print_lines(render.render_series(series, get_table_width(output)))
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


def match_metrics(metrics: Sequence[HistoryMetric], pattern: str) -> tuple[HistoryMetric, ...]:
    """Return exact matches, otherwise substring matches on name, phase or source. Raises ConfigError for none."""
    exact = [metric for metric in metrics if pattern in (metric.name, f"{metric.phase}/{metric.name}", str(metric))]
    matches = exact or [metric for metric in metrics if pattern in str(metric)]
    if not metrics:
        raise ConfigError(("no matching run has measurements. See `stressor history list`.",))
    if not matches:
        close_matches = difflib.get_close_matches(pattern, {metric.name for metric in metrics}, n=1)
        suggestion = f" (did you mean `{escape_to_ascii(close_matches[0])}`?)" if close_matches else ""
        raise ConfigError(
            (f"no run has measured `{pattern}`{suggestion}. List the metrics with `stressor history show`.",)
        )
    return tuple(matches)


def _print_lines(lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(line)


@click.command("compare")
@click.argument("a", help="ID of the baseline run.")
@click.argument("b", help="ID of the run to compare with it.")
@store_option
@table_output_option
@click.pass_context
def compare_command(ctx: click.Context, a: str, b: str, store: str | None, output: str) -> None:
    """Compare the measurements of run B with those of run A.

    Differences within the uncertainty of the two values are ignored. To see whether a difference lasts, use `stressor
    history show`. Exits 6 if nothing can be compared.

    \b
    Example:
      stressor compare r85c974 rf4c44a
    """
    before, after = load_run(a, store), load_run(b, store)
    measurements, version_changes = compare_runs(before, after), find_version_changes(before, after)
    is_comparable = any(entry.status is not DifferenceStatus.UNKNOWN for entry in measurements)
    code = ExitCode.PASS if is_comparable else ExitCode.INCONCLUSIVE
    if output != "json":
        for line in render_comparison(before, after, measurements, version_changes, get_table_width(output)):
            click.echo(line)
    else:
        payload = {
            "a": before.run,
            "b": after.run,
            "upgrades": [record_to_dict(entry) for entry in version_changes],
            "setup": record_to_dict(config_snapshot.diff_snapshots(before.config_snapshot, after.config_snapshot)),
            "figures": [{**record_to_dict(entry), "ratio": entry.ratio} for entry in measurements],
        }
        click.echo(render_json_document(exit_code_to_verdict(code), code, "stressor history show", payload), nl=False)
    ctx.exit(code)
