"""A journal on disk, kept up with: what a screen is drawn from."""

import time
from dataclasses import dataclass, field
from pathlib import Path

from stressor.cli.following import Tail
from stressor.journal import Header
from stressor.report.screen.board import Board
from stressor.report.screen.frame import Line, View, frame


@dataclass(slots=True)
class Watched:
    """One run. `now_s`, since its anchor, is when it was last looked at, or when it ended."""

    path: Path
    board: Board = field(default_factory=Board)
    now_s: float = 0.0
    _tail: Tail = field(init=False)

    def __post_init__(self) -> None:
        self._tail = Tail(self.path)

    @property
    def header(self) -> Header | None:
        """None: nothing has begun."""
        return self._tail.header

    def look(self) -> None:
        """Read what is new. Raises JournalError."""
        self._tail.go_on(self.board.take)
        if self.board.finish is not None:
            self.now_s = self.board.since_s
        elif self.header is not None:
            self.now_s = time.clock_gettime(time.CLOCK_BOOTTIME) - self.header.anchor_boot_s

    def frame(self, view: View) -> list[Line]:
        """How it stood at the last look."""
        if self.header is None:
            return [Line("the run has not begun its journal")]
        return frame(self.header, self.board, self.now_s, view)
