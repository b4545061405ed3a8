"""Measure what a same-night rerun says about a suspected change, and the effect of counting it as a data point."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from random import Random

from bench.changepoint.measure import BEFORE, Figures, alarms
from bench.changepoint.series import LEVEL
from stressor.core.again import classify_rerun, find_suspects
from stressor.core.changepoint import (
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
class Behind:
    """A cause of a slow first run, as factors on the first and the second run."""

    words: str
    first: float
    second: float


CASES: Mapping[str, Behind] = {
    "step": Behind("a change that lasts, by 30 %", 1.3, 1.3),
    "run": Behind("one odd run, by 50 %", 1.5, 1.0),
    "night": Behind("one odd night, by 50 %", 1.5, 1.5),
}


def second_runs(case: str, series: int) -> Figures:
    """Count rerun outcomes over `series` histories with the same cause."""
    said: Counter[str] = Counter()
    for seed in range(series):
        chance = Random(f"again {case} {seed}")
        nights = [DataPoint(86400.0 * at, _run(chance, _night(chance))) for at in range(BEFORE)]
        tonight = _night(chance)
        first = _run(chance, tonight) * CASES[case].first
        second = _run(chance, tonight) * CASES[case].second
        nights.append(DataPoint(86400.0 * BEFORE, first))
        found = find_suspects({"": detect_changes(nights, RULES)}, BEFORE)
        if found:
            said[classify_rerun(nights, RULES, found[""], second).value] += 1
    return {"suspected": said.total(), **said}


def confirmed(series: int, *, counted: bool) -> float:
    """Return confirmed changes per 100 nights of a stable metric with outlier nights.

    With `counted`, reruns count as data points.
    """
    found = 0
    for seed in range(series):
        chance, nights, told = Random(f"counted {seed}"), list[DataPoint](), list[list[int]]()
        for day in range(NIGHTS + MIN_DATA_POINTS - 1):
            tonight = _night(chance)
            odd = 1.5 if chance.random() < ODD_NIGHTS else 1.0
            runs = [_run(chance, tonight) * odd for _ in range(2)]
            nights.append(DataPoint(float(day), runs[0]))
            if counted and find_suspects({"": detect_changes(nights, RULES)}, len(nights) - 1):
                nights.append(DataPoint(float(day), runs[1]))
            told.append(
                [
                    int(nights[one.first_after].at_s)
                    for one in detect_changes(nights, RULES).changes
                    if one.status is not ChangeStatus.SUSPECT
                ]
            )
        found += alarms(told)
    return found * 100 / (series * NIGHTS)


def _night(chance: Random) -> float:
    return chance.gauss(0, SCATTER)


def _run(chance: Random, night: float) -> float:
    return LEVEL * (1 + night + chance.gauss(0, SCATTER))


def measured(series: int) -> Figures:
    return {
        "series": series,
        "said": {case: second_runs(case, series) for case in CASES},
        "confirmed": confirmed(series, counted=False),
        "confirmed_if_counted": confirmed(series, counted=True),
    }
