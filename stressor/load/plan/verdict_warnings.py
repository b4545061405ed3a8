"""Warn of the phases of a plan that could never reach a verdict, or judge their objective."""

import math
from collections.abc import Iterator, Sequence

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.units import format_number
from stressor.base.model.plans import DEFAULT_OBJECTIVE, SEARCH_PROBE_PER_S, Phase, Plan
from stressor.base.model.signals import ProbeVerb
from stressor.load.plan.levels import UsableByHost, resolve_levels
from stressor.load.plan.objective_rows import list_objective_phases
from stressor.load.plan.search_ranges import is_capacity_search
from stressor.measure.probe import spec as probe_spec
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence
from stressor.measure.workloads.base.search_result import count_needed_requests, get_provable_share

_READ_ONLY_GET_SHARE = 1 - probe_spec.VERB_MIX.count(ProbeVerb.LIST) / len(probe_spec.VERB_MIX)
"""Where the probe does not write, GETs replace the writes, and verdicts use them."""


def _find_gaps(phases: Sequence[Phase], usable: UsableByHost, plan: Plan) -> Iterator[tuple[str, EvidenceGap]]:
    """Yield each gap with the name of its phase."""
    baseline_s = plan.baseline_s
    for phase in phases:
        share = probe_spec.WRITE_SHARE if phase.name in plan.probe_write_phases else _READ_ONLY_GET_SHARE
        is_pooled = plan.has_probe_budget(phase.name)
        rate_per_s = SEARCH_PROBE_PER_S if is_pooled else plan.probe_rate_per_s
        planned = PlannedEvidence(resolve_levels(phase, usable), baseline_s, share * rate_per_s)
        # A capacity search compares nothing with a baseline.
        if is_capacity_search(phase):
            gaps = list(_find_short_confirmation(planned, "all API servers" if is_pooled else "each API server"))
        else:
            gaps = list(get_workload(phase.kind).planning.find_evidence_gaps(planned))
        for gap in dict.fromkeys(gaps):
            yield phase.name, gap
        baseline_s = next(step.cool_down_s for step in reversed(plan.steps) if step.phase == phase.name)


def _find_short_confirmation(planned: PlannedEvidence, servers: str) -> Iterator[EvidenceGap]:
    phase = planned.phase
    if not planned.probe_per_s:
        return
    provable_share = get_provable_share(phase.objective or DEFAULT_OBJECTIVE)
    needed = count_needed_requests(provable_share)
    requests = math.floor(round(phase.hold_s * planned.probe_per_s, 6))
    if requests < needed:
        needed_s = math.ceil(needed / planned.probe_per_s)
        text = (
            f"a `hold` of {format_number(phase.hold_s)} s gives {requests} requests to judge on {servers}, and"
            f" showing {provable_share * 100:g}% takes {needed}: use {needed_s} s or more"
        )
        yield EvidenceGap(text, PhaseChange(phase.name, (f"hold={needed_s}s",)))


def list_warning_changes(phases: Sequence[Phase], usable: UsableByHost, plan: Plan) -> list[PhaseChange]:
    """Return the changes that close the gaps in the evidence."""
    return [gap.change for _, gap in _find_gaps(phases, usable, plan) if gap.change is not None]


def list_verdict_warnings(phases: Sequence[Phase], usable: UsableByHost, plan: Plan) -> Iterator[str]:
    """Yield a warning for each gap in the evidence of `phases`, which are the plan's, as written."""
    for name, gap in _find_gaps(phases, usable, plan):
        problem = "may report too high a capacity" if name in plan.ramps else "cannot reach a verdict"
        yield f"{name} {problem}: {gap.text}"
    if not plan.probe_rate_per_s:
        for name in list_objective_phases(plan):
            yield (
                f"{name} cannot judge its objective: the latency probe is off, so failed requests go unseen; "
                "to turn it on, see `stressor docs capacity-method`"
            )
