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

from stressor.cli.abort_screen import DRAIN_S
from stressor.cli.live.terminal import FRAME_S, LEAVE, own_screen, painted, view_of
from stressor.cli.live.watched import Watched
from stressor.cli.narrate import Unwaited
from stressor.core.state import STOPPED
from stressor.errors import JournalError

KEYS = "Ctrl-C: abort and verify     from another terminal: stressor abort"
HELD_BACK = 40
"""More lines would delay the abort's output on a slow terminal."""
OLD_S = 3.0
_STOP = b"  ABORT  "


@contextmanager
def relayed(journal: Path, direct: Unwaited) -> Iterator[Unwaited]:
    """Yield the stream for the run's progress lines. They go to `direct` if the child cannot start or dies."""
    theirs, ours = os.pipe()
    argv = (sys.executable, "-m", __name__, str(journal))
    try:
        child = subprocess.Popen(argv, stdin=theirs, stdout=subprocess.DEVNULL, start_new_session=True)
    except OSError:
        yield direct
        return
    stand_in = threading.Thread(target=_stand_in, args=(child, theirs, direct), daemon=True)
    stand_in.start()
    screen = Unwaited(os.fdopen(ours, "w", closefd=False))
    try:
        yield screen
    finally:
        screen.drain()
        # Redirect instead of closing, or later writes would reach whichever file reuses the descriptor.
        os.dup2(sys.stderr.fileno(), ours, inheritable=False)
        stand_in.join(DRAIN_S)
        child.kill()
        stand_in.join(FRAME_S)


def _stand_in(child: "subprocess.Popen[bytes]", pipe: int, direct: Unwaited) -> None:
    if child.wait() != 0:
        direct.write(LEAVE)
        while said := os.read(pipe, 2**16):
            direct.write(said.decode("ascii", "replace"))


def _relay(journal: Path) -> None:
    # systemd sends SIGTERM to all processes of a unit at once. Exit only after the run's last line.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    frames: queue.Queue[str | None] = queue.Queue(maxsize=1)
    threading.Thread(target=_draw, args=(journal, frames), daemon=True).start()
    held: deque[bytes] = deque(maxlen=HELD_BACK)
    with own_screen(sys.stderr):
        _show(frames, held)
    _pass_on(b"".join(held))
    while said := os.read(sys.stdin.fileno(), 2**16):
        _pass_on(said)


def _pass_on(said: bytes) -> None:
    sys.stderr.buffer.write(said)
    sys.stderr.buffer.flush()


def _show(frames: "queue.Queue[str | None]", held: deque[bytes]) -> None:
    """Show frames until the run stops or they go stale."""
    shown_s = time.monotonic()
    while time.monotonic() - shown_s < OLD_S:
        if select.select([sys.stdin], [], [], 0.1)[0]:
            said = os.read(sys.stdin.fileno(), 2**16)
            if not said or _STOP in said:
                held.append(said)
                return
            held.extend(said.splitlines(keepends=True))
        with suppress(queue.Empty):
            if (text := frames.get_nowait()) is None:
                return
            _pass_on(text.encode())
            shown_s = time.monotonic()


def _draw(journal: Path, frames: "queue.Queue[str | None]") -> None:
    """Queue one frame per second, replacing any that was not shown. None marks the end."""
    watched = Watched(journal)
    with suppress(JournalError):
        watched.look()
        while watched.board.stage not in STOPPED and not watched.board.silent(watched.now_s):
            with suppress(queue.Empty):
                frames.get_nowait()
            frames.put(painted(watched.frame(view_of(sys.stderr, KEYS)), os.environ))
            time.sleep(FRAME_S)
            watched.look()
    frames.put(None)


if __name__ == "__main__":
    _relay(Path(sys.argv[1]))
