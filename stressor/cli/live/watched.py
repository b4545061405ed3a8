import time
from dataclasses import dataclass, field
from pathlib import Path

from stressor.journal import JournalHeader
from stressor.report.tail import JournalTail
from stressor.report.tui.render import ScreenLine, Viewport, render_frame
from stressor.report.tui.state import DashboardState


@dataclass(slots=True)
class RunFollower:
    """Follows one run's journal. `now_s` is the run time of the last poll, or of the run's end."""

    path: Path
    board: DashboardState = field(default_factory=DashboardState)
    now_s: float = 0.0
    _tail: JournalTail = field(init=False)

    def __post_init__(self) -> None:
        self._tail = JournalTail(self.path)

    @property
    def header(self) -> JournalHeader | None:
        """None until the journal has a header."""
        return self._tail.header

    def poll_journal(self) -> None:
        """Read new records. Raises JournalError."""
        self._tail.poll_records(self.board.apply_records)
        if self.board.finish is not None:
            self.now_s = self.board.since_s
        elif self.header is not None:
            self.now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - self.header.anchor_boot_s

    def render_frame(self, view: Viewport) -> list[ScreenLine]:
        """Render the state as of the last poll."""
        if self.header is None:
            return [ScreenLine("the run has not started its journal")]
        return render_frame(self.header, self.board, self.now_s, view)
