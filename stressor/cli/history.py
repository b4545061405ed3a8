"""`stressor history`: what runs measured, night after night. The runs' own journals stay the truth:
a store that is lost is imported again."""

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
from stressor.lifeline import journal_path, runs_dir, state_dir
from stressor.report import history as shown
from stressor.report.document import document
from stressor.report.lines import ascii_only
from stressor.report.table import width_of

JOURNAL = "journal.jsonl"


@click.group()
def history() -> None:
    """What became of each figure over many runs."""


@dataclass(frozen=True, slots=True)
class Imported:
    """A journal, and its run; or why there is none."""

    path: Path
    run: PastRun | None
    problem: str = ""


@history.command(name="import")
@click.argument("runs", nargs=-1, metavar="[RUN|DIR]...")
@click.option("--revision", help="The git revision that the run was made with.")
@click.option("--build-url", help="The page of its CI job.")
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
    """Keep what runs measured.

    Named runs, every journal below a folder, or (default) all runs of this machine. Again and
    again, if you like: what is known of a run is replaced. Of a single run the CI job is kept, too,
    as its variables name it. Exit 6 where a journal could not be read; the others are imported.
    """
    journals = journals_of(runs, state_dir(os.environ))
    alone = len(journals) == 1
    if (revision or build_url) and not alone:
        raise click.UsageError("--revision and --build-url are for one run")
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
    """The journals that are meant, each once: a name is a run of this machine, else a folder or a
    file. Raises ConfigError for what is none of them, and where there is no journal at all."""
    own = runs_dir(state)
    found = [path for word in words for path in _journals(word, state)]
    found = found if words else sorted(own.rglob(JOURNAL))
    if not found:
        raise ConfigError((f"no {JOURNAL} below {', '.join(words) or own}",))
    return tuple(dict.fromkeys(found))


def _journals(word: str, state: Path) -> Iterable[Path]:
    own = journal_path(state, word)
    if "/" not in word and os.path.isfile(own):
        return (own,)
    if os.path.isdir(word):
        return sorted(Path(word).rglob(JOURNAL))
    if os.path.isfile(word):
        return (Path(word),)
    raise ConfigError((f"`{word}` is neither a run in {runs_dir(state)} nor a folder",))


def _read(path: Path, given: Job) -> Imported:
    try:
        run = past_of(path)
    except JournalError as error:
        return Imported(path, None, str(error))
    own = run.job
    job = Job(given.revision or own.revision, given.build_url or own.build_url)
    return Imported(path, replace(run, job=job))


last_option = click.option("--last", type=click.IntRange(1), default=30, show_default=True, help="So many runs.")


@history.command(name="list")
@last_option
@store_option
@table_output
def list_(last: int, store: str | None, output: str) -> None:
    """The runs that are kept, by their start."""
    with opened(store) as kept:
        runs = kept.runs()[-last:]
    if output != "json":
        _say(shown.listing(runs, width_of(output)))
        return
    found = [{k: v for k, v in as_dict(run).items() if k not in ("phases", "versions", "setup")} for run in runs]
    click.echo(document("pass", ExitCode.PASS, "stressor history show", {"runs": found}), nl=False)


@history.command()
@click.argument("metric", default="")
@click.option("--cluster", help="Only runs on this cluster.")
@click.option("--suite", help="Only runs of this suite.")
@last_option
@store_option
@table_output
def show(metric: str, cluster: str | None, suite: str | None, last: int, store: str | None, output: str) -> None:
    """What became of METRIC: its name, or any part of it. Without one: all of them, a line each.

    A run that had the phase and did not measure it is shown as `?`, never as a value.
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
    """With `counted` for whoever draws the series: null where the value does not count."""
    told = as_dict(point)
    return {**told, "counted": None if point.counted is None else told["value"]}


def matching(metrics: Sequence[Metric], word: str) -> tuple[Metric, ...]:
    """Those whose name is `word`, else those that have it in their name, phase or source. Raises
    ConfigError for none."""
    exact = [one for one in metrics if word in (one.name, f"{one.phase}/{one.name}", str(one))]
    found = exact or [one for one in metrics if word in str(one)]
    if not metrics:
        raise ConfigError(("no run there has measured anything: stressor history list",))
    if not found:
        near = difflib.get_close_matches(word, {one.name for one in metrics}, n=1)
        meant = f" (did you mean `{ascii_only(near[0])}`?)" if near else ""
        raise ConfigError((f"no run has measured `{word}`{meant}: stressor history show",))
    return tuple(found)


def _say(lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(line)
