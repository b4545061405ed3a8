"""False alarms and missed regressions of the suite `regression`, on simulated nights."""

import os
from collections import Counter

import pytest

from scripts.pages.regression import evaluate_error_rates
from scripts.pages.results import load_result
from stressor.errors import ExitCode
from stressor.history.store import open_store
from stressor.nightly.notifications import build_notifications
from tests.history.test_verdict import count_alarms_of_healthy_pairs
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


def test_the_simulated_nights_vary_at_least_as_much_as_those_on_the_lab():
    measured = load_result("regression")["figures"]["variation"]
    varying = {name: entry["coefficient_of_variation"] for name, entry in measured.items()}
    varying = {name: coefficient for name, coefficient in varying.items() if coefficient}
    assert varying.keys() == VARIATIONS.keys()
    assert [name for name, coefficient in varying.items() if coefficient > VARIATIONS[name].variation] == []


def count_errors(folder, count, noise_scale):
    """Simulate `count` clusters, and as many healthy pairs with and without a history."""
    counts = count_outcomes(folder, range(count), 90, noise_scale)
    counts["worse_without_history"] = count_alarms_of_healthy_pairs(count, 0, noise_scale)
    counts["worse_with_history"] = count_alarms_of_healthy_pairs(count, QUIET_NIGHTS, noise_scale)
    return counts


@pytest.mark.evidence
@pytest.mark.timeout(1800)
def test_evidence_nightly_error_rates(tmp_path, record):
    count = int(os.environ.get("STRESSOR_SIM_CLUSTERS", "100"))
    data = {
        "variations": {name: entry.variation for name, entry in VARIATIONS.items()},
        "usual": count_errors(tmp_path, count, 1.0),
        "noisier": count_errors(tmp_path, count, 1.5),
    }
    record(data)
    text, is_met = evaluate_error_rates(data)
    assert is_met, text
    assert data["usual"]["notified_in_14_nights"] <= 0.05 * count
