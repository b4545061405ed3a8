"""A terminal that frames are painted on. Each frame is whole and fits the size of that moment, so
that nothing has to be known of a resize, of tmux, or of what others wrote in between."""

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from types import MappingProxyType
from typing import TextIO

from stressor.report.screen.frame import Line, Tone, View

FRAME_S = 1.0
ENTER, LEAVE = "\x1b[?1049h", "\x1b[?1049l"
"""xterm's alternate screen: what stood on the terminal before is there again afterwards."""
_HOME, _REST_OF_LINE, _REST_OF_SCREEN = "\x1b[H", "\x1b[K", "\x1b[J"
_COLOURS: Mapping[Tone, str] = MappingProxyType({Tone.HEAD: "1", Tone.DOUBT: "33", Tone.BAD: "1;31"})


def takes_frames(stream: TextIO | None, env: Mapping[str, str]) -> bool:
    """Whether somebody looks at it: not a file, a CI log, a dumb terminal, a background job."""
    if stream is None or env.get("CI") or env.get("TERM", "") in ("", "dumb"):
        return False
    try:
        return os.tcgetpgrp(stream.fileno()) == os.getpgrp()
    except (OSError, ValueError):
        return False


def view_of(stream: TextIO, keys: str, *, wide: bool = False) -> View:
    """As large as the terminal is now; 80 by 24 where it does not say."""
    try:
        columns, lines = os.get_terminal_size(stream.fileno())
    except (OSError, ValueError):
        columns = lines = 0
    return View(columns or 80, lines or 24, keys, wide)


def painted(lines: Iterable[Line], env: Mapping[str, str]) -> str:
    """What makes a terminal show these lines and nothing else. Honours NO_COLOR (no-color.org)."""
    colours = {} if env.get("NO_COLOR") else _COLOURS
    texts = (f"\x1b[{colours[line.tone]}m{line.text}\x1b[0m" if line.tone in colours else line.text for line in lines)
    return _HOME + f"{_REST_OF_LINE}\r\n".join(texts) + _REST_OF_SCREEN


@contextmanager
def own_screen(stream: TextIO) -> Iterator[None]:
    """The alternate screen, for a while."""
    try:
        print(ENTER, end="", file=stream, flush=True)
        yield
    finally:
        with suppress(OSError):
            print(LEAVE, end="", file=stream, flush=True)
