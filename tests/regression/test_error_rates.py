"""False alarms and missed regressions of the suite `regression`, on simulated nights."""

import os
from collections import Counter

import pytest

from stressor.errors import ExitCode
from stressor.history.store import open_store
from stressor.nightly.notifications import build_notifications
from tests.support.simulated_nights import START_TIME, VARIATIONS, replay_nights, simulate_values

QUIET_NIGHTS = 14


def count_outcomes(folder, seeds, nights, noise_scale=1.0):
    """Count clusters. Each has healthy nights, and a copy whose pods take 3 s instead of 2 s for two nights."""
    counts = Counter(clusters=len(seeds), failed=0, inconclusive=0, notified_in_14_nights=0, confirmed=0)
    for seed in seeds:
        healthy = list(simulate_values(seed, nights, noise_scale))
        # The slowdown begins on another night in each cluster, the earliest being night 15.
        first_slow = QUIET_NIGHTS + seed * 3 % (nights - QUIET_NIGHTS - 1)
        slow = [{**values, START_TIME: 1.5 * values[START_TIME]} for values in healthy[first_slow : first_slow + 2]]
        with open_store(str(folder / f"history-{noise_scale}.db")) as store:
            results = list(replay_nights(store, f"healthy-{seed}", healthy))
            (second_night,) = replay_nights(store, f"slow-{seed}", healthy[:first_slow] + slow, first_slow + 2)
        early = [result for result in results if len(result.history.runs) <= QUIET_NIGHTS]
        exit_codes = {result.exit_code for result in results}
        counts["failed"] += ExitCode.REGRESSION in exit_codes
        counts["inconclusive"] += ExitCode.INCONCLUSIVE in exit_codes
        counts["notified_in_14_nights"] += any(build_notifications(result, "", "") for result in early)
        counts["confirmed"] += second_night.evaluations[START_TIME].get_verdict() == "fail"
    return counts


def test_healthy_nights_are_quiet_and_slower_starts_are_confirmed(tmp_path):
    counts = count_outcomes(tmp_path, range(1), nights=16)
    assert counts == Counter(clusters=1, confirmed=1)


@pytest.mark.slow
def test_drift_over_90_nights_is_no_regression(tmp_path):
    assert count_outcomes(tmp_path, range(3), nights=90) == Counter(clusters=3, confirmed=3)


@pytest.mark.evidence
@pytest.mark.timeout(1800)
def test_evidence_nightly_error_rates(tmp_path, record):
    seeds = range(int(os.environ.get("STRESSOR_SIM_CLUSTERS", "100")))
    usual, noisier = (count_outcomes(tmp_path, seeds, 90, scale) for scale in (1.0, 1.5))
    variations = {name: entry.variation for name, entry in VARIATIONS.items()}
    record({"variations": variations, "usual": usual, "1.5 times the variation": noisier})
    assert usual["failed"] <= 0.05 * len(seeds)
    assert usual["notified_in_14_nights"] <= 0.05 * len(seeds)
    assert usual["confirmed"] >= 0.95 * len(seeds)
