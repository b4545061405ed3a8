"""`stressor report` and `stressor status`. Both read only the journal, so they work with the API down and after the run
was killed. `status` reads no config file, because it is used in emergencies."""

import json
import time
from functools import partial

import click

from stressor.common.options import WIDE_HELP, output_option, output_option_with
from stressor.common.table import get_table_width
from stressor.journal.reader import Journal, read_journal
from stressor.journal.writer import encode_value
from stressor.report import json as as_json
from stressor.report import junit as as_junit
from stressor.report import markdown as as_markdown
from stressor.report import status as live
from stressor.report import text as as_text
from stressor.report.builder import build_report
from stressor.report.model import RunReport
from stressor.state.lookup import find_journal


@click.command("report")
@click.argument("run", required=False, help="Run ID or path of a journal. Default: the latest run.")
@output_option_with(
    "wide",
    "markdown",
    "html",
    "junit",
    help_text=f"{WIDE_HELP} markdown: the scorecard. html: one file with charts. junit: a test case per phase.",
)
def report_command(run: str | None, output: str) -> None:
    """Show the results of a run and what to do next.

    \b
    Example:
      stressor report -o html > report.html
    """
    journal = read_journal(find_journal(run))
    if output == "html":
        # Imported lazily, so that the JSON report at the end of a run starts quickly.
        from stressor.report.html.render import render_html_report

        click.echo(render_html_report(journal).encode(), nl=False)
        return
    renderers = {
        "json": as_json.render_json_report,
        "markdown": as_markdown.render_markdown_report,
        "junit": as_junit.render_junit_report,
    }
    render_text = partial(as_text.render_text_report, width=get_table_width(output))
    click.echo(renderers.get(output, render_text)(build_report(journal)), nl=False)


STATUS_SCHEMA_VERSION = 1


@click.command("status")
@click.argument("run", required=False, help="Run ID or path of a journal. Default: the latest run.")
@output_option
def status_command(run: str | None, output: str) -> None:
    """Show the current state of a run.

    \b
    Example:
      stressor status r4f09c2
    """
    journal = read_journal(find_journal(run))
    now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - _get_boot_anchor(journal)
    report = build_report(journal)
    if output == "json":
        click.echo(render_status_json(report, now_s, has_anchor=journal.header is not None), nl=False)
    else:
        click.echo(live.render_status_text(report, now_s), nl=False)


def _get_boot_anchor(journal: Journal) -> float:
    return 0.0 if journal.header is None else journal.header.anchor_boot_s


def render_status_json(report: RunReport, now_s: float, *, has_anchor: bool = True) -> str:
    """Render the status at `now_s`, in seconds since the run's anchor.

    `state` is `running`, `silent` (the process is gone or stopped) or `ended`. `exit_code` is null until the run ends.
    `elapsed_s` and `silent_s` (since the last record) are null without an anchor, and for a run from an earlier boot.
    """
    state = _get_run_state(report, now_s)
    ago_s = None if report.last_s is None else now_s - report.last_s
    document = {
        "schema_version": STATUS_SCHEMA_VERSION,
        "verdict": report.verdict.value,
        "exit_code": report.exit_code,
        "next_command": "stressor abort" if state == "running" else report.next_command,
        "state": state,
        "run": report.run or None,
        "cluster": report.cluster or None,
        "stage": report.stage,
        "summary": report.summary or None,
        "elapsed_s": _round_elapsed(now_s, has_anchor),
        "silent_s": None if ago_s is None else _round_elapsed(ago_s, has_anchor),
        "steps_planned": None if report.plan is None else report.plan.steps,
        "steps": [encode_value(step) for step in report.steps],
        "signals": [encode_value(signal) for signal in report.signals],
        "guards": [encode_value(guard) for guard in report.guards],
    }
    return json.dumps(document, indent=2, allow_nan=False) + "\n"


def _get_run_state(report: RunReport, now_s: float) -> str:
    if report.exit_code is not None:
        return "ended"
    return "silent" if live.is_run_silent(report, now_s) else "running"


def _round_elapsed(span_s: float, has_anchor: bool) -> float | None:
    return round(span_s, 3) if has_anchor and span_s >= 0 else None
