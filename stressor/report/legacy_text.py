"""Recover facts from the messages in old journals. No other report module reads a fact from a message.

Each function serves journals that lack a typed field. Its pattern is the wording that those versions wrote, so it must
not follow a change to today's messages.
"""

import re
from collections.abc import Iterable, Sequence

from stressor.model import AcceptedFailure, Termination

_STORAGE_OVERRIDE = re.compile(r"; (allowed (?:because the inventory says|by the operator:) .*)", re.DOTALL)
_ACCEPTED_FAILURE = re.compile(r"\S+: (?P<check>\S+): .*?; accepted: (?P<reason>.*)")
_SLOW_THRESHOLD = re.compile(r"took more than (\d+(?:\.\d+)?) s")
_STARTUP_LIMIT = re.compile(r"every pod starts, p99 under (\d+(?:\.\d+)?) s")
_PROBE_ERROR = re.compile(r"first failed request to (?P<server>.+?): (?P<error>.+)", re.DOTALL)


def parse_storage_overrides(notes: Iterable[str]) -> tuple[str, ...]:
    """Return `Plan.storage_overrides` from the plan's storage notes."""
    reasons = []
    for note in notes:
        _, _, result = note.partition(": ")
        if result.startswith("disjoint"):
            continue
        # A note that is not a proof counts as an override, whatever its form (I12).
        match = _STORAGE_OVERRIDE.search(note)
        reasons.append(match[1] if match else note.rpartition("; ")[2])
    return tuple(reasons)


def parse_accepted_failure(note: str) -> AcceptedFailure:
    """Parse one of `Plan.accepted`. A note in another form has no check and no reason."""
    match = _ACCEPTED_FAILURE.fullmatch(note)
    if match is None:
        return AcceptedFailure(check="", reason="", note=note)
    return AcceptedFailure(match["check"], match["reason"], note)


def parse_slow_threshold_s(detail: str) -> float | None:
    """Return `Sample.threshold` from the detail of a count of slow fsyncs."""
    match = _SLOW_THRESHOLD.search(detail)
    return float(match[1]) if match else None


def parse_startup_limit_s(limit: str) -> float | None:
    """Return `PhaseResult.startup_limit_s` from the result's `limit` cell."""
    match = _STARTUP_LIMIT.search(limit)
    return float(match[1]) if match else None


def parse_probe_error(note: str) -> tuple[str, str] | None:
    """Return the server and its `ProbeWindow.first_error`, or None for any other note."""
    match = _PROBE_ERROR.search(note)
    return (match["server"], match["error"]) if match else None


def parse_termination(problems: Sequence[str]) -> Termination | None:
    """Return `LoadResult.termination` from the result's problems."""
    evictions = [problem for problem in problems if "Evicted" in problem]
    if any("memory" in problem for problem in evictions):
        return Termination.MEMORY_EVICTION
    if any("OOMKilled" in problem for problem in problems):
        return Termination.OOM_KILL
    return Termination.OTHER_EVICTION if evictions else None
