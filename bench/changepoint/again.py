"""Measure what a same-night rerun says about a suspected change, and the effect of counting it as a data point."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from random import Random

from bench.changepoint.measure import BEFORE, BenchResults, count_alarms
from bench.changepoint.series import LEVEL
from stressor.regression.detect import classify_rerun, find_suspects
from stressor.stats.changepoint import (
    MIN_DATA_POINTS,
    ChangeStatus,
    DataPoint,
    DetectionRules,
    WorseDirection,
    detect_changes,
)

RULES = DetectionRules(LEVEL / 10, WorseDirection.HIGHER)
SCATTER = 0.05 / 2**0.5
"""Per night and per run, which adds up to 5 %."""
ODD_NIGHTS = 1 / 30
NIGHTS = 100


@dataclass(frozen=True, slots=True)
class SuspectCause:
    """A cause of a slow first run, as factors on the first and the second run."""

    description: str
    first: float
    second: float


CASES: Mapping[str, SuspectCause] = {
    "step": SuspectCause("A lasting 30% change", 1.3, 1.3),
    "run": SuspectCause("One outlier run, 50% higher", 1.5, 1.0),
    "night": SuspectCause("One outlier night, 50% higher", 1.5, 1.5),
}


def measure_reruns(case: str, series: int) -> BenchResults:
    """Count rerun outcomes over `series` histories with the same cause."""
    outcomes: Counter[str] = Counter()
    for seed in range(series):
        rng = Random(f"again {case} {seed}")
        nights = [DataPoint(86400.0 * day, _draw_run(rng, _draw_night_offset(rng))) for day in range(BEFORE)]
        night_offset = _draw_night_offset(rng)
        first = _draw_run(rng, night_offset) * CASES[case].first
        second = _draw_run(rng, night_offset) * CASES[case].second
        nights.append(DataPoint(86400.0 * BEFORE, first))
        detected = find_suspects({"": detect_changes(nights, RULES)}, BEFORE)
        if detected:
            outcomes[classify_rerun(nights, RULES, detected[""], second).value] += 1
    return {"suspected": outcomes.total(), **outcomes}


def measure_false_confirmations(series: int, *, counted: bool) -> float:
    """Return confirmed changes per 100 nights of a stable metric with outlier nights.

    With `counted`, reruns count as data points.
    """
    detected = 0
    for seed in range(series):
        rng, nights, reported = Random(f"counted {seed}"), list[DataPoint](), list[list[int]]()
        for day in range(NIGHTS + MIN_DATA_POINTS - 1):
            night_offset = _draw_night_offset(rng)
            odd = 1.5 if rng.random() < ODD_NIGHTS else 1.0
            runs = [_draw_run(rng, night_offset) * odd for _ in range(2)]
            nights.append(DataPoint(float(day), runs[0]))
            if counted and find_suspects({"": detect_changes(nights, RULES)}, len(nights) - 1):
                nights.append(DataPoint(float(day), runs[1]))
            reported.append(
                [
                    int(nights[change.first_after].at_s)
                    for change in detect_changes(nights, RULES).changes
                    if change.status is not ChangeStatus.SUSPECT
                ]
            )
        detected += count_alarms(reported)
    return detected * 100 / (series * NIGHTS)


def _draw_night_offset(rng: Random) -> float:
    return rng.gauss(0, SCATTER)


def _draw_run(rng: Random, night: float) -> float:
    return LEVEL * (1 + night + rng.gauss(0, SCATTER))


def measure_all_reruns(series: int) -> BenchResults:
    return {
        "series": series,
        "said": {case: measure_reruns(case, series) for case in CASES},
        "confirmed": measure_false_confirmations(series, counted=False),
        "confirmed_if_counted": measure_false_confirmations(series, counted=True),
    }
