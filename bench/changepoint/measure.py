"""Measure false alarms, statistical power and CPU cost."""

import json
import resource
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any

from bench.changepoint.series import KINDS, LEVEL, quiet, stepped
from stressor.core.changepoint import (
    MIN_DATA_POINTS,
    ChangeStatus,
    DataPoint,
    DetectionCheckpoint,
    DetectionRules,
    MetricEvaluation,
    WorseDirection,
    detect_changes,
)

NIGHTS = 100
"""Evaluated runs, after the first nine."""
SAME = 3
"""A change that moves by up to this many runs is still the same change."""
BEFORE, AFTER = 40, 16
"""Runs before a step, and after it until it counts as missed."""
ANSWERS = Path(__file__).with_name("otava_answers.py")

Figures = dict[str, Any]


def nights(values: Sequence[float]) -> list[DataPoint]:
    return [DataPoint(86400.0 * at, value) for at, value in enumerate(values)]


def nightly(values: Sequence[float], rules: DetectionRules, first: int = MIN_DATA_POINTS) -> Iterator[MetricEvaluation]:
    """Yield the evaluation after each run from `first` on, as a nightly job would see it."""
    history, settled = nights(values), DetectionCheckpoint()
    for count in range(first, len(values) + 1):
        found = detect_changes(history[:count], rules, settled)
        settled = found.checkpoint
        yield found


def alarms(found: Iterable[Iterable[int]]) -> int:
    """Count the distinct changes reported over all runs."""
    known: list[int] = []
    for changes in found:
        known += [one for one in changes if all(abs(one - other) > SAME for other in known)]
    return len(known)


def false_alarms(kind: str, rules: DetectionRules, series: int) -> Figures:
    """Return the changes reported per 100 runs of a stable metric."""
    suspects = confirmed = 0
    for seed in range(series):
        told = list(nightly(quiet(kind, seed, NIGHTS + MIN_DATA_POINTS - 1), rules))
        by = {
            is_suspect: alarms(
                [one.first_after for one in judgement.changes if (one.status is ChangeStatus.SUSPECT) is is_suspect]
                for judgement in told
            )
            for is_suspect in (True, False)
        }
        suspects, confirmed = suspects + by[True], confirmed + by[False]
    scale = 100 / (series * NIGHTS)
    return {"suspected": suspects * scale, "confirmed": confirmed * scale, "series": series}


def power(step: float, scatter: float, rules: DetectionRules, series: int) -> Figures:
    """Return the runs until a step is suspected and confirmed (None: not within AFTER)."""
    suspected: list[int | None] = []
    confirmed: list[int | None] = []
    exact = 0
    for seed in range(series):
        values = stepped(seed, BEFORE, AFTER, step, scatter)
        seen: int | None = None
        sure: int | None = None
        for night, found in enumerate(nightly(values, rules, BEFORE + 1), 1):
            near = [one for one in found.changes if abs(one.first_after - BEFORE) <= SAME]
            seen = seen or (night if near else None)
            if any(one.status is ChangeStatus.CONFIRMED for one in near):
                sure, exact = night, exact + (near[0].first_after == BEFORE)
                break
        suspected.append(seen)
        confirmed.append(sure)
    return {"suspected": suspected, "confirmed": confirmed, "exact": exact, "series": series}


def long_histories(metrics: int, runs: int) -> list[list[float]]:
    """Metrics whose level changes in one night of a hundred."""
    found = []
    for seed in range(metrics):
        chance, level, values = Random(f"long {seed}"), LEVEL, list[float]()
        for _ in range(runs):
            level *= chance.choice((0.8, 0.9, 1.1, 1.2)) if chance.random() < 0.01 else 1
            values.append(level * (1 + chance.gauss(0, 0.05)))
        found.append(values)
    return found


def cost(metrics: int, runs: int) -> Figures:
    """Measure the CPU time to evaluate one more run, and the whole history. `memory_mib` is the process's peak."""
    rules = DetectionRules(worse=WorseDirection.HIGHER)
    histories = [nights(values) for values in long_histories(metrics, runs + 1)]
    settled = [detect_changes(history[:-1], rules).checkpoint for history in histories]
    began_s = time.process_time()
    for history, known in zip(histories, settled, strict=True):
        detect_changes(history, rules, known)
    next_s = time.process_time() - began_s
    memory_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    began_s = time.process_time()
    for history in histories:
        detect_changes(history, rules)
    anew_s = time.process_time() - began_s
    sizes = {"metrics": metrics, "runs": runs}
    return {**sizes, "next_s": next_s, "anew_s": anew_s, "memory_mib": memory_mib}


def otava(python: str, series: int, metrics: int, runs: int) -> Figures:
    """Run Apache Otava with its defaults on the same values. `python` is an interpreter that has it."""
    figures: Figures = {"false_alarms": {}}
    for kind in KINDS:
        quiets = [quiet(kind, seed, NIGHTS + MIN_DATA_POINTS - 1) for seed in range(series)]
        told = sum(alarms(one["found"]) for one in _answers(python, quiets, "nightly"))
        figures["false_alarms"][kind] = told * 100 / (series * NIGHTS)
    anew = _answers(python, long_histories(metrics, runs + 1))
    return {**figures, "series": series, "anew_s": sum(one["cpu_s"] for one in anew)}


def _answers(python: str, series: Sequence[Sequence[float]], *words: str) -> list[Figures]:
    lines = "\n".join(map(json.dumps, series))
    argv = (python, str(ANSWERS), *words)
    done = subprocess.run(argv, input=lines, capture_output=True, text=True, check=True)
    return [json.loads(line) for line in done.stdout.splitlines()]
