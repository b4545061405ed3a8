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
    STEADY = "steady"


@dataclass(frozen=True, slots=True)
class Comparison:
    """The trials of one case and of its baseline. A failed trial is None."""

    case: str
    measured_ms: list[float | None]
    baseline_ms: list[float | None]


@dataclass(frozen=True, slots=True)
class RatioTarget:
    """The highest acceptable ratio of a case to its baseline."""

    label: str
    limit: float
    ratio_format: str = "{:.3g} times"


TARGETS = {
    SpeedRow.SCAN: RatioTarget("CPU of one scan", 12.0),
    SpeedRow.CROWDED_COLD: RatioTarget("Cold abort verified, against an empty host", 8.0),
    SpeedRow.CROWDED_ARMED: RatioTarget("Armed kill against an empty host", 2.0),
    SpeedRow.ARMED: RatioTarget("Armed kill against warm ssh", 0.5),
    SpeedRow.COLD: RatioTarget("Cold abort against cold ssh", 1.5),
    SpeedRow.STEADY: RatioTarget("A guard's steady CPU", GUARD_CORE_SHARE, "{:.2%} of a core"),
}


def evaluate_speed_targets(document: Document) -> list[TargetResult]:
    """Return a result for each recorded case, and one for each row that was not measured."""
    results = []
    for row, target in TARGETS.items():
        goal = target.ratio_format.format(target.limit)
        recorded = document.get("speed", {}).get(row)
        if recorded is None:
            results.append(TargetResult(target.label, goal, "not measured", None))
            continue
        for fields in recorded["comparisons"]:
            results.append(_evaluate_comparison(Comparison(**fields), target, goal))
    return results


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
    summary = f"{target.ratio_format.format(ratio)} ({measured_ms:.0f} against {baseline_ms:.0f} ms, n={trials})"
    return TargetResult(label, goal, summary, ratio <= target.limit)
