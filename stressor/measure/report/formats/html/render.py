"""Render the HTML report: one self-contained file.

The file has no script. Only a page that `stressor watch` serves has one, for refresh, hover and zoom.

The template escapes all text. As a second defence, the Content-Security-Policy allows only the page's own script and
style, by hash.
"""

import base64
import hashlib
import json
import re
from dataclasses import replace
from functools import cache
from importlib.resources import files

import jinja2

from stressor import __version__
from stressor.base.common.codes import Code
from stressor.base.common.request_results import MissPeriod
from stressor.base.common.text import (
    format_compact,
    format_elapsed,
    format_sample_count,
    format_signal_value,
    format_timestamp,
)
from stressor.base.common.units import format_duration, format_loaded_time
from stressor.base.common.verdict import format_verdict, get_verdict_tone
from stressor.base.common.workers_only import describe_unwatched_etcd
from stressor.base.objective.render import describe_misses, describe_objective, describe_windows
from stressor.engine.journal.reader import Journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats import scorecard
from stressor.measure.report.formats.assessment_text import CHECK_LABEL, describe_fix_state, list_shown_remarks
from stressor.measure.report.formats.html import charts, figures, misses, plots, soak
from stressor.measure.report.formats.html.charts import Timeline
from stressor.measure.report.formats.json import render_json_assessment, render_json_report
from stressor.measure.report.formats.scorecard import describe_exclusions
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.cluster_text import list_cluster_lines
from stressor.measure.report.results.headline import RUNNING_TITLE, build_headline, get_headline_tone
from stressor.measure.report.results.reported_runs import ReportedRuns
from stressor.measure.report.results.run_end import UNFINISHED_NOTE
from stressor.measure.report.results.search.text import describe_trial
from stressor.measure.report.results.soak.loads import (
    STAGE_TABLE_CAPTION,
    build_stage_table,
    describe_levels,
    describe_soak_load,
    list_levels,
)


def render_html_report(journal: Journal, report: RunReport | None = None, *, is_running: bool = False) -> str:
    """Render the report of a run, as far as its journal goes. The journal is evaluated unless its `report` is given."""
    report = report or build_report(journal)
    data = json.loads(render_json_report(report, is_running=is_running))
    return render_page("page.html.j2", live="", data=data, **_build_run_context(journal, report, is_running=is_running))


def render_html_assessment(runs: ReportedRuns, *, verbose: bool) -> str:
    """Render an assessment, and below it what each of its runs measured."""
    assert runs.assessment is not None
    run_ids = {report.run for report in runs.reports}
    contexts = []
    for run in runs.runs:
        # A phase is shown once, under the run that measured it.
        report = replace(run.report, phases=tuple(phase for phase in run.report.phases if not phase.is_pending))
        if report.continued is not None and report.continued.run in run_ids:
            report = replace(report, continued=replace(report.continued, phases=(), unmeasured=()))
        contexts.append(_build_run_context(run.journal, report, is_running=run.is_running))
    return render_page(
        "assessment.html.j2",
        assessment=runs.assessment,
        runs=contexts,
        urgent=runs.urgent,
        live_runs=runs.live_runs,
        requirements_file=runs.requirements_file,
        cluster_facts=next((report.cluster_facts for report in reversed(runs.reports) if report.cluster_facts), None),
        remarks=list_shown_remarks(runs.assessment, verbose=verbose),
        data=json.loads(render_json_assessment(runs)),
    )


def _build_run_context(journal: Journal, report: RunReport, *, is_running: bool) -> dict[str, object]:
    timeline = Timeline()
    timeline.apply_digest(journal.digest)
    headline, phases = build_headline(report, is_running=is_running), report.all_phases
    periods: list[MissPeriod] = []
    soak_timelines = {}
    for phase in phases:
        if phase.requests is not None:
            periods += (*phase.requests.periods, *phase.requests.expected_periods)
        if (soak_timeline := soak.build_soak_timeline(phase)) is not None:
            soak_timelines[phase.phase] = soak_timeline
    return build_signal_context(report, timeline) | {
        "headline": headline,
        "is_running": is_running,
        "tone": get_headline_tone(headline, report.exit_code),
        "phases": phases,
        "misses": misses.build_miss_marks(periods, report.started_unix_s or 0.0, timeline.end_s),
        "soak_timelines": soak_timelines,
    }


def build_signal_context(report: RunReport, timeline: Timeline) -> dict[str, object]:
    breaches = (*report.warnings, report.stop.breach if report.stop else None)
    fired = frozenset(breach.signal for breach in breaches if breach is not None)
    breach_chart = charts.build_breach_chart(timeline, report.stop)
    shown = breach_chart.signal if breach_chart else None
    others = [chart for chart in charts.build_signal_charts(timeline, fired) if chart.signal != shown]
    return {"report": report, "timeline": timeline, "breach_chart": breach_chart, "charts": others}


def render_page(template: str, **context: object) -> str:
    style, script = read_asset("page.css"), read_asset("page.js")
    policy = f"style-src '{hash_for_csp(style)}'; script-src '{hash_for_csp(script)}'"
    assets = {"style": style, "script": script, "policy": policy}
    return load_environment().get_template(template).render(assets=assets, **context)


def render_static_page(source: str, **context: object) -> str:
    """Render a page without a script from another package's template, which may import those of this package."""
    style = read_asset("page.css")
    template = load_environment().from_string(source)
    return template.render(style=style, policy=f"style-src '{hash_for_csp(style)}'", **context)


@cache
def load_environment() -> jinja2.Environment:
    environment = jinja2.Environment(
        loader=jinja2.FunctionLoader(read_asset),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        finalize=_escape_unprintable,
    )
    environment.policies["json.dumps_kwargs"] = {"sort_keys": True, "separators": (",", ":")}
    environment.filters |= {
        "duration": format_duration,
        "loaded_time": format_loaded_time,
        "thousands": "{:,}".format,
        "utc": soak.format_utc,
        "number": format_compact,
        "moment": format_timestamp,
        "clock": format_elapsed,
        "of": _format_percent,
        "split_code": _split_code,
    }
    environment.globals |= {
        "list_overrides": scorecard.list_overrides,
        "describe_unwatched_etcd": describe_unwatched_etcd,
        "describe_exclusions": describe_exclusions,
        "describe_measured": scorecard.describe_measured,
        "get_resume_hint": scorecard.get_resume_hint,
        "rank_findings": scorecard.rank_findings,
        "build_phase_charts": figures.build_phase_charts,
        "build_time_axis": plots.build_time_axis,
        "build_stage_table": build_stage_table,
        "describe_levels": describe_levels,
        "describe_soak_load": describe_soak_load,
        "list_cluster_lines": list_cluster_lines,
        "list_levels": list_levels,
        "STAGE_TABLE_CAPTION": STAGE_TABLE_CAPTION,
        "describe_misses": describe_misses,
        "describe_objective": describe_objective,
        "describe_trial": describe_trial,
        "describe_windows": describe_windows,
        "MISS_COLUMNS": misses.COLUMNS,
        "GRID_WIDTH": soak.GRID_WIDTH,
        "GRID_HEIGHT": soak.GRID_HEIGHT,
        "MARK_LABELS": charts.MARK_LABELS,
        "format_verdict": format_verdict,
        "get_verdict_tone": get_verdict_tone,
        "Code": Code,
        "format_measurement": figures.format_measurement,
        "format_value": format_signal_value,
        "format_count": format_sample_count,
        "version": __version__,
        "SEVERITY_LABELS": scorecard.SEVERITY_LABELS,
        "VALUE_STEPS": charts.VALUE_STEPS,
        "UNFINISHED_NOTE": UNFINISHED_NOTE,
        "RUNNING_TITLE": RUNNING_TITLE,
        "CHECK_LABEL": CHECK_LABEL,
        "describe_fix_state": describe_fix_state,
    }
    return environment


def _escape_unprintable(value: object) -> object:
    """The file may be printed to a terminal, and a lone surrogate cannot be encoded."""
    if type(value) is not str or value.isprintable():
        return value
    return "".join(c if c.isprintable() else ascii(c)[1:-1] for c in value)


def _split_code(text: str) -> list[str]:
    """Return the parts of a text. Every second one was in backquotes."""
    return re.split(r"`([^`]+)`", text)


def _format_percent(value: float, total: float) -> str:
    return f"{100 * value / total:.2f}%"


def read_asset(name: str) -> str:
    return files(__package__).joinpath(name).read_text(encoding="utf-8")


def hash_for_csp(text: str) -> str:
    return f"sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}"
