"""Run `stressor cleanup` as a child of a run, and summarize its result in one line."""

import os
import subprocess
import sys

from stressor.base.common.lenient_json import parse_json_object
from stressor.base.common.text import escape_unprintable
from stressor.load.run.child_output import (
    CleanupOutput,
    decode_output,
)

CLEANUP_TIMEOUT_S = 30.0


def build_cleanup_command(run: str, suspend_only: bool, timeout_s: float = CLEANUP_TIMEOUT_S) -> tuple[str, ...]:
    """`timeout_s` limits the deletions, so a suspension ignores it."""
    argv = (sys.executable, "-m", "stressor", "cleanup", "--run", run)
    if suspend_only:
        return (*argv, "--suspend", "--timeout", "20")
    return (*argv, "--keep-lock", "--timeout", f"{timeout_s:g}", "--output", "json")


def run_cleanup_process(argv: tuple[str, ...], budget_s: float) -> tuple[bool, str]:
    """Run a cleanup for at most `budget_s`. Return whether it succeeded, and one line about the result.

    A slower child is left to its own timeout, because killing it would leave the API objects behind.
    """
    child = subprocess.Popen(
        argv,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
        env={**os.environ, "NO_COLOR": "1"},
    )
    try:
        output, errors = child.communicate(timeout=budget_s)
    except subprocess.TimeoutExpired:
        return False, f"still running after {budget_s:g} s"
    is_ok = child.returncode == 0
    if description := describe_cleanup_output(output):
        return is_ok, description
    # A suspension prints one line of text. A cleanup that ended with an error has no result, only a message.
    text = output if is_ok else errors
    lines = text.decode("utf-8", "replace").strip().splitlines()
    return is_ok, lines[-1] if lines else ""


def describe_cleanup_output(output: bytes) -> str:
    """Return the first thing that remains and the command that removes it, or "" if `output` is no JSON result."""
    cleanup = decode_output(CleanupOutput, parse_json_object(output))
    if cleanup.objects_left is None:
        return ""
    problems = [*(host.detail for host in cleanup.hosts if not host.is_clean), *cleanup.objects_left]
    if not problems:
        return f"CLEAN  nothing of run {cleanup.run} is left"
    return f"LEFT   {escape_unprintable(problems[0])}; NEXT   {cleanup.next_command}"
