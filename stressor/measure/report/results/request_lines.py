"""Short lines about the failed and slow requests of evaluated phases, for notifications, `nightly` and `status`."""

from collections.abc import Iterable

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import describe_misses, describe_windows

MISSES_TOPIC = "missed"
"""The topic of the journal notes in which a run records its progress lines about misses."""
MAX_SENTENCES_PER_PHASE = 2


def describe_phase_misses(phases: Iterable[PhaseResult]) -> list[str]:
    """Failed phases come first, because a chat message is cut at its end."""
    lines = []
    for phase in sorted(phases, key=lambda phase: phase.verdict is not Verdict.FAIL):
        summary = phase.requests
        if summary is None or not summary.periods:
            continue
        for sentence in describe_misses(summary.periods, summary.objective, MAX_SENTENCES_PER_PHASE):
            lines.append(f"{phase.phase}: {sentence}")
        if summary.windows:
            lines.append(f"{phase.phase}: {describe_windows(summary)}")
    return lines


def has_failed_with_misses(phases: Iterable[PhaseResult]) -> bool:
    """Misses in a phase that passed are no reason to notify: the objective allows some, and a ramp seeks them."""
    return any(phase.verdict is Verdict.FAIL and phase.requests and phase.requests.periods for phase in phases)
