"""The rows of the speed table, and their evaluation. No I/O."""

from dataclasses import dataclass
from enum import StrEnum
from statistics import median

from bench.abort.judge import GUARD_CORE_SHARE, Document, TargetResult


class SpeedRow(StrEnum):
    """A row of the table. The values are the names for `--rows` and the keys in results.json."""

    SCAN = "scan"
    CROWDED_COLD = "crowded-cold"
    CROWDED_ARMED = "crowded-armed"
    ARMED = "armed"
    COLD = "cold"
    LIVE = "live"
    LIVE_SMALL = "live-small"
    STEADY = "steady"


@dataclass(frozen=True, slots=True)
class Comparison:
    """The trials of one case and of its baseline. A failed trial is None."""

    case: str
    measured_ms: list[float | None]
    baseline_ms: list[float | None]


@dataclass(frozen=True, slots=True)
class RatioTarget:
    """The highest acceptable ratio of a case to its baseline, if any.

    Without a `baseline` text, the ratio itself is the result.
    """

    label: str
    baseline: str
    limit: float | None = None
    ratio_format: str = "{:.3g} times"


TARGETS = {
    SpeedRow.ARMED: RatioTarget("Armed kill", "with ssh", 0.5),
    SpeedRow.LIVE: RatioTarget("Abort of a live run from another machine", "with ssh", 0.5),
    SpeedRow.LIVE_SMALL: RatioTarget("Abort of a live run from another machine", "with ssh"),
    SpeedRow.COLD: RatioTarget("Cold abort", "with ssh", 1.5),
    SpeedRow.CROWDED_COLD: RatioTarget("Cold abort, until verified", "on an empty host", 8.0),
    SpeedRow.CROWDED_ARMED: RatioTarget("Armed kill on a crowded host", "on an empty host"),
    SpeedRow.SCAN: RatioTarget("CPU of one scan", "on the smaller host"),
    SpeedRow.STEADY: RatioTarget("A guard's steady CPU", "", GUARD_CORE_SHARE, "{:.2%} of a core"),
}


def evaluate_speed_targets(document: Document) -> list[TargetResult]:
    """Return a result for each recorded case, and one for each row that was not measured."""
    return [result for row in TARGETS for result in evaluate_speed_row(document, row)]


def evaluate_speed_row(document: Document, row: SpeedRow) -> list[TargetResult]:
    target = TARGETS[row]
    goal = "" if target.limit is None else target.ratio_format.format(target.limit)
    recorded = document.get("speed", {}).get(row)
    if recorded is None:
        return [TargetResult(target.label, goal, "not measured", None)]
    return [_evaluate_comparison(Comparison(**fields), target, goal) for fields in recorded["comparisons"]]


def _evaluate_comparison(comparison: Comparison, target: RatioTarget, goal: str) -> TargetResult:
    label, trials = f"{target.label}: {comparison.case}", len(comparison.measured_ms)
    # A median of the remaining trials would hide an abort that left load running.
    if failed := comparison.measured_ms.count(None):
        return TargetResult(label, goal, f"{failed} of {trials} trials failed", False)
    if failed := comparison.baseline_ms.count(None):
        return TargetResult(label, goal, f"{failed} of {trials} baseline trials failed", None)
    measured_ms = median(value for value in comparison.measured_ms if value is not None)
    baseline_ms = median(value for value in comparison.baseline_ms if value is not None)
    ratio = measured_ms / baseline_ms
    is_met = None if target.limit is None else ratio <= target.limit
    if not target.baseline:
        return TargetResult(label, goal, target.ratio_format.format(ratio), is_met)
    return TargetResult(label, goal, f"{measured_ms:,.0f} ms", is_met, f"{baseline_ms:,.0f} ms {target.baseline}")
