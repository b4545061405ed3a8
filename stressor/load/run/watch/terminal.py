"""Draw frames of a run's journal on a terminal.

Every frame is complete and fits the current size, so resizes, tmux and other writers need no handling. rich renders
a frame to a string and never writes to the terminal, so the caller decides which process may block. `rich.live` is not
used: it hides the cursor, which a killed process cannot restore, and pads every frame to the full screen.
"""

import io
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, TextIO

from rich.console import Console
from rich.control import Control
from rich.segment import ControlType
from rich.text import Text

from stressor.engine.journal.reader import JournalHeader
from stressor.engine.journal.tail import JournalTail
from stressor.measure.report.live.state import read_run_clock_s
from stressor.measure.report.live.tui.render import LineStyle, ScreenLine, Viewport, render_frame
from stressor.measure.report.live.tui.state import DashboardState

FRAME_S = 1.0
ENTER_ALT_SCREEN, LEAVE_ALT_SCREEN = str(Control.alt_screen(True)), str(Control.alt_screen(False))
"""xterm's alternate screen, which restores the previous contents on exit."""
_ERASE_REST_OF_LINE = Control((ControlType.ERASE_IN_LINE, 0))
_ERASE_REST_OF_SCREEN = "\x1b[J"
_STYLES = {LineStyle.PLAIN: "", LineStyle.HEADING: "bold", LineStyle.WARNING: "yellow", LineStyle.ERROR: "bold red"}


def is_interactive_terminal(stream: TextIO | None, env: Mapping[str, str]) -> bool:
    """False for a file, a CI log, a dumb terminal or a background job."""
    if stream is None or env.get("CI") or env.get("TERM", "") in ("", "dumb"):
        return False
    try:
        return os.tcgetpgrp(stream.fileno()) == os.getpgrp()
    except OSError, ValueError:
        return False


def is_colour_terminal(stream: TextIO | None, env: Mapping[str, str]) -> bool:
    """Honours NO_COLOR (no-color.org)."""
    return not env.get("NO_COLOR") and is_interactive_terminal(stream, env)


def get_terminal_view(stream: TextIO, key_hints: str, *, wide: bool = False) -> Viewport:
    """Use the terminal's current size, or 80 by 24 if it is unknown."""
    try:
        columns, lines = os.get_terminal_size(stream.fileno())
    except OSError, ValueError:
        columns = lines = 0
    blocks = columns > 0 and stream.encoding == "utf-8" and _is_utf8_locale(os.environ)
    return Viewport(columns or 80, lines or 24, key_hints, wide, blocks)


def _is_utf8_locale(env: Mapping[str, str]) -> bool:
    """Python itself sets LC_CTYPE to C.UTF-8 in the C locale (PEP 538), which says nothing about the terminal."""
    ctype = "" if env.get("LC_CTYPE") == "C.UTF-8" else env.get("LC_CTYPE")
    name = env.get("LC_ALL") or ctype or env.get("LANG", "")
    return "utf8" in name.lower().replace("-", "")


def encode_frame(lines: Iterable[ScreenLine], env: Mapping[str, str]) -> str:
    """Return the escape sequences that replace the screen with `lines`. Honours NO_COLOR (no-color.org)."""
    buffer = io.StringIO()
    colours: Literal["standard"] | None = None if env.get("NO_COLOR") else "standard"
    console = Console(file=buffer, force_terminal=True, color_system=colours, no_color=False, soft_wrap=True)
    for index, line in enumerate(lines):
        buffer.write(f"{_ERASE_REST_OF_LINE}\r\n" if index else str(Control.home()))
        console.print(Text(line.text, _STYLES[line.style]), end="")
    return buffer.getvalue() + _ERASE_REST_OF_SCREEN


@contextmanager
def use_alternate_screen(stream: TextIO) -> Iterator[None]:
    try:
        print(ENTER_ALT_SCREEN, end="", file=stream, flush=True)
        yield
    finally:
        with suppress(OSError):
            print(LEAVE_ALT_SCREEN, end="", file=stream, flush=True)


@dataclass(slots=True)
class RunFollower:
    """Follows one run's journal. `now_s` is the run time of the last poll, or of the run's end."""

    path: Path
    dashboard: DashboardState = field(default_factory=DashboardState)
    now_s: float = 0.0
    _tail: JournalTail = field(init=False)

    def __post_init__(self) -> None:
        self._tail = JournalTail(self.path, use_summaries=True)

    @property
    def header(self) -> JournalHeader | None:
        """None until the journal has a header."""
        return self._tail.header

    def poll_journal(self) -> None:
        """Read new records. Raises JournalError."""
        self._tail.poll_records(self.dashboard.apply_records)
        if self.dashboard.finish is not None:
            self.now_s = self.dashboard.since_s
        elif self.header is not None:
            self.now_s = read_run_clock_s(self.header)

    def render_frame(self, view: Viewport) -> list[ScreenLine]:
        """Render the state as of the last poll."""
        if self.header is None:
            return [ScreenLine("the run has not started its journal")]
        return render_frame(self.header, self.dashboard, self.now_s, view)
