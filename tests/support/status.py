"""The text of `stressor status` for a journal in memory."""

from stressor.engine.journal.reader import Journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.status import render_status_text
from stressor.measure.report.live.status_reader import RunStatus


def render_status(journal: Journal, now_s: float | None) -> str:
    return render_status_text(RunStatus(journal, build_report(journal)), now_s, "7f3a")
