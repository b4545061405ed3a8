"""Commands must not block on a terminal that was paused with Ctrl-S."""

import os
import subprocess
import sys
import termios


def test_no_verb_waits_for_the_terminal_to_say_its_name() -> None:
    ours, theirs = os.openpty()
    try:
        termios.tcflow(theirs, termios.TCOOFF)
        argv = (sys.executable, "-c", "from stressor.main import _show; _show('recover ...')")
        assert subprocess.run(argv, stderr=theirs, timeout=30, check=False).returncode == 0
    finally:
        os.close(ours)
        os.close(theirs)
