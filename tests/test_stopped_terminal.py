"""Commands must not block on a terminal that was paused with Ctrl-S."""

import os
import subprocess
import sys
import termios


def test_startup_message_does_not_block_on_a_paused_terminal() -> None:
    master, terminal = os.openpty()
    try:
        termios.tcflow(terminal, termios.TCOOFF)
        code = "from stressor.base.common.startup import _print_if_writable; _print_if_writable('recover ...')"
        argv = (sys.executable, "-c", code)
        assert subprocess.run(argv, stderr=terminal, timeout=30, check=False).returncode == 0
    finally:
        os.close(master)
        os.close(terminal)
