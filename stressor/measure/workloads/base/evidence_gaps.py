"""Find, before a run, the reasons why a phase could not reach a verdict even on a quiet cluster."""

import math
from collections.abc import Iterator
from dataclasses import dataclass

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.units import format_number
from stressor.base.model.plans import Phase
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.sequential import LatencyDecision, compare_latency
from stressor.measure.workloads.base.spec import Params

_AMPLE_REQUESTS = 200
"""A sample of this size is never the reason why a comparison stays undecided."""


@dataclass(frozen=True, slots=True)
class EvidenceGap:
    """Why a phase could not reach a verdict, with the remedy. `change` carries it out, if an option can."""

    text: str
    change: PhaseChange | None = None


@dataclass(frozen=True, slots=True)
class PlannedEvidence:
    """What a phase will measure. `baseline_s` is the planned idle time before it.

    `probe_per_s` counts the probe's requests of the type that verdicts use, per server. It is 0 without the probe.
    """

    phase: Phase
    baseline_s: float
    probe_per_s: float = 0.0

    def list_step_params(self) -> list[Params]:
        return [{**self.phase.params, **step} for step in self.phase.steps]


def find_latency_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """Yield a reason if the baseline or the hold is too short for the probe to compare their latencies."""
    if not planned.probe_per_s:
        return
    baseline_s, hold_s = planned.baseline_s, planned.phase.hold_s
    rate_per_s = planned.probe_per_s
    # The one-second window at an edge of each span is lost.
    baseline, loaded = (max(0, math.floor((span_s - 1) * rate_per_s)) for span_s in (baseline_s, hold_s))
    if not _can_decide(baseline, loaded):
        for key, span_s in (("baseline", baseline_s), ("hold", hold_s)):
            yield from describe_short_span(planned, key, span_s, count_decidable_s(rate_per_s), "probe requests")


def count_decidable_s(rate_per_s: float) -> int:
    """Return the shortest length of two spans whose probe requests can be compared."""
    needed = next(count for count in range(1, _AMPLE_REQUESTS) if _can_decide(count, count))
    return math.ceil(needed / rate_per_s) + 1


def _can_decide(baseline_count: int, loaded_count: int) -> bool:
    """Return whether samples of these sizes are decided if every request takes the same time."""
    baseline, loaded = (
        (ProbeWindow("", ProbeVerb.WRITE, 0.0, 1.0, ((0, min(count, _AMPLE_REQUESTS)),)),)
        for count in (baseline_count, loaded_count)
    )
    return compare_latency(baseline, loaded).decision is LatencyDecision.WITHIN


def describe_short_span(
    planned: PlannedEvidence, key: str, span_s: float, needed_s: float, samples: str
) -> Iterator[EvidenceGap]:
    """Yield a reason if the duration under `key` in the phase file is shorter than needed."""
    if span_s < needed_s:
        needed = f"{format_number(needed_s)}s"
        text = f"a `{key}` of {format_number(span_s)}s has too few {samples}: use {needed} or more"
        # The suite's baseline is no key of a phase, so no option can change it.
        yield EvidenceGap(text, None if key == "baseline" else PhaseChange(planned.phase.name, (f"{key}={needed}",)))
