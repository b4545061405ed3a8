"""Simulated nights of the suite `regression`, with every deciding metric, evaluated as `stressor nightly` does.

The noise is a model: VARIATIONS and the two constants below it are all of it.
"""

import math
import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from stressor.common.results import Measurement
from stressor.history.model import StoredMeasurement, StoredPhase, StoredRun
from stressor.history.store import HistoryStore
from stressor.model import Verdict
from stressor.nightly.result import NightlyResult
from stressor.regression.ack_matching import Ack
from stressor.regression.detect import evaluate_regressions
from stressor.regression.model import RunHistory
from stressor.regression.service import build_context
from stressor.regression.sources import find_causes, read_suite_history
from stressor.stats.changepoint import MIN_DATA_POINTS, DetectionRules
from tests.support.stored_runs import build_run


class Variation(NamedTuple):
    """A metric's usual value, and its coefficient of variation from night to night."""

    level: float
    variation: float


START_TIME = "pod-fill/startup_mean_s"
VARIATIONS = {
    "pod-fill/pod_starts_per_s": Variation(1.8, 0.08),
    START_TIME: Variation(2.0, 0.08),
    "pod-fill/kubelet_cpu_per_start_s": Variation(0.075, 0.12),
    "pod-fill/runtime_cpu_per_start_s": Variation(0.055, 0.12),
    "pod-fill/kubelet_memory_bytes": Variation(150e6, 0.04),
    "pod-fill/runtime_memory_bytes": Variation(120e6, 0.04),
    "api/at 15 requests/s: probe_write_p50_s": Variation(0.014, 0.12),
    "api/apiserver_cpu_per_request_s": Variation(0.004, 0.12),
    "api/etcd_cpu_per_request_s": Variation(0.002, 0.12),
}
SHARED_VARIANCE = 0.5
"""The part of the variance that all metrics share, because it is the machine's speed on that night."""
DRIFT_RATIO, DRIFT_NIGHTS = 0.5, 20
"""On top of that, the machine's speed drifts by this part of each variation, and forgets its past in so many nights."""
KINDS = {"pod-fill": "pod_rate", "api": "api"}


def simulate_values(seed: int, nights: int, noise_scale: float = 1.0) -> Iterator[dict[str, float]]:
    """Yield each night's values of a healthy cluster."""
    rng, persistence = random.Random(seed), math.exp(-1 / DRIFT_NIGHTS)
    drift = rng.gauss(0, DRIFT_RATIO)
    for _ in range(nights):
        drift = persistence * drift + rng.gauss(0, DRIFT_RATIO * math.sqrt(1 - persistence**2))
        shared = drift + rng.gauss(0, math.sqrt(SHARED_VARIANCE))
        values = {}
        for name, (level, variation) in VARIATIONS.items():
            slowdown = math.exp(noise_scale * variation * (shared + rng.gauss(0, math.sqrt(1 - SHARED_VARIANCE))))
            values[name] = level / slowdown if name.endswith("_per_s") else level * slowdown
        yield values


def build_night(day: int, values: Mapping[str, float | None]) -> StoredRun:
    phases = []
    for phase, kind in KINDS.items():
        measurements = tuple(
            StoredMeasurement(Measurement(name.partition("/")[2], value, "model"), "model")
            for name, value in values.items()
            if name.startswith(f"{phase}/")
        )
        phases.append(StoredPhase(phase, kind, Verdict.PASS, "", "", measurements))
    return build_run(day, *phases, suite="regression")


def evaluate_latest_night(store: HistoryStore, run: StoredRun, acks: Sequence[Ack] = ()) -> NightlyResult:
    """Store the run, and evaluate it with --pass-while-learning."""
    store.save_run(run)
    stored = read_suite_history(store, run, DetectionRules())
    status = evaluate_regressions(stored.history, acks)
    causes = find_causes(store, stored.stored_runs, status.evaluations)
    context = replace(build_context(stored), causes=causes).with_acks(status)
    result = NightlyResult(0, 1.0, run.run, run, "", stored.history, status.evaluations, context, status.updates)
    return replace(result, pass_while_learning=True)


def replay_nights(
    store: HistoryStore, cluster: str, nights: list[dict[str, float]], first: int = MIN_DATA_POINTS
) -> Iterator[NightlyResult]:
    """Store the nights, and yield the result of each from night `first` on, counting from 1.

    The history is read once and cut at each night, which takes a fraction of the time. So every night has the last
    night's precision, which is far below the smallest change of these metrics.
    """
    runs = [replace(build_night(day, values), cluster=cluster) for day, values in enumerate(nights)]
    for run in runs:
        store.save_run(run)
    stored, cache = read_suite_history(store, runs[-1], DetectionRules()), {}
    assert stored.history.metrics.keys() == VARIATIONS.keys(), "every simulated metric decides"
    for count in range(first, len(runs) + 1):
        metrics = {
            name: replace(series, values=series.values[:count], nodes=series.nodes[:count])
            for name, series in stored.history.metrics.items()
        }
        history, run = RunHistory(stored.history.runs[:count], metrics), runs[count - 1]
        status = evaluate_regressions(history, (), cache)
        cache = status.cache
        yield NightlyResult(
            0, 1.0, run.run, run, "", history, status.evaluations, build_context(stored), status.updates
        )
