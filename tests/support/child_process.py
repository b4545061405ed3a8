"""Run commands in a child process with an isolated state directory."""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.support.paths import ROOT


def run_isolated(
    *argv: str, state: Path, executable: str | None = None, limit_s: float = 50.0, **env: str
) -> subprocess.CompletedProcess[str]:
    """Run `argv` with `state` as the state directory, and without the caller's cluster settings."""
    inherited = {k: v for k, v in os.environ.items() if not k.startswith(("STRESSOR_", "KUBE"))}
    return subprocess.run(
        argv,
        executable=executable,
        env={**inherited, "STRESSOR_STATE": str(state), **env},
        capture_output=True,
        text=True,
        timeout=limit_s,
        check=False,
    )


def run_as(program: str, *args: str, state: Path) -> subprocess.CompletedProcess[str]:
    """Run this Python with `args`, with `program` as its argv[0]."""
    python = os.path.realpath(sys.executable)
    path = os.pathsep.join((str(ROOT), sysconfig.get_paths()["purelib"]))
    home = {"PYTHONHOME": sys.base_prefix, "PYTHONPATH": path}
    return run_isolated(program, *args, state=state, executable=python, limit_s=50.0, **home)
