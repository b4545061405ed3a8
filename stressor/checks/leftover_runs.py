"""Live Jobs from an earlier run may be generating load, which would distort the next run and which its abort would
miss. A Terminating namespace blocks nothing, but shows a fault that is worth knowing before load is added."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown

NAME = "leftover-runs"
_RUN = re.compile(r"[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?")


@dataclass(frozen=True, slots=True)
class Left:
    """A namespace of an earlier run. `live_jobs` counts Jobs that are neither finished nor suspended.

    `terminating_since` is the deletion timestamp, if any; `finalizers` and `conditions` show what blocks deletion.
    """

    namespace: str
    run: str
    live_jobs: int
    terminating_since: str = ""
    finalizers: tuple[str, ...] = ()
    conditions: tuple[str, ...] = ()


def judge(left: Sequence[Left] | None, problem: str = "") -> tuple[Finding, ...]:
    """FAIL for a namespace with live Jobs, WARN for one without. None means that listing failed with `problem`."""
    if left is None:
        remedy = "kubectl get namespaces --selector stressor.dev/run"
        return (unknown(NAME, "", Level.FAIL, problem or "no response", remedy, code="run-namespaces-unknown"),)
    found = tuple(_finding(one) for one in left)
    return found or (Finding(NAME, "", Level.PASS, "no namespaces left from earlier runs"),)


def _finding(left: Left) -> Finding:
    level = Level.FAIL if left.live_jobs else Level.WARN
    code = "leftover-live-jobs" if left.live_jobs else "leftover-namespace"
    return Finding(NAME, "", level, "; ".join(_words(left)), _remedy(left), code=code)


def _words(left: Left) -> Iterator[str]:
    jobs = f"{left.live_jobs} live Jobs" if left.live_jobs else "no live Jobs"
    yield f"namespace {left.namespace} of run {left.run or '(unnamed)'}, {jobs}"
    if not left.terminating_since:
        return
    yield f"Terminating since {left.terminating_since}"
    if left.finalizers:
        yield f"blocked by finalizer {', '.join(left.finalizers)}"
    yield from left.conditions


def _remedy(left: Left) -> str:
    """The label is untrusted, so it goes into a command only if it is a valid run ID."""
    if _RUN.fullmatch(left.run):
        return f"stressor cleanup --run {left.run}"
    return f"kubectl get namespace {left.namespace} --output yaml"
