"""Simulated nights of the suite `regression`, with every deciding metric, evaluated as `stressor nightly` does.

The noise is a model: VARIATIONS and the constants below it are all of it.
"""

import math
import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from stressor.common.results import Measurement
from stressor.history.model import RunConditions, StoredMeasurement, StoredPhase, StoredRun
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
    """A metric's usual value, and its coefficient of variation from night to night.

    `own` is what would remain of that on a machine with a constant speed.
    """

    level: float
    variation: float
    own: float


START_TIME = "pod-fill/startup_mean_s"
VARIATIONS = {
    "pod-fill/pod_starts_per_s": Variation(1.5, 0.14, 0.04),
    START_TIME: Variation(2.0, 0.15, 0.04),
    "pod-fill/kubelet_cpu_per_start_s": Variation(0.075, 0.15, 0.03),
    "pod-fill/runtime_cpu_per_start_s": Variation(0.05, 0.13, 0.03),
    "pod-fill/kubelet_memory_bytes": Variation(60e6, 0.12, 0.12),
    "pod-fill/runtime_memory_bytes": Variation(65e6, 0.05, 0.05),
    "api/at 30 requests/s: probe_write_p50_s": Variation(0.015, 0.24, 0.12),
    "api/apiserver_cpu_per_request_s": Variation(0.009, 0.13, 0.03),
    "api/etcd_cpu_per_request_s": Variation(0.008, 0.13, 0.03),
}
"""Rounded up from the 14 healthy nights of the experiment `regression`."""
SPEED_PERSISTENCE = 0.7
"""The correlation of the machine's speed with that of the night before: slow nights come in a row, as on the lab."""
DRIFT_RATIO, DRIFT_NIGHTS = 0.5, 20
"""On top of that, the speed drifts by this part of its variation, and forgets its past in so many nights."""
KINDS = {"pod-fill": "pod_rate", "api": "api"}
CONDITIONS = RunConditions(0.0, "", {}, dict.fromkeys(KINDS, "load"), platforms=dict.fromkeys(KINDS, "platform"))


def _wander(rng: random.Random, persistence: float) -> Iterator[float]:
    """Yield standard normal values, each correlated with the one before."""
    value = rng.gauss(0, 1)
    while True:
        yield value
        value = persistence * value + rng.gauss(0, math.sqrt(1 - persistence**2))


def simulate_values(seed: int, nights: int, noise_scale: float = 1.0) -> Iterator[dict[str, float]]:
    """Yield each night's values of a healthy cluster."""
    rng = random.Random(seed)
    speeds, drifts = _wander(rng, SPEED_PERSISTENCE), _wander(rng, math.exp(-1 / DRIFT_NIGHTS))
    for _ in range(nights):
        machine = next(speeds) + DRIFT_RATIO * next(drifts)
        values = {}
        for name, (level, variation, own) in VARIATIONS.items():
            slowdown = math.exp(noise_scale * (math.sqrt(variation**2 - own**2) * machine + rng.gauss(0, own)))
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
    return replace(build_run(day, *phases, suite="regression"), conditions=CONDITIONS)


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
