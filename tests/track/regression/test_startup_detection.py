"""Simulated nights with all the series of a full suite: a delay of 1 s in pod startup is found, and noise is not.

The noise is a model. tests/e2e/test_startup_regression.py runs the same nights on the lab.
"""

import math
import random
from dataclasses import replace

import pytest

from stressor.base.common.results import Measurement
from stressor.base.model.outcomes import Verdict
from stressor.engine.journal.values import decode_value
from stressor.measure.workloads.base.startup_timeline import PodTiming
from stressor.track.history.ingest import build_stored_phase
from stressor.track.history.model import StoredMeasurement, StoredPhase
from tests.measure.workloads.density.test_levels import evaluate
from tests.support.pod_events import build_watched_step
from tests.support.stored_runs import build_run
from tests.track.history.test_measurements import REPORT
from tests.track.regression.nights import judge_nights

METRIC = "density/startup_mean_s"


def simulate_node(rng, delay_s, pods):
    """Containers start 0.15 s apart, and the kubelet notices them at its next relist, once a second."""
    created_s, relist_s = rng.random(), rng.random()
    ready_s = (created_s + delay_s + rng.gauss(1.0, 0.1) + 0.15 * number for number in range(pods))
    running_s = (relist_s + math.ceil(at_s - relist_s) + rng.uniform(0.03, 0.1) for at_s in ready_s)
    return [PodTiming(created_s, created_s + rng.uniform(0.02, 0.08), None, at_s) for at_s in running_s]


def simulate_density(rng, delay_s, nodes, bursts, pods):
    steps = []
    for index in range(bursts):
        parts = [build_watched_step(index, simulate_node(rng, delay_s, pods), nodes=(f"n{n}",)) for n in range(nodes)]
        merged = {key: sum((getattr(part, key) for part in parts), ()) for key in ("nodes", "facts", "results")}
        steps.append(replace(parts[0], **merged, seen=dict.fromkeys(merged["nodes"], 1)))
    started = [{"phase": "density", "index": step.index} for step in steps]
    plan = decode_value("note.Plan", {"steps": started})
    return build_stored_phase(evaluate(*steps), plan, REPORT, str, plan.steps)


def simulate_other_series(rng):
    """30 probe medians with their intervals, 30 noisy tail latencies and 40 steady values. A busy night moves all."""
    night = rng.gauss(0, 0.03)

    def build(name, level, sigma, error=None):
        value = level * math.exp(night + rng.gauss(0, sigma))
        interval = (None, None) if error is None else (value * (1 - error), value * (1 + error))
        return StoredMeasurement(Measurement(name, value, "model", None, None, *interval), "model")

    measurements = (
        *(build(f"probe_{number}_p50_s", 0.014, 0.08, 0.15) for number in range(30)),
        *(build(f"tail_{number}_p99_s", 0.05, 0.2) for number in range(30)),
        *(build(f"steady_{number}_bps", 1e9, 0.03) for number in range(40)),
    )
    return StoredPhase("other", "api", Verdict.PASS, "", "", measurements)


@pytest.mark.slow
def test_one_second_is_suspected_on_the_first_night_and_confirmed_on_the_second():
    rng, nights = random.Random(1), []
    for delay_s in [0.0] * 10 + [1.0] * 2:
        nights.append(build_run(0, simulate_density(rng, delay_s, 5, 2, 2), simulate_other_series(rng)))
    *_, quiet, first, second = judge_nights(nights)
    assert not quiet.regressions
    for verdict, status in ((first, "suspect"), (second, "confirmed")):
        assert [(list(item.metrics), item.status) for item in verdict.regressions] == [([METRIC], status)]
