"""Reruns of a suspected phase.

A rerun shares the conditions of its night, such as a neighbour's backup or a failing disk. So it cannot confirm a
change, and is not a separate data point (Hurlbert, "Pseudoreplication and the design of ecological field experiments",
1984). It can refute one: a lasting change would still be there an hour later.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum

from stressor.stats.changepoint import (
    ChangePoint,
    ChangeStatus,
    DataPoint,
    DetectionRules,
    MetricEvaluation,
    detect_changes,
)

RERUN_SUITE_SUFFIX = "-again"
"""Reruns are stored as a separate suite."""
REFUTED_BELOW_RATIO = 0.25
"""Share of the first run's difference. Noise exaggerates most suspects: of lasting 30 % changes with 10 % noise, 0.5
would refute one in four, and 0.25 one in fifty."""
_MAX_SUITE_NAME_CHARS = 40
"""As in `config.schema`."""


class RerunOutcome(StrEnum):
    """REPRODUCED: the rerun alone would be suspected too. REFUTED: less than REFUTED_BELOW_RATIO of the difference
    remains. UNKNOWN: the rerun has no valid value."""

    REPRODUCED = "shown"
    REFUTED = "gone"
    INCONCLUSIVE = "between"
    UNKNOWN = "unknown"


def get_rerun_suite_name(suite: str) -> str:
    return suite[: _MAX_SUITE_NAME_CHARS - len(RERUN_SUITE_SUFFIX)] + RERUN_SUITE_SUFFIX


def find_suspects(evaluations: Mapping[str, MetricEvaluation], newest: int) -> dict[str, ChangePoint]:
    """Return, by metric, the suspected regressions that start in the run at index `newest`."""
    return {
        name: change
        for name, evaluation in evaluations.items()
        for change in evaluation.changes
        if change.regression and change.status is ChangeStatus.SUSPECT and change.first_after == newest
    }


def classify_rerun(
    points: Sequence[DataPoint], rules: DetectionRules, suspect: ChangePoint, value: float | None
) -> RerunOutcome:
    """Classify a rerun by evaluating its `value` in place of the latest point."""
    first = points[-1].value
    if value is None or first is None:
        return RerunOutcome.UNKNOWN
    evaluation = detect_changes([*points[:-1], points[-1]._replace(value=value)], rules)
    rerun_suspect = find_suspects({"": evaluation}, len(points) - 1).get("")
    if rerun_suspect and (rerun_suspect.after > rerun_suspect.before) == (suspect.after > suspect.before):
        return RerunOutcome.REPRODUCED
    remaining_ratio = (value - suspect.before) / (first - suspect.before)
    return RerunOutcome.REFUTED if remaining_ratio < REFUTED_BELOW_RATIO else RerunOutcome.INCONCLUSIVE
