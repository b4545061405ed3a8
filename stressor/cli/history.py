"""`stressor history` and `stressor compare`. Journals are the source of truth; the database can be rebuilt."""

import difflib
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from stressor.cli.ci import job
from stressor.cli.output import output_option, table_output
from stressor.cli.stores import (
    as_dict,
    opened,
    past_of,
    place,
    store_option,
)
from stressor.core.past import Job, Metric, PastRun, Point
from stressor.core.verdict import of_exit_code
from stressor.errors import ConfigError, ExitCode, JournalError
from stressor.history.store import NO_JOB, open_store
from stressor.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.report import history as shown
from stressor.report.document import document
from stressor.report.lines import ascii_only
from stressor.report.table import width_of

JOURNAL = "journal.jsonl"


@click.group()
def history() -> None:
    """Store run results and show each metric over time."""


@dataclass(frozen=True, slots=True)
class Imported:
    """The run imported from a journal, or the reason why the import failed."""

    path: Path
    run: PastRun | None
    problem: str = ""


@history.command(name="import")
@click.argument("runs", nargs=-1, metavar="[RUN|DIR]...")
@click.option("--revision", help="Git revision to record for the run (single run only).")
@click.option("--build-url", help="CI job URL to record for the run (single run only).")
@store_option
@output_option
@click.pass_context
def import_(
    ctx: click.Context,
    runs: tuple[str, ...],
    revision: str | None,
    build_url: str | None,
    store: str | None,
    output: str,
) -> None:
    """Import run results into the history.

    Give run IDs, or directories to search for journals. The default is every run on this machine. Importing a run again
    replaces it. For a single run, the CI job is read from the environment.

    Exits 6 if a journal is unreadable; the others are still imported.
    """
    journals = journals_of(runs, get_state_dir(os.environ))
    alone = len(journals) == 1
    if (revision or build_url) and not alone:
        raise click.UsageError("--revision and --build-url apply to a single run. Name one run.")
    likely = job(os.environ) if alone else NO_JOB
    done = []
    with open_store(place(store)) as kept:
        for path in journals:
            one = _read(path, Job(revision or "", build_url or ""))
            if one.run is not None:
                kept.put(one.run, likely)
            done.append(one)
            if output == "text":
                _say(shown.imported(one.run, one.problem))
        name = kept.name
    good = sum(one.run is not None for one in done)
    code = ExitCode.PASS if good == len(done) else ExitCode.INCONCLUSIVE
    if output == "text":
        _say(shown.import_ending(good, len(done), name))
    else:
        found = [
            {
                "journal": str(one.path),
                "run": one.run.run if one.run else None,
                "problem": one.problem or None,
            }
            for one in done
        ]
        facts = {"store": name, "runs": found}
        click.echo(document(of_exit_code(code), code, "stressor history show", facts), nl=False)
    ctx.exit(code)


def journals_of(words: Sequence[str], state: Path) -> tuple[Path, ...]:
    """Resolve run IDs, directories and files to unique journal paths. Raises ConfigError if there are none."""
    own = get_runs_dir(state)
    found = [path for word in words for path in _journals(word, state)]
    found = found if words else sorted(own.rglob(JOURNAL))
    if not found:
        raise ConfigError((f"no {JOURNAL} found in {', '.join(words) or own}",))
    return tuple(dict.fromkeys(found))


def _journals(word: str, state: Path) -> Iterable[Path]:
    own = get_journal_path(state, word)
    if "/" not in word and os.path.isfile(own):
        return (own,)
    if os.path.isdir(word):
        return sorted(Path(word).rglob(JOURNAL))
    if os.path.isfile(word):
        return (Path(word),)
    raise ConfigError((f"`{word}` is neither a run in {get_runs_dir(state)} nor an existing path",))


def _read(path: Path, given: Job) -> Imported:
    try:
        run = past_of(path)
    except JournalError as error:
        return Imported(path, None, str(error))
    own = run.job
    job = Job(given.revision or own.revision, given.build_url or own.build_url)
    return Imported(path, replace(run, job=job))


last_option = click.option(
    "--last", type=click.IntRange(1), default=30, show_default=True, help="Number of most recent runs to show."
)


@history.command(name="list")
@last_option
@store_option
@table_output
def list_(last: int, store: str | None, output: str) -> None:
    """List the stored runs by start time."""
    with opened(store) as kept:
        runs = kept.runs()[-last:]
    if output != "json":
        _say(shown.listing(runs, width_of(output)))
        return
    found = [{k: v for k, v in as_dict(run).items() if k not in ("phases", "versions", "setup")} for run in runs]
    click.echo(document("pass", ExitCode.PASS, "stressor history show", {"runs": found}), nl=False)


@history.command("show")
@click.argument("metric", default="")
@click.option("--cluster", help="Only runs on this cluster.")
@click.option("--suite", help="Only runs of this suite.")
@last_option
@store_option
@table_output
def show(metric: str, cluster: str | None, suite: str | None, last: int, store: str | None, output: str) -> None:
    """Show the values of METRIC over time.

    METRIC is a name or part of one. Without it, every metric is shown on one line. `?` marks a run that included the
    phase but has no valid value.
    """
    with opened(store) as kept:
        found = [one for one in kept.metrics() if cluster in (None, one.cluster) and suite in (None, one.suite)]
        series = [(one, kept.points(one, last=last)) for one in matching(found, metric)]
    if output != "json":
        _say(shown.series(series, width_of(output)))
        return
    told = [{**as_dict(one), "unit": one.unit, "points": [_point(point) for point in points]} for one, points in series]
    click.echo(document("pass", ExitCode.PASS, "stressor history list", {"series": told}), nl=False)


def _point(point: Point) -> dict[str, object]:
    """Add `counted` for plotting: the value, or null if it is invalid."""
    told = as_dict(point)
    return {**told, "counted": None if point.counted is None else told["value"]}


def matching(metrics: Sequence[Metric], word: str) -> tuple[Metric, ...]:
    """Return exact matches, otherwise substring matches on name, phase or source. Raises ConfigError for none."""
    exact = [one for one in metrics if word in (one.name, f"{one.phase}/{one.name}", str(one))]
    found = exact or [one for one in metrics if word in str(one)]
    if not metrics:
        raise ConfigError(("no matching run has measurements. See `stressor history list`.",))
    if not found:
        near = difflib.get_close_matches(word, {one.name for one in metrics}, n=1)
        meant = f" (did you mean `{ascii_only(near[0])}`?)" if near else ""
        raise ConfigError((f"no run has measured `{word}`{meant}. List the metrics with `stressor history show`.",))
    return tuple(found)


def _say(lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(line)
