"""Live Jobs from an earlier run may be generating load, which would distort the next run and which its abort would
miss. A Terminating namespace blocks nothing, but shows a fault that is worth knowing before load is added."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding

LEFTOVER_RUNS_CHECK = "leftover-runs"
_RUN = re.compile(r"[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?")


@dataclass(frozen=True, slots=True)
class LeftoverNamespace:
    """A namespace of an earlier run. `live_jobs` counts Jobs that are neither finished nor suspended.

    `terminating_since` is the deletion timestamp, if any; `finalizers` and `conditions` show what blocks deletion.
    """

    namespace: str
    run: str
    live_jobs: int
    terminating_since: str = ""
    finalizers: tuple[str, ...] = ()
    conditions: tuple[str, ...] = ()


def check_leftover_runs(leftovers: Sequence[LeftoverNamespace] | None, problem: str = "") -> tuple[CheckFinding, ...]:
    """FAIL for a namespace with live Jobs, WARN for one without. None means that listing failed with `problem`."""
    if leftovers is None:
        remedy = "kubectl get namespaces --selector stressor.dev/run"
        return (
            make_unknown_finding(
                LEFTOVER_RUNS_CHECK,
                "",
                CheckLevel.FAIL,
                problem or "no response",
                remedy,
                code="run-namespaces-unknown",
            ),
        )
    findings = tuple(_make_leftover_finding(leftover) for leftover in leftovers)
    return findings or (CheckFinding(LEFTOVER_RUNS_CHECK, "", CheckLevel.PASS, "no namespaces left from earlier runs"),)


def _make_leftover_finding(leftover: LeftoverNamespace) -> CheckFinding:
    level = CheckLevel.FAIL if leftover.live_jobs else CheckLevel.WARN
    code = "leftover-live-jobs" if leftover.live_jobs else "leftover-namespace"
    return CheckFinding(
        LEFTOVER_RUNS_CHECK, "", level, "; ".join(_describe_leftover(leftover)), _suggest_cleanup(leftover), code=code
    )


def _describe_leftover(leftover: LeftoverNamespace) -> Iterator[str]:
    jobs = f"{leftover.live_jobs} live Jobs" if leftover.live_jobs else "no live Jobs"
    yield f"namespace {leftover.namespace} of run {leftover.run or '(unnamed)'}, {jobs}"
    if not leftover.terminating_since:
        return
    yield f"Terminating since {leftover.terminating_since}"
    if leftover.finalizers:
        yield f"blocked by finalizer {', '.join(leftover.finalizers)}"
    yield from leftover.conditions


def _suggest_cleanup(leftover: LeftoverNamespace) -> str:
    """The label is untrusted, so it goes into a command only if it is a valid run ID."""
    if _RUN.fullmatch(leftover.run):
        return f"stressor cleanup --run {leftover.run}"
    return f"kubectl get namespace {leftover.namespace} --output yaml"
