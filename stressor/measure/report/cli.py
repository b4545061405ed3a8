"""`stressor report` and `stressor status`. Both read only the journal, so they work with the API down and after the run
was killed. `status` reads no config file, because it is used in emergencies."""

from pathlib import Path

import click

from stressor.base.common.options import output_option, output_option_with, requirements_option
lazy from stressor.access.state.lookup import find_journal, format_run_argument
lazy from stressor.measure.report.formats.render import render_runs
lazy from stressor.measure.report.live.state import read_run_clock_s
lazy from stressor.measure.report.live.status import render_status_json, render_status_text
lazy from stressor.measure.report.live.status_reader import read_status
lazy from stressor.measure.report.requirements_file import load_requirements
lazy from stressor.measure.report.runs import load_reported_runs


@click.command("report")
@click.argument(
    "runs", nargs=-1, metavar="[RUN]...", help="Run IDs, or paths of journals, of one cluster. Default: the latest run."
)
@requirements_option
@output_option_with(
    "wide",
    "markdown",
    "html",
    "junit",
    help_text="Output format. wide: like --verbose, with each table row on one line. markdown: the scorecard. "
    "html: one file with charts. junit: a test case per phase, or per requirement.",
)
@click.option("-v", "--verbose", is_flag=True, help="Show every step, measurement, missed request, event and host.")
@click.pass_context
def report_command(
    ctx: click.Context, runs: tuple[str, ...], requirements_file: str | None, output: str, verbose: bool
) -> None:
    """Show the results of a run and what to do next.

    A report of readiness or staging-full, of several runs or with requirements says whether the cluster is ready.

    \b
    Example:
      stressor report -o html > report.html
    """
    paths = [find_journal(run) for run in runs or (None,)]
    requirements = None if requirements_file is None else load_requirements(Path(requirements_file))
    reported = load_reported_runs(paths, requirements, requirements_file or "", read_run_clock_s)
    # This command logs nothing, so `stressor -v report` can only be a request for the details.
    has_details = verbose or output == "wide" or bool(ctx.find_root().params.get("verbose"))
    text = render_runs(reported, output, format_run_argument(paths[0]), verbose=has_details)
    # The page declares UTF-8, whatever the terminal's encoding.
    click.echo(text.encode() if output == "html" else text, nl=False)


@click.command("status")
@click.argument("run", required=False, help="Run ID or path of a journal. Default: the latest run.")
@output_option
def status_command(run: str | None, output: str) -> None:
    """Show the current state of a run.

    \b
    Example:
      stressor status r4f09c2
    """
    path = find_journal(run)
    status, now_s = read_status(path)
    if output == "json":
        click.echo(render_status_json(status.report, now_s, status.misses), nl=False)
    else:
        click.echo(render_status_text(status, now_s, format_run_argument(path)), nl=False)
