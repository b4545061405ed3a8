"""Simulated nights of the suite `regression`, with every deciding metric, evaluated as `stressor nightly` does.

The noise is a model: VARIATIONS and the constants below it are all of it.
"""

import math
import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from stressor.base.common.results import Measurement
from stressor.base.model.outcomes import Verdict
from stressor.track.history.model import RunConditions, StoredMeasurement, StoredPhase, StoredRun
from stressor.track.history.store import HistoryStore
from stressor.track.nightly.result import NightlyResult
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.series import list_phase_runs
from stressor.track.regression.stored import judge_history, open_judge
from stressor.track.regression.tracking import replay_history
from stressor.track.regression.verdict import conclude_night
from tests.support.stored_runs import build_run


class Variation(NamedTuple):
    """A metric's usual value, and its coefficient of variation from night to night.

    `own` is what would remain of that on a machine with a constant speed.
    """

    level: float
    variation: float
    own: float


START_TIME, START_RATE = "pod-fill/startup_mean_s", "pod-fill/pod_starts_per_s"
ALLOCATION = "pod-work/kubelet_allocated_per_start_bytes"
API_LATENCY = "api/at 30 requests/s: probe_write_p50_s"
VARIATIONS = {
    START_RATE: Variation(1.5, 0.14, 0.04),
    START_TIME: Variation(2.0, 0.15, 0.04),
    "pod-fill/kubelet_cpu_per_start_s": Variation(0.075, 0.15, 0.03),
    "pod-fill/runtime_cpu_per_start_s": Variation(0.05, 0.13, 0.03),
    "pod-fill/kubelet_memory_bytes": Variation(60e6, 0.12, 0.12),
    "pod-fill/runtime_memory_bytes": Variation(65e6, 0.05, 0.05),
    API_LATENCY: Variation(0.015, 0.24, 0.12),
    "api/apiserver_cpu_per_request_s": Variation(0.009, 0.13, 0.03),
    "api/etcd_cpu_per_request_s": Variation(0.008, 0.13, 0.03),
    "api/apiserver_allocated_per_request_bytes": Variation(150e3, 0.03, 0.03),
    "api/etcd_allocated_per_request_bytes": Variation(120e3, 0.03, 0.03),
    ALLOCATION: Variation(4e6, 0.03, 0.03),
    "pod-work/kubelet_api_requests_per_start_count": Variation(7.3, 0.01, 0.01),
}
"""The times are rounded up from 14 healthy nights on the lab's noisier machine, and the counts from quiet and busy
runs of one kubelet release."""
SPEED_PERSISTENCE = 0.7
"""The correlation of the machine's speed with that of the night before: slow nights come in a row, as on the lab."""
DRIFT_RATIO, DRIFT_NIGHTS = 0.5, 20
"""On top of that, the speed drifts by this part of its variation, and forgets its past in so many nights."""
KINDS = {"pod-fill": "pod_rate", "api": "api", "pod-work": "pod_rate"}
CONDITIONS = RunConditions(0.0, "", {}, dict.fromkeys(KINDS, "load"))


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
    return build_result(judge_history(store, run, DEFAULT_RULES, acks))


def build_result(history) -> NightlyResult:
    run = history.runs[-1]
    return NightlyResult(0, 1.0, run.run, run, history=history, updates=history.updates, pass_while_learning=True)


def replay_nights(nights: Sequence[Mapping[str, float | None]]) -> list[NightlyResult]:
    """Return each night's result, from the steps of `judge_history` without a database, in one pass."""
    runs, results, previous = [build_night(day, values) for day, values in enumerate(nights)], [], None
    with open_judge(None, runs[0], DEFAULT_RULES) as judge:
        for night in replay_history(judge, list_phase_runs(runs)):
            results.append(build_result(conclude_night(runs[: night.position + 1], previous, night, ())))
            previous = night
    return results


def scale_values(values: Mapping[str, float], factors: Mapping[str, float]) -> dict[str, float]:
    return {name: value * factors.get(name, 1.0) for name, value in values.items()}
