"""Warn of the phases of a plan that could never reach a verdict, or judge their objective."""

from collections.abc import Iterator, Sequence

from stressor.common.phase_change import PhaseChange
from stressor.model import Phase, Plan, ProbeVerb
from stressor.plan.levels import UsableByHost, resolve_levels
from stressor.plan.objective_rows import list_objective_phases
from stressor.probe import spec as probe_spec
from stressor.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence
from stressor.workloads.registry import get_workload

_READ_ONLY_GET_SHARE = 1 - probe_spec.VERB_MIX.count(ProbeVerb.LIST) / len(probe_spec.VERB_MIX)
"""Where the probe does not write, GETs replace the writes, and verdicts use them."""


def _find_gaps(phases: Sequence[Phase], usable: UsableByHost, plan: Plan) -> Iterator[tuple[str, EvidenceGap]]:
    """Yield each gap with the name of its phase."""
    baseline_s = plan.baseline_s
    for phase in phases:
        cool_down_s = next(step.cool_down_s for step in reversed(plan.steps) if step.phase == phase.name)
        share = probe_spec.WRITE_SHARE if phase.name in plan.probe_write_phases else _READ_ONLY_GET_SHARE
        planned = PlannedEvidence(resolve_levels(phase, usable), baseline_s, cool_down_s, share * plan.probe_rate_per_s)
        # A capacity search compares nothing with a baseline.
        is_search = phase.ramp_range is not None and phase.ramp_range.growth is not None
        for gap in () if is_search else dict.fromkeys(get_workload(phase.kind).find_evidence_gaps(planned)):
            yield phase.name, gap
        baseline_s = cool_down_s


def list_warning_changes(phases: Sequence[Phase], usable: UsableByHost, plan: Plan) -> list[PhaseChange]:
    """Return the changes that close the gaps in the evidence."""
    return [gap.change for _, gap in _find_gaps(phases, usable, plan) if gap.change is not None]


def list_verdict_warnings(phases: Sequence[Phase], usable: UsableByHost, plan: Plan) -> Iterator[str]:
    """Yield a warning for each gap in the evidence of `phases`, which are the plan's, as written."""
    for name, gap in _find_gaps(phases, usable, plan):
        yield f"{name} cannot reach a verdict: {gap.text}"
    if not plan.probe_rate_per_s:
        for name in list_objective_phases(plan):
            yield (
                f"{name} cannot judge its objective: the latency probe is off, so failed requests go unseen; "
                "to turn it on, see stressor docs capacity"
            )
