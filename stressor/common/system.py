"""Identify the operating system of the operator's machine."""

import sys
import time


def is_linux() -> bool:
    """Return whether this is Linux, with the clock on which runs and their journals are timed."""
    return sys.platform == "linux" and hasattr(time, "CLOCK_BOOTTIME")
