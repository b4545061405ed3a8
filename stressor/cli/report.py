"""`stressor report`: a run's journal, folded. Works for runs that were killed, and with no API."""

import click

from stressor.cli.output import outputs
from stressor.cli.runs import journal_of
from stressor.journal import read
from stressor.report import json as as_json
from stressor.report import markdown as as_markdown
from stressor.report import text as as_text
from stressor.report.fold import fold


@click.command()
@click.argument("run", required=False)
@outputs("markdown", "html", says="markdown: its scorecard. html: one file, with charts.")
def report(run: str | None, output: str) -> None:
    """What RUN (default: the newest; or a journal's path) did and found, and what to do next."""
    journal = read(journal_of(run))
    if output == "html":
        # Here and not above: a run waits for the JSON at its end.
        from stressor.report.page.render import render as as_page

        click.echo(as_page(journal).encode(), nl=False)
        return
    render = {"text": as_text.render, "json": as_json.render, "markdown": as_markdown.render}
    click.echo(render[output](fold(journal)), nl=False)
