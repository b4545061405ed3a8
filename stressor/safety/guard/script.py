"""Assembles the guard's shell script and the commands that run it.

The script is passed as one argument, because stdin carries the protocol and an abort must not depend on a file
installed earlier.
"""

import re
from collections.abc import Mapping, Sequence
from enum import StrEnum
from functools import cache
from pathlib import Path

from stressor.base.model.outcomes import StopReason

STATE_DIR = "/run/stressor"
SCAN_LIMIT_S = 30.0
"""How long the scans of one proof may take while they advance. Must match `is_scan_overdue` in progress.sh."""
KILL_LIMIT_S = 45.0
"""How long to wait for a one-shot kill whose scans advance: the login, the first kill and SCAN_LIMIT_S."""
_SCAN_PARTS = ("lib", "sets", "cgroups", "marks", "unseen", "scan", "progress", "proof")
_KILL_PARTS = (*_SCAN_PARTS, "boost", "all_runs", "stopped_runs", "kill")
_GUARD_PARTS = (*_KILL_PARTS, "arm", "protect", "limits", "sample", "watch", "worker", "jobs", "guard")


class GuardShell(StrEnum):
    """The shell that runs the guard. AUTO picks the best one on the host."""

    AUTO = "auto"
    BUSYBOX = "busybox"
    BASH = "bash"
    DASH = "dash"


def _read_script_part(name: str) -> str:
    return Path(__file__).with_name(f"{name}.sh").read_text(encoding="utf-8")


def _strip_comments(text: str) -> str:
    """Also remove indentation, which is a sixth of the script."""
    lines = (line.lstrip(" ") for line in text.splitlines())
    return "\n".join(line for line in lines if line and not line.startswith("#"))


def build_guard_script(state_dir: str = STATE_DIR) -> str:
    """Return the whole script without comments. Raises ValueError unless `state_dir` is a plain absolute path."""
    return _join_parts(_GUARD_PARTS, state_dir)


@cache
def _join_parts(parts: tuple[str, ...], state_dir: str) -> str:
    plain = state_dir.replace("/", "").replace("-", "").replace("_", "").replace(".", "")
    if not (state_dir.startswith("/") and plain.isascii() and plain.isalnum()):
        raise ValueError(f"not a plain absolute path: {state_dir!r}")
    body = "\n".join(_strip_comments(_read_script_part(name)) for name in (*parts, "main"))
    return f"#!/bin/sh\nBASE={state_dir}\n{body}\n"


@cache
def _read_launcher() -> str:
    return _strip_comments(_read_script_part("launch"))


def build_guard_command(shell: GuardShell = GuardShell.AUTO, *, state_dir: str = STATE_DIR) -> tuple[str, ...]:
    """Build the command for the resident guard, which speaks the protocol on stdin and stdout."""
    return ("sh", "-c", _read_launcher(), "stressor-guard", shell.value, build_guard_script(state_dir))


def is_pod_uid(text: str) -> bool:
    """Return whether `text` is a UID that the kill script accepts."""
    return re.fullmatch(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", text) is not None


def build_unseen_args(pod_uids: Sequence[str], unverified_s: float) -> tuple[str, ...]:
    """Build extra kill arguments: pods to kill by UID, and how long a clean scan does not count as proof.

    The host applies both to every later scan for the run.
    """
    hold = (f"unverified={unverified_s:.2f}",) if unverified_s > 0 else ()
    return (*(f"pod={uid}" for uid in pod_uids), *hold)


def build_known_run_args(left_s_by_run: Mapping[str, float | None]) -> tuple[str, ...]:
    """Build extra arguments for a kill of all runs.

    Each of these runs gets a tombstone and its own late loop, even if it has not armed on the host. The values mean the
    same as `left_s` in `build_kill_command`.
    """
    return tuple(f"run={run}:{_format_left(left_s)}" for run, left_s in left_s_by_run.items())


def _format_left(left_s: float | None) -> str:
    return "-" if left_s is None else f"{max(0.0, left_s):.2f}"


def build_kill_command(
    run: str,
    reason: StopReason | str,
    left_s: float | None,
    *,
    shell: GuardShell = GuardShell.AUTO,
    state_dir: str = STATE_DIR,
    is_staged: bool = False,
) -> tuple[str, ...]:
    """Build the command for a one-shot kill of `run` ("all": every run).

    A detached loop then kills late-starting load for at least `left_s` (None: until the deadline stored on the host; 0:
    no loop). The command exits 0 for CLEAN or STOPPED, 2 for a usage error, else 4. A staged kill waits for a line
    on stdin between the kill and the proof.
    """
    text, options = _join_parts(_KILL_PARTS, state_dir), ("--staged",) if is_staged else ()
    head = ("sh", "-c", _read_launcher(), "stressor-kill", shell.value, text, *options)
    return (*head, run, str(reason), _format_left(left_s))
