"""Run subprocesses with an argument list, a timeout and descriptive errors."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from stressor.lab.errors import LabError

_SHOWN_OUTPUT = 2000
"""Trailing characters of a failed program's output to quote in the error."""


def attempt(
    argv: Sequence[str],
    *,
    timeout_s: float = 60.0,
    stdin: str | None = None,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run `argv`, ignoring its exit code. Raises LabError if it cannot start or times out."""
    try:
        return subprocess.run(
            list(argv),
            input=stdin,
            stdin=subprocess.DEVNULL if stdin is None else None,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
            env=None if env is None else dict(env),
            cwd=cwd,
            check=False,
        )
    except subprocess.TimeoutExpired as late:
        raise LabError(f"`{' '.join(argv)}` timed out after {timeout_s:g} s") from late
    except OSError as missing:
        raise LabError(f"`{argv[0]}` cannot be started: {missing}") from missing


def run(
    argv: Sequence[str],
    *,
    timeout_s: float = 60.0,
    stdin: str | None = None,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> str:
    """Run `argv` and return its stdout. Raises LabError with its output if it fails or times out."""
    done = attempt(argv, timeout_s=timeout_s, stdin=stdin, env=env, cwd=cwd)
    if done.returncode != 0:
        said = (done.stdout + done.stderr).strip()[-_SHOWN_OUTPUT:]
        raise LabError(f"`{' '.join(argv)}` exited with {done.returncode}: {said}")
    return done.stdout
