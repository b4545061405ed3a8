"""Render the trends of a history as one self-contained HTML file, without scripts."""

from importlib.resources import files

from stressor.measure.report.formats.html.render import render_static_page
from stressor.track.regression import render
from stressor.track.regression.model import RunHistory
from stressor.track.regression.render import Evaluations, RegressionContext
from stressor.track.regression.results.render import describe_input
from stressor.track.regression.trends import TrendState, build_trends


def render_trends_page(history: RunHistory, evaluations: Evaluations, since: int, context: RegressionContext) -> str:
    """Regressions come first, and metrics without a change are folded away."""
    trends = build_trends(history, evaluations, since, context)
    source = files(__package__).joinpath("trends.html.j2").read_text(encoding="utf-8")
    return render_static_page(
        source,
        context=context,
        runs=history.runs,
        verdict=render.get_history_verdict(evaluations, since),
        trends={state.name.lower(): [trend for trend in trends if trend.state is state] for state in TrendState},
        input_rows=list(describe_input(history, context.input)) if context.input else [],
    )
