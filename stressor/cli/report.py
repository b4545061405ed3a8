"""`stressor report` and `stressor status`. Both read only the journal, so they work with the API down and after the run
was killed. `status` reads no config file, because it is used in emergencies."""

from functools import partial

import click

from stressor.common.options import WIDE_HELP, output_option_with
from stressor.common.text import get_table_width
from stressor.journal import read_journal
from stressor.report import json as as_json
from stressor.report import junit as as_junit
from stressor.report import markdown as as_markdown
from stressor.report import text as as_text
from stressor.report.fold import build_report
from stressor.state.lookup import find_journal


@click.command("report")
@click.argument("run", required=False)
@output_option_with(
    "wide",
    "markdown",
    "html",
    "junit",
    help_text=f"{WIDE_HELP} markdown: the scorecard. html: one file with charts. junit: a test case per phase.",
)
def report_command(run: str | None, output: str) -> None:
    """Show the results of a run and what to do next.

    RUN is a run ID or the path of a journal. The default is the latest run.

    \b
    Example:
      stressor report -o html > report.html
    """
    journal = read_journal(find_journal(run))
    if output == "html":
        # Imported lazily, so that the JSON report at the end of a run starts quickly.
        from stressor.report.page.render import render_html_report

        click.echo(render_html_report(journal).encode(), nl=False)
        return
    renderers = {
        "json": as_json.render_json_report,
        "markdown": as_markdown.render_markdown_report,
        "junit": as_junit.render_junit_report,
    }
    render_text = partial(as_text.render_text_report, width=get_table_width(output))
    click.echo(renderers.get(output, render_text)(build_report(journal)), nl=False)
