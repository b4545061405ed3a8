"""Experiments that make one attempt per call, with the wheel of one commit, and keep every attempt."""

import os
import shutil
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from scripts.pages.results import load_results
from tests.e2e.capacity import read_cpu_ticks
from tests.support.paths import ROOT
from tests.support.wheel import install_wheel

OUTPUT_DIR = ROOT / "build" / "experiments"
PRODUCT_PATHS = ("stressor", "phases", "containers", "pyproject.toml", "requirements.lock")


def resolve_commit():
    """Return STRESSOR_COMMIT, or the last commit that changed the product. A commit of evidence keeps the wheel."""
    chosen = os.environ.get("STRESSOR_COMMIT")
    selection = (chosen, "--") if chosen else ("--", *PRODUCT_PATHS)
    argv = ("git", "log", "-1", "--abbrev=8", "--format=%h", *selection)
    return subprocess.check_output(argv, cwd=ROOT, text=True).strip()


def install_commit(commit):
    """Install the commit's wheel unless that was done before, and return its command."""
    folder = OUTPUT_DIR / commit
    marker = folder / "installed"
    if not marker.exists():
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        archive = subprocess.check_output(("git", "archive", commit), cwd=ROOT)
        with tempfile.TemporaryDirectory() as source:
            subprocess.run(("tar", "-x", "-C", source), input=archive, check=True)
            install_wheel(folder / "venv", Path(source))
        marker.touch()
        # A later writeback of these files would slow the fsyncs of the lab's etcd.
        os.sync()
    return (str(folder / "venv" / "bin" / "stressor"),)


@contextmanager
def record_attempt(record, evidence, commit):
    """Yield a dictionary for the results, and append it to the evidence however the block ends."""
    attempt = {"commit": commit, "started": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())}
    stolen_before, wanted_before = read_cpu_ticks()
    try:
        yield attempt
    finally:
        stolen, wanted = read_cpu_ticks()
        attempt["steal_ratio"] = round((stolen - stolen_before) / max(1, wanted - wanted_before), 3)
        results = load_results(evidence)
        earlier = results[0]["figures"]["attempts"] if results else []
        record({"attempts": [*earlier, attempt]})
