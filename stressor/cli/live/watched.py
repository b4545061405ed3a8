import time
from dataclasses import dataclass, field
from pathlib import Path

from stressor.cli.following import Tail
from stressor.journal import JournalHeader
from stressor.report.screen.board import Board
from stressor.report.screen.frame import Line, View, frame


@dataclass(slots=True)
class RunFollower:
    """Follows one run's journal. `now_s` is the run time of the last poll, or of the run's end."""

    path: Path
    board: Board = field(default_factory=Board)
    now_s: float = 0.0
    _tail: Tail = field(init=False)

    def __post_init__(self) -> None:
        self._tail = Tail(self.path)

    @property
    def header(self) -> JournalHeader | None:
        """None until the journal has a header."""
        return self._tail.header

    def poll_journal(self) -> None:
        """Read new records. Raises JournalError."""
        self._tail.go_on(self.board.take)
        if self.board.finish is not None:
            self.now_s = self.board.since_s
        elif self.header is not None:
            self.now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - self.header.anchor_boot_s

    def render_frame(self, view: View) -> list[Line]:
        """Render the state as of the last poll."""
        if self.header is None:
            return [Line("the run has not started its journal")]
        return frame(self.header, self.board, self.now_s, view)
