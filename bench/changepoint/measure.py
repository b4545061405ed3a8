"""Measure false alarms, statistical power and CPU cost."""

import json
import resource
import subprocess
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any

from bench.changepoint.series import KINDS, LEVEL, generate_stable, generate_step
from stressor.base.stats.changepoint import (
    MIN_DATA_POINTS,
    ChangeStatus,
    DataPoint,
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

BenchResults = dict[str, Any]


def to_daily_points(values: Sequence[float]) -> list[DataPoint]:
    return [DataPoint(86400.0 * day, value) for day, value in enumerate(values)]


def evaluate_incrementally(
    values: Sequence[float], rules: DetectionRules, first: int = MIN_DATA_POINTS
) -> Iterator[MetricEvaluation]:
    """Yield the evaluation after each run from `first` on, as a nightly job would see it."""
    history = to_daily_points(values)
    for count in range(first, len(values) + 1):
        yield detect_changes(history[:count], rules)


def count_alarms(changes_by_run: Iterable[Iterable[int]]) -> int:
    """Count the distinct changes reported over all runs."""
    distinct: list[int] = []
    for changes in changes_by_run:
        distinct += [change for change in changes if all(abs(change - other) > SAME for other in distinct)]
    return len(distinct)


def measure_false_alarms(kind: str, rules: DetectionRules, series: int) -> BenchResults:
    """Return the changes reported per 100 runs of a stable metric."""
    suspects = confirmed = 0
    for seed in range(series):
        reported = list(evaluate_incrementally(generate_stable(kind, seed, NIGHTS + MIN_DATA_POINTS - 1), rules))
        counts = {
            is_suspect: count_alarms(
                [
                    change.first_after
                    for change in judgement.changes
                    if (change.status is ChangeStatus.SUSPECT) is is_suspect
                ]
                for judgement in reported
            )
            for is_suspect in (True, False)
        }
        suspects, confirmed = suspects + counts[True], confirmed + counts[False]
    scale = 100 / (series * NIGHTS)
    return {"suspected": suspects * scale, "confirmed": confirmed * scale, "series": series}


def measure_power(step: float, scatter: float, rules: DetectionRules, series: int) -> BenchResults:
    """Return the runs until a step is suspected and confirmed (None: not within AFTER)."""
    suspected: list[int | None] = []
    confirmed: list[int | None] = []
    exact = 0
    for seed in range(series):
        values = generate_step(seed, BEFORE, AFTER, step, scatter)
        suspected_at: int | None = None
        confirmed_at: int | None = None
        for night, evaluation in enumerate(evaluate_incrementally(values, rules, BEFORE + 1), 1):
            near = [change for change in evaluation.changes if abs(change.first_after - BEFORE) <= SAME]
            suspected_at = suspected_at or (night if near else None)
            if any(change.status is ChangeStatus.CONFIRMED for change in near):
                confirmed_at, exact = night, exact + (near[0].first_after == BEFORE)
                break
        suspected.append(suspected_at)
        confirmed.append(confirmed_at)
    return {"suspected": suspected, "confirmed": confirmed, "exact": exact, "series": series}


def generate_long_histories(metrics: int, runs: int) -> list[list[float]]:
    """Metrics whose level changes in one night of a hundred."""
    histories = []
    for seed in range(metrics):
        rng, level, values = Random(f"long {seed}"), LEVEL, list[float]()
        for _ in range(runs):
            level *= rng.choice((0.8, 0.9, 1.1, 1.2)) if rng.random() < 0.01 else 1
            values.append(level * (1 + rng.gauss(0, 0.05)))
        histories.append(values)
    return histories


def measure_cost(metrics: int, runs: int) -> BenchResults:
    """Measure the CPU time to evaluate the whole history. `memory_mib` is the process's peak."""
    rules = DetectionRules(worse=WorseDirection.HIGHER)
    histories = [to_daily_points(values) for values in generate_long_histories(metrics, runs + 1)]
    started_s = time.process_time()
    for history in histories:
        detect_changes(history, rules)
    full_s = time.process_time() - started_s
    memory_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    return {"metrics": metrics, "runs": runs, "anew_s": full_s, "memory_mib": memory_mib}


def measure_otava(python: str, series: int, metrics: int, runs: int) -> BenchResults:
    """Run Apache Otava with its defaults on the same values. `python` is an interpreter that has it."""
    results: BenchResults = {"false_alarms": {}}
    for kind in KINDS:
        quiets = [generate_stable(kind, seed, NIGHTS + MIN_DATA_POINTS - 1) for seed in range(series)]
        reported = sum(count_alarms(answer["found"]) for answer in _run_otava(python, quiets, "nightly"))
        results["false_alarms"][kind] = reported * 100 / (series * NIGHTS)
    full = _run_otava(python, generate_long_histories(metrics, runs + 1))
    return {**results, "series": series, "anew_s": sum(answer["cpu_s"] for answer in full)}


def _run_otava(python: str, series: Sequence[Sequence[float]], *args: str) -> list[BenchResults]:
    lines = "\n".join(map(json.dumps, series))
    argv = (python, str(ANSWERS), *args)
    completed = subprocess.run(argv, input=lines, capture_output=True, text=True, check=True)
    return [json.loads(line) for line in completed.stdout.splitlines()]
