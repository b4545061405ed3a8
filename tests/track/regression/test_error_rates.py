"""False alarms and missed regressions of the suite `regression`, on simulated nights."""

import os
from collections import Counter

import pytest

from scripts.pages.regression import SIMULATED_CASES
from stressor.base.errors import ExitCode
from stressor.base.stats.changepoint import ChangeStatus
from tests.support.simulated_nights import (
    ALLOCATION,
    API_LATENCY,
    START_RATE,
    START_TIME,
    VARIATIONS,
    replay_nights,
    scale_values,
    simulate_values,
)

LEARNING_NIGHTS, QUIET_NIGHTS = 10, 14
NOISE_SCALES = {"quiet": 0.02 / 0.15, "lab": 1.0, "noisier": 1.5}
"""At the lab's noise, the start time varies by 15 %."""
FAULTS = {
    "starts_20": {START_TIME: 1.2, START_RATE: 1 / 1.2},
    "starts_50": {START_TIME: 1.5, START_RATE: 1 / 1.5},
    "allocation_40": {ALLOCATION: 1.4},
}
CREEP, NIGHTS_TO_DOUBLE = 1.03, 23
SLOW_NIGHT = {name: 0.5 if name == START_RATE else 2.0 for name in VARIATIONS if name.endswith("_s")}


def is_confirmed(before, faulty):
    """Return whether one of the faulty nights exits 8 for a regression that began with them."""
    for result in replay_nights(before + faulty)[len(before) :]:
        confirmed = result.history.list_regressions(ChangeStatus.CONFIRMED)
        if result.exit_code == ExitCode.REGRESSION and any(item.first_after >= len(before) for item in confirmed):
            return True
    return False


def count_slow_faults(seed, noise_scale, first):
    """Yield each fault that takes more than two nights to show, if it is confirmed in time."""
    healthy = list(simulate_values(seed, first + NIGHTS_TO_DOUBLE, noise_scale))
    before, later = healthy[:first], healthy[first:]
    creep = [{START_TIME: CREEP**day, START_RATE: CREEP**-day} for day in range(1, NIGHTS_TO_DOUBLE + 1)]
    if is_confirmed(before, list(map(scale_values, later, creep, strict=True))):
        yield "creep"
    doubled = [scale_values(values, {API_LATENCY: 2.0}) for values in later[:5]]
    if is_confirmed(before, doubled):
        yield "latency_100"
    before[seed % LEARNING_NIGHTS] = scale_values(before[seed % LEARNING_NIGHTS], SLOW_NIGHT)
    if is_confirmed(before, doubled):
        yield "latency_100_after_slow_night"


def count_outcomes(seeds, nights, noise_scale):
    """Count clusters. Each has healthy nights, and for each fault a copy that has it for two nights."""
    counts = Counter(clusters=len(seeds), failed=0, later_nights=0, passed_nights=0, **dict.fromkeys(FAULTS, 0))
    for seed in seeds:
        healthy = list(simulate_values(seed, nights, noise_scale))
        exit_codes = [result.exit_code for result in replay_nights(healthy)]
        counts["failed"] += ExitCode.REGRESSION in exit_codes
        counts["later_nights"] += nights - LEARNING_NIGHTS
        counts["passed_nights"] += exit_codes[LEARNING_NIGHTS:].count(ExitCode.PASS)
        # The fault begins on another night in each cluster, the earliest being night 15.
        first = QUIET_NIGHTS + seed * 7 % (nights - QUIET_NIGHTS - 1)
        for fault, factors in FAULTS.items():
            faulty = [scale_values(values, factors) for values in healthy[first : first + 2]]
            counts[fault] += is_confirmed(healthy[:first], faulty)
        counts.update(count_slow_faults(seed, noise_scale, first))
    return counts


def test_quiet_nights_pass_and_every_fault_is_confirmed():
    counts = count_outcomes(range(2), 16, NOISE_SCALES["quiet"])
    slow_faults = ("creep", "latency_100", "latency_100_after_slow_night")
    assert counts == Counter(clusters=2, later_nights=12, passed_nights=12, **dict.fromkeys((*FAULTS, *slow_faults), 2))


@pytest.mark.slow
def test_drift_over_90_nights_is_no_regression():
    counts = count_outcomes(range(3), 90, NOISE_SCALES["lab"])
    assert (counts["failed"], counts["allocation_40"]) == (0, 3)


@pytest.mark.evidence
@pytest.mark.timeout(1800)
def test_evidence_nightly_error_rates(record):
    count = int(os.environ.get("STRESSOR_SIM_CLUSTERS", "100"))
    data = {noise: count_outcomes(range(count), 90, scale) for noise, scale in NOISE_SCALES.items()}
    record(data)
    cases = [case for case in SIMULATED_CASES if case.experiment == "nightly-error-rates"]
    assert [case.title for case in cases if not case.evaluate(data)[1]] == []
