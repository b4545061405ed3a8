"""`stressor report`: a run's journal, folded. Works for runs that were killed, and with no API."""

from functools import partial

import click

from stressor.cli.output import WIDE, outputs
from stressor.cli.runs import journal_of
from stressor.journal import read
from stressor.report import json as as_json
from stressor.report import junit as as_junit
from stressor.report import markdown as as_markdown
from stressor.report import text as as_text
from stressor.report.fold import fold
from stressor.report.table import width_of


@click.command()
@click.argument("run", required=False)
@outputs(
    "wide",
    "markdown",
    "html",
    "junit",
    says=f"{WIDE} markdown: its scorecard. html: one file, with charts. junit: a case a phase.",
)
def report(run: str | None, output: str) -> None:
    """What RUN (default: the newest; or a journal's path) did and found, and what to do next."""
    journal = read(journal_of(run))
    if output == "html":
        # Here and not above: a run waits for the JSON at its end.
        from stressor.report.page.render import render as as_page

        click.echo(as_page(journal).encode(), nl=False)
        return
    render = {"json": as_json.render, "markdown": as_markdown.render, "junit": as_junit.render}
    as_table = partial(as_text.render, width=width_of(output))
    click.echo(render.get(output, as_table)(fold(journal)), nl=False)
