"""The live screen of `stressor run`: a child process that receives the run's progress lines and draws frames instead.

After a stop, or when no current frame can be drawn (the journal's disk hangs, or the run is silent or gone), it leaves
the screen for good and prints the progress lines, starting with the buffered ones. These never touch a disk.
"""

import os
import queue
import select
import signal
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from stressor.base.errors import JournalError
from stressor.engine.controller.state import STOPPED_STAGES
from stressor.load.run.progress import NonBlockingStream
from stressor.load.run.watch.terminal import (
    FRAME_S,
    LEAVE_ALT_SCREEN,
    RunFollower,
    encode_frame,
    get_terminal_view,
    use_alternate_screen,
)
from stressor.safety.abort.console import DRAIN_S

KEY_HINTS = "Ctrl-C: abort and verify     from another terminal: stressor abort"
MAX_BUFFERED_LINES = 40
"""More lines would delay the abort's output on a slow terminal."""
MAX_FRAME_AGE_S = 3.0
_ABORT_MARKER = b"  ABORT  "


@contextmanager
def open_live_screen(journal: Path, direct: NonBlockingStream) -> Iterator[NonBlockingStream]:
    """Yield the stream for the run's progress lines. They go to `direct` if the child cannot start or dies."""
    read_fd, write_fd = os.pipe()
    argv = (sys.executable, "-m", __name__, str(journal))
    try:
        child = subprocess.Popen(argv, stdin=read_fd, stdout=subprocess.DEVNULL, start_new_session=True)
    except OSError:
        yield direct
        return
    fallback = threading.Thread(target=_relay_if_child_fails, args=(child, read_fd, direct), daemon=True)
    fallback.start()
    screen = NonBlockingStream(os.fdopen(write_fd, "w", closefd=False))
    try:
        yield screen
    finally:
        screen.drain()
        # Redirect instead of closing, or later writes would reach whichever file reuses the descriptor.
        os.dup2(sys.stderr.fileno(), write_fd, inheritable=False)
        fallback.join(DRAIN_S)
        child.kill()
        fallback.join(FRAME_S)


def _relay_if_child_fails(child: subprocess.Popen[bytes], pipe: int, direct: NonBlockingStream) -> None:
    if child.wait() != 0:
        direct.write(LEAVE_ALT_SCREEN)
        while data := os.read(pipe, 2**16):
            direct.write(os.fsdecode(data))


def _run_screen(journal: Path) -> None:
    # systemd sends SIGTERM to all processes of a unit at once. Exit only after the run's last line.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    frames: queue.Queue[str | None] = queue.Queue(maxsize=1)
    threading.Thread(target=_render_frames, args=(journal, frames), daemon=True).start()
    buffered: deque[bytes] = deque(maxlen=MAX_BUFFERED_LINES)
    with use_alternate_screen(sys.stderr):
        _show_frames(frames, buffered)
    _write_stderr(b"".join(buffered))
    while data := os.read(sys.stdin.fileno(), 2**16):
        _write_stderr(data)


def _write_stderr(data: bytes) -> None:
    sys.stderr.buffer.write(data)
    sys.stderr.buffer.flush()


def _show_frames(frames: queue.Queue[str | None], buffered: deque[bytes]) -> None:
    """Show frames until the run stops or they go stale."""
    shown_s = time.monotonic()
    while time.monotonic() - shown_s < MAX_FRAME_AGE_S:
        if select.select([sys.stdin], [], [], 0.1)[0]:
            data = os.read(sys.stdin.fileno(), 2**16)
            if not data or _ABORT_MARKER in data:
                buffered.append(data)
                return
            buffered.extend(data.splitlines(keepends=True))
        with suppress(queue.Empty):
            if (text := frames.get_nowait()) is None:
                return
            _write_stderr(text.encode())
            shown_s = time.monotonic()


def _render_frames(journal: Path, frames: queue.Queue[str | None]) -> None:
    """Queue one frame per second, replacing any that was not shown. None marks the end."""
    follower = RunFollower(journal)
    with suppress(JournalError):
        follower.poll_journal()
        while follower.dashboard.stage not in STOPPED_STAGES and not follower.dashboard.is_silent(follower.now_s):
            with suppress(queue.Empty):
                frames.get_nowait()
            frames.put(encode_frame(follower.render_frame(get_terminal_view(sys.stderr, KEY_HINTS)), os.environ))
            time.sleep(FRAME_S)
            follower.poll_journal()
    frames.put(None)


if __name__ == "__main__":
    _run_screen(Path(sys.argv[1]))
