"""Render the HTML report: one self-contained file whose verdict is readable without JavaScript.

The template escapes all text. As a second defence, the Content-Security-Policy allows only the page's own script and
style, by hash.
"""

import base64
import hashlib
import json
from functools import cache
from importlib.resources import files

import jinja2

from stressor import __version__
from stressor.journal import Journal
from stressor.report import json as as_json
from stressor.report import scorecard
from stressor.report.facts import RunReport
from stressor.report.fold import fold
from stressor.report.lines import moment, number, observed
from stressor.report.live import Stand
from stressor.report.page import charts, figures
from stressor.report.page.timeline import Timeline
from stressor.report.screen.board import Board
from stressor.report.screen.frame import View, frame
from stressor.report.text import CUT_OFF
from stressor.report.units import clock, shown


def render(journal: Journal) -> str:
    """Render the report of a run, as far as its journal goes."""
    report, timeline = fold(journal), Timeline()
    timeline.take(journal.records)
    data = json.loads(as_json.render(report))
    return _page(report, timeline, live="", phases=scorecard.all_phases(report), data=data)


def render_live(stand: Stand, timeline: Timeline, board: Board, now_s: float) -> str:
    """Render a self-refreshing page for a run in progress, with the live screen in place of the scorecard."""
    screen = frame(stand.header, board, now_s, View(100, 30))
    live = "silent" if board.silent(now_s) else "aborting" if stand.report.stop else "running"
    return _page(stand.report, timeline, live=live, phases=(), screen=screen)


def _page(report: RunReport, timeline: Timeline, **more: object) -> str:
    breaches = (*report.warnings, report.stop.breach if report.stop else None)
    fired = frozenset(breach.signal for breach in breaches if breach is not None)
    style, script = _text("page.css"), _text("page.js")
    return _template().render(
        report=report,
        timeline=timeline,
        charts=charts.charts(timeline, fired),
        style=style,
        script=script,
        policy=f"style-src '{_hash(style)}'; script-src '{_hash(script)}'",
        **more,
    )


@cache
def _template() -> jinja2.Template:
    environment = jinja2.Environment(
        loader=jinja2.FunctionLoader(_text),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        finalize=_visible,
    )
    environment.filters |= {"number": number, "moment": moment, "clock": clock, "of": _per_cent}
    environment.globals |= {
        "list_overrides": scorecard.overridden,
        "get_resume_hint": scorecard.to_go_on,
        "rank_findings": scorecard.ranked,
        "build_ramp_chart": figures.ramp,
        "build_startup_chart": figures.legs,
        "format_measurement": figures.value,
        "format_value": shown,
        "format_count": observed,
        "version": __version__,
        "SEVERITY_LABELS": scorecard.SEVERITIES,
        "VALUE_STEPS": charts.STEPS,
        "UNFINISHED_NOTE": CUT_OFF,
    }
    return environment.get_template("page.html.j2")


def _visible(value: object) -> object:
    """The file may be printed to a terminal, and a lone surrogate cannot be encoded."""
    if type(value) is not str or value.isprintable():
        return value
    return "".join(c if c.isprintable() else ascii(c)[1:-1] for c in value)


def _per_cent(value: float, whole: float) -> str:
    return f"{100 * value / whole:.2f}%"


def _text(name: str) -> str:
    return files(__package__).joinpath(name).read_text(encoding="utf-8")


def _hash(text: str) -> str:
    return f"sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}"
