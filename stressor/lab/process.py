"""Run subprocesses with an argument list, a timeout and descriptive errors."""

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from stressor.lab.errors import LabError

_MAX_ERROR_OUTPUT = 2000
"""Trailing characters of a failed program's output to quote in the error."""


def run_unchecked(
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
    except subprocess.TimeoutExpired as timeout:
        raise LabError(f"`{' '.join(argv)}` timed out after {timeout_s:g} s") from timeout
    except OSError as error:
        raise LabError(f"`{argv[0]}` cannot be started: {error}") from error


def run_checked(
    argv: Sequence[str],
    *,
    timeout_s: float = 60.0,
    stdin: str | None = None,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> str:
    """Run `argv` and return its stdout. Raises LabError with its output if it fails or times out."""
    result = run_unchecked(argv, timeout_s=timeout_s, stdin=stdin, env=env, cwd=cwd)
    if result.returncode != 0:
        output = (result.stdout + result.stderr).strip()[-_MAX_ERROR_OUTPUT:]
        raise LabError(f"`{' '.join(argv)}` exited with {result.returncode}: {output}")
    return result.stdout
