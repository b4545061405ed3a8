"""Each phase's answer in words, the first bottleneck, and what to fix."""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from stressor.base.common.codes import Code, Trait
from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity, Finding, PhaseResult
from stressor.base.common.units import format_amount, format_number
from stressor.base.model.outcomes import Verdict
from stressor.measure.registry import SOAK_KINDS, WORKLOADS_BY_KIND
from stressor.measure.report.model import CapacityLine, Fix
from stressor.measure.workloads.base.capacity import describe_latency_bounds
from stressor.measure.workloads.base.slowdown import append_latency_change

MAX_FIXES = 3


def describe_capacity(capacity: Capacity) -> str:
    """Return `between A and B`, `at least A`, `less than B` or `unknown`, with the unit."""
    carried, exceeded, unit = capacity.carried, capacity.exceeded, capacity.unit
    if carried and exceeded is not None:
        low = format_amount(carried, unit) if unit == "bytes" else format_number(carried, 3)
        return f"between {low} and {format_amount(exceeded, unit)}"
    if carried:
        return f"at least {format_amount(carried, unit)}"
    return "unknown" if exceeded is None else f"less than {format_amount(exceeded, unit)}"


def describe_answer(capacity: Capacity) -> str:
    """Return the bounds with what they mean. Only those that a limit or a failure set are given as a bare range."""
    if capacity.paced_at is not None:
        return f"paced at {format_amount(capacity.paced_at, capacity.unit)}"
    if capacity.is_burst:
        burst = f"a burst of {describe_capacity(capacity)}"
        return burst if capacity.latency is None else f"latency starts to rise at {burst}"
    if capacity.latency is None:
        return describe_capacity(capacity)
    lower = format_amount(capacity.carried, capacity.unit) if capacity.carried else ""
    upper = "" if capacity.exceeded is None else format_amount(capacity.exceeded, capacity.unit)
    return describe_latency_bounds(lower, upper, has_risen=capacity.latency.has_risen)


def build_capacity_line(phase: PhaseResult) -> CapacityLine:
    """A phase without a capacity shows what it measured. An inconclusive phase shows no number as its answer."""
    capacity = phase.capacity
    resource = capacity.resource if capacity else phase.phase
    if phase.stages and phase.verdict is not Verdict.PASS:
        return CapacityLine(phase.phase, resource, phase.verdict, phase.measured, "")  # The lower stages still hold.
    if phase.verdict is Verdict.UNKNOWN:
        return CapacityLine(phase.phase, resource, phase.verdict, "unknown", next(iter(phase.reasons), phase.measured))
    if capacity is None or describe_capacity(capacity) == "unknown":
        limit = f"limit: {phase.limit}" if phase.limit else ""
        return CapacityLine(phase.phase, resource, phase.verdict, phase.measured, limit)
    total = f"of {format_amount(capacity.available, capacity.unit)} available" if capacity.available else ""
    detail = append_latency_change(", ".join(filter(None, (capacity.scope, total))), capacity.latency)
    if capacity.is_burst and phase.startup_limit_s is None:
        # Only a stored ramp searched for the size of a burst. Written steps answer how long each stage took.
        if capacity.burst_nodes:
            pods = format_amount(capacity.carried or capacity.exceeded or 0, capacity.unit)
            detail = f"a burst of {pods} per node, on {', '.join(capacity.burst_nodes)}"
        else:
            detail = f"within the limit: {describe_capacity(capacity)} {detail}"
        return CapacityLine(phase.phase, resource, phase.verdict, phase.measured, detail)
    if capacity.paced_at is not None:
        detail += "; limit not measured"
    failure = f"; {phase.measured}" if phase.verdict is Verdict.FAIL and capacity.exceeded is None else ""
    return CapacityLine(phase.phase, resource, phase.verdict, describe_answer(capacity), detail + failure)


def build_capacity_lines(phases: Sequence[PhaseResult]) -> tuple[CapacityLine, ...]:
    """Return a line per phase. Phases that measured the same resource are named."""
    return name_shared_resources([build_capacity_line(phase) for phase in phases])


def name_shared_resources(lines: Sequence[CapacityLine]) -> tuple[CapacityLine, ...]:
    counts = Counter(line.resource for line in lines)
    return tuple(
        replace(line, resource=f"{line.resource} ({line.phase})")
        if counts[line.resource] > 1 and line.resource != line.phase
        else line
        for line in lines
    )


def find_first_bottleneck(phases: Sequence[PhaseResult]) -> str:
    """Prefer a failed phase, then the resource that ran out at the smallest share of the node, then run order."""
    decided = [phase for phase in phases if phase.verdict is not Verdict.UNKNOWN]
    harmless = [phase for phase in decided if _is_harmless_slowdown(phase)]
    limited = [phase for phase in decided if phase not in harmless and _describe_bottleneck(phase)]
    if limited:
        return _describe_bottleneck(min(limited, key=_rank_bottleneck))
    if not decided:
        return "unknown"
    text = "none found at the loads tested" + ("" if len(decided) == len(phases) else " in the conclusive phases")
    if not harmless:
        return text
    if any(phase.requests and phase.requests.judged is RequestType.READS for phase in harmless):
        return f"{text}, but only reads were measured"
    return f"{text}; writes met the objective by a wide margin"


def _is_harmless_slowdown(phase: PhaseResult) -> bool:
    """Return whether all that the phase found is a latency ratio, far from the objective. That is no bottleneck."""
    if phase.verdict is not Verdict.PASS or phase.requests is None or not phase.requests.has_wide_margin:
        return False
    # The probe can stay fast while the load's own requests fail at a higher rate, and no failure may be hidden (I12).
    has_failed_rate = phase.has_finding(Code.API_RATE_NOT_SUSTAINED) or phase.has_finding(Code.API_RATE_LIMIT_FOUND)
    return phase.has_trait(Trait.SLOWDOWN) and not has_failed_rate


def select_fixes(phases: Sequence[PhaseResult], first: Sequence[Fix] = ()) -> tuple[Fix, ...]:
    return rank_fixes(phases, first)[:MAX_FIXES]


def rank_fixes(phases: Sequence[PhaseResult], first: Sequence[Fix] = ()) -> tuple[Fix, ...]:
    """Return `first`, failures, advice for the cluster, then what left a phase inconclusive.

    Within each group every phase gets a turn before any gets a second, and the same advice appears once.
    """
    turns: Counter[tuple[str, int]] = Counter()
    ranked = []
    for phase in phases:
        for finding in phase.findings:
            if (rank := _rank_fix(phase, finding)) is not None:
                turns[phase.phase, rank] += 1
                fix = Fix(phase.phase, finding.text, finding.advice, finding.command, finding.change)
                ranked.append(((rank, turns[phase.phase, rank]), fix))
    distinct: dict[str, Fix] = {}
    for fix in (*first, *(fix for _, fix in sorted(ranked, key=lambda entry: entry[0]))):
        distinct.setdefault(fix.command or fix.action or fix.problem, fix)
    return tuple(distinct.values())


def _rank_fix(phase: PhaseResult, finding: Finding) -> int | None:
    if finding.severity is Verdict.FAIL:
        # A bad setting on a node does not fail its phase, and must not displace what failed the run.
        rank = 1 if phase.verdict is Verdict.PASS else 0
        return None if finding.code == Code.LOAD_STOPPED else rank
    # With these notes a soak proves less by passing, which its reader must know (I12). A failed one needs no more load.
    if finding.has_trait(Trait.CAVEAT) and phase.verdict is Verdict.PASS:
        return 3
    if not finding.advice:
        return None
    if finding.has_trait(Trait.CLUSTER_ADVICE):
        return 1
    # A soak can have a verdict although one of its checks could not be made.
    shows_unknowns = phase.verdict is Verdict.UNKNOWN or phase.kind in SOAK_KINDS
    return 2 if finding.severity is Verdict.UNKNOWN and shows_unknowns else None


def _describe_bottleneck(phase: PhaseResult) -> str:
    capacity = phase.capacity
    if capacity is not None and capacity.exceeded is not None:
        level = f"{capacity.resource}, at {format_amount(capacity.exceeded, capacity.unit)} {capacity.scope}".rstrip()
        return f"{level}: {capacity.limited_by}" if capacity.limited_by else level
    workload = WORKLOADS_BY_KIND.get(phase.kind)
    if phase.verdict is Verdict.FAIL:
        return f"{phase.bottleneck or phase.measured} (phase {phase.phase})"
    if workload and workload.analysis.has_bottleneck_only_on_failure:
        return ""
    return f"{phase.bottleneck} (phase {phase.phase})" if phase.bottleneck else ""


def _rank_bottleneck(phase: PhaseResult) -> tuple[bool, bool, float]:
    exceeded, available = (phase.capacity.exceeded, phase.capacity.available) if phase.capacity else (None, None)
    share = exceeded / available if exceeded is not None and available else math.inf
    return phase.verdict is not Verdict.FAIL, exceeded is None, share
