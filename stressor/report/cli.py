"""`stressor report` and `stressor status`. Both read only the journal, so they work with the API down and after the run
was killed. `status` reads no config file, because it is used in emergencies."""

import time

import click

from stressor.common.options import output_option, output_option_with


@click.command("report")
@click.argument("run", required=False, help="Run ID or path of a journal. Default: the latest run.")
@output_option_with(
    "wide",
    "markdown",
    "html",
    "junit",
    help_text="Output format. wide: like --verbose, with each table row on one line. markdown: the scorecard. "
    "html: one file with charts. junit: a test case per phase.",
)
@click.option("-v", "--verbose", is_flag=True, help="Show every step, measurement, missed request, event and host.")
@click.pass_context
def report_command(ctx: click.Context, run: str | None, output: str, verbose: bool) -> None:
    """Show the results of a run and what to do next.

    \b
    Example:
      stressor report -o html > report.html
    """
    from stressor.common.table import get_table_width
    from stressor.journal.reader import read_journal
    from stressor.report.builder import build_report
    from stressor.report.json import render_json_report
    from stressor.report.junit import render_junit_report
    from stressor.report.markdown import render_markdown_report
    from stressor.report.screen import render_screen_report
    from stressor.report.text import render_text_report
    from stressor.state.lookup import find_journal, format_run_argument

    path = find_journal(run)
    journal = read_journal(path)
    if output == "html":
        # Imported lazily, so that the JSON report at the end of a run starts quickly.
        from stressor.report.html.render import render_html_report

        click.echo(render_html_report(journal).encode(), nl=False)
        return
    renderers = {"json": render_json_report, "markdown": render_markdown_report, "junit": render_junit_report}
    report = build_report(journal)
    # This command logs nothing, so `stressor -v report` can only be a request for the details.
    has_details = verbose or output == "wide" or ctx.find_root().params.get("verbose")
    if output in renderers:
        text = renderers[output](report)
    elif has_details:
        text = render_text_report(report, get_table_width(output), format_run_argument(path))
    else:
        text = render_screen_report(report, format_run_argument(path))
    click.echo(text, nl=False)


@click.command("status")
@click.argument("run", required=False, help="Run ID or path of a journal. Default: the latest run.")
@output_option
def status_command(run: str | None, output: str) -> None:
    """Show the current state of a run.

    \b
    Example:
      stressor status r4f09c2
    """
    from stressor.report.status import render_status_json, render_status_text
    from stressor.report.status_reader import read_status
    from stressor.state.lookup import find_journal

    header, report, misses = read_status(find_journal(run))
    now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - (header.anchor_boot_s if header else 0.0)
    if output == "json":
        click.echo(render_status_json(report, now_s, has_anchor=header is not None, misses=misses), nl=False)
    else:
        click.echo(render_status_text(report, now_s, misses), nl=False)
