"""The commit and the machine that an experiment's result is recorded with."""

import datetime
import os
import platform
import re
import subprocess
from pathlib import Path

from tests.support.paths import ROOT


def collect_provenance() -> dict[str, str]:
    today = datetime.datetime.now(tz=datetime.UTC).date().isoformat()
    return {"date": today, "revision": read_commit(), "machine": describe_machine()}


def read_commit() -> str:
    """Return the short hash of HEAD, with `-dirty` if stressor/ has uncommitted changes."""
    suffix = "-dirty" if _run_git("status", "--porcelain", "--", "stressor") else ""
    return _run_git("rev-parse", "--short", "HEAD") + suffix


def describe_machine() -> str:
    """Return the cores, CPU, memory, distribution and kernel of this machine."""
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return (
        f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else platform.machine()}), {memory_gib:.0f} GiB, "
        f"{platform.freedesktop_os_release()['PRETTY_NAME']}, Linux {platform.release()}"
    )


def _run_git(*args: str) -> str:
    git = subprocess.run(("git", *args), cwd=ROOT, capture_output=True, text=True, check=True)
    return git.stdout.strip()
