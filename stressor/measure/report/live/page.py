"""The page that `stressor watch --serve` shows: the live screen and charts, and the report once the run has ended."""

import threading
from collections.abc import Iterable
from pathlib import Path

from stressor.base.errors import JournalError
from stressor.engine.journal.records import JournalRecord
from stressor.engine.journal.tail import JournalTail
from stressor.measure.report.formats.html import misses
from stressor.measure.report.formats.html.charts import Timeline
from stressor.measure.report.formats.html.render import build_signal_context, render_page
from stressor.measure.report.formats.render import render_runs
from stressor.measure.report.live.state import CompactedJournal, LiveRunStatus, read_run_clock_s
from stressor.measure.report.live.tui.render import Viewport, render_frame
from stressor.measure.report.live.tui.state import DashboardState
from stressor.measure.report.runs import load_reported_runs


class LivePage:
    """Renders a journal's page on request. Thread-safe."""

    def __init__(self, path: Path) -> None:
        self._tail, self._lock = JournalTail(path), threading.Lock()
        self._present, self._timeline, self._board = CompactedJournal(), Timeline(), DashboardState()
        self._final: str | None = None

    def render_current(self) -> str:
        """Raises JournalError."""
        with self._lock:
            self._tail.poll_records(self._apply_records)
            if self._board.finish is not None:
                return self._final or self._render_report()
            if (header := self._tail.header) is None:
                raise JournalError("the run has not started its journal")
            now_s = read_run_clock_s(header)
            return render_live_page(self._present.build_status(header), self._timeline, self._board, now_s)

    def _render_report(self) -> str:
        runs = load_reported_runs([self._tail.path], read_clock_s=read_run_clock_s)
        page = render_runs(runs, "html")
        # The assessment changes for as long as a follow-up is running.
        self._final = None if runs.live_runs else page
        return page

    def _apply_records(self, records: Iterable[JournalRecord]) -> None:
        for view in (self._present, self._timeline, self._board):
            view.apply_records(records)


def render_live_page(status: LiveRunStatus, timeline: Timeline, dashboard: DashboardState, now_s: float) -> str:
    """Render a self-refreshing page for a run in progress, with the live screen in place of the scorecard."""
    screen = render_frame(status.header, dashboard, now_s, Viewport(100, 30, blocks=True))
    live = "silent" if dashboard.is_silent(now_s) else "aborting" if status.report.stop else "running"
    # Live periods are timed from the run's anchor.
    marks = misses.build_miss_marks(dashboard.requests.periods, 0.0, timeline.end_s)
    context = build_signal_context(status.report, timeline)
    return render_page("page.html.j2", live=live, misses=marks, phases=(), soak_timelines={}, screen=screen, **context)
