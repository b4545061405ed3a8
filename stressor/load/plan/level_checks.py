"""Check the node sizes behind a plan's levels: that they are known, large enough, and as a saved plan recorded them."""

import math
from collections.abc import Iterator, Mapping, Sequence

from stressor.base.common.phase_change import PhaseChange
from stressor.base.model.plans import Phase
from stressor.load.plan.drift import PlanDifference
from stressor.load.plan.levels import UsableByHost, list_sized_scales, map_usable_amounts
from stressor.measure.workloads.base import cpu_stress

USAGE_TOLERANCE = 0.1
"""Free memory and pod slots change all the time, so only a larger change is drift. Every change of CPU is."""


def list_level_problems(phase: Phase, usable: UsableByHost, errors: Mapping[str, str]) -> Iterator[str]:
    """Yield the reasons why the phase's levels cannot be resolved. `errors` say why hosts could not be read."""
    for scale in list_sized_scales(phase):
        for node, amount in map_usable_amounts(phase, scale, usable).items():
            if amount is None:
                reason = errors.get(node, "its cgroup limits or its Node's status cannot be read")
                remedy = "fix that" if phase.is_optional else "fix that, or leave the phase out with --phases"
                yield f"phase {phase.name}: the usable `{scale.param}` of {node} is unknown ({reason}): {remedy}"
            elif amount < scale.minimum and scale.resolve_share is not None:
                yield (
                    f"phase {phase.name}: only {scale.format_amount(amount)} more fit on {node} within `{scale.param}` "
                    f"(minimum {scale.minimum:g}): use --set {phase.name}.params.{scale.param}=90%, or another node"
                )
            elif amount < scale.minimum:
                yield (
                    f"phase {phase.name}: {node} has {scale.format_amount(amount)} to spare (minimum "
                    f"{scale.format_amount(scale.minimum)}): free some, or place the phase on other nodes"
                )


def list_placement_changes(phases: Sequence[Phase], usable: UsableByHost) -> Iterator[PhaseChange]:
    """Yield a placement for each phase with a node that is too small. It keeps the phase's other nodes."""
    for phase in phases:
        too_small = set()
        for scale in list_sized_scales(phase):
            for node, amount in map_usable_amounts(phase, scale, usable).items():
                if amount is not None and amount < scale.minimum:
                    too_small.add(node)
        if too_small:
            others = ", ".join(node for node in phase.nodes if node not in too_small)
            yield PhaseChange(phase.name, (f"placement={{nodes: [{others or 'NAME'}]}}",))


def detect_size_drift(
    phases: Sequence[Phase], planned: UsableByHost, current: UsableByHost
) -> tuple[PlanDifference, ...]:
    """Return the changes in the node sizes that the phases' levels depend on."""
    differences = (difference for phase in phases for difference in _diff_sizes(phase, planned, current))
    return tuple(dict.fromkeys(differences))


def _diff_sizes(phase: Phase, planned: UsableByHost, current: UsableByHost) -> Iterator[PlanDifference]:
    for scale in list_sized_scales(phase):
        tolerance = 0.0 if scale is cpu_stress.SCALE else USAGE_TOLERANCE
        before, now = (map_usable_amounts(phase, scale, usable) for usable in (planned, current))
        for node in phase.nodes:
            old, new = before[node], now[node]
            if old is None or new is None or not math.isclose(old, new, rel_tol=tolerance):
                texts = ("unknown" if amount is None else scale.format_amount(amount) for amount in (old, new))
                yield PlanDifference(f"{node} usable {scale.param}", *texts)
