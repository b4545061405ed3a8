"""Wall-clock load times of phases, for Prometheus queries."""

from collections.abc import Iterator

from stressor.journal import Journal
from stressor.prometheus.query import TimeSpan
from stressor.report.evidence import collect_evidence
from stressor.report.phases import evaluate_phases
from stressor.workloads.base.analysis import PhaseEvidence


def get_phase_spans(journal: Journal) -> tuple[TimeSpan, ...]:
    """Return a span for each planned phase, from its first step's hold to the end of its last.

    A phase without load has a `problem` instead.
    """
    return tuple(_iter_spans(journal))


def _iter_spans(journal: Journal) -> Iterator[TimeSpan]:
    anchor_unix_s = journal.header.anchor_unix_s if journal.header else 0.0
    begun = {phase.phase: phase for phase in collect_evidence(journal)}
    for result in evaluate_phases(journal):
        phase = begun.get(result.phase)
        if phase is None:
            yield TimeSpan(result.phase, 0.0, 0.0, result.measured)
        else:
            yield _get_load_span(phase, anchor_unix_s)


def _get_load_span(phase: PhaseEvidence, anchor_unix_s: float) -> TimeSpan:
    held = [step.held for step in phase.steps if step.held is not None]
    if not held:
        return TimeSpan(phase.phase, 0.0, 0.0, "the load never reached its hold, or the journal ends during it")
    return TimeSpan(phase.phase, anchor_unix_s + held[0].from_s, anchor_unix_s + held[-1].to_s)
