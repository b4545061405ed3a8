"""The nightly experiment on a random simulated cluster, with the real store, evaluation and report."""

import json
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from scripts.pages import nightly as page
from stressor.history.model import StoredPhase, StoredRun
from stressor.history.store import open_store
from stressor.model import Verdict
from stressor.nightly import result as nightly_result
from stressor.regression import sources
from stressor.regression.detect import evaluate_regressions
from stressor.regression.render import RegressionContext
from stressor.stats.changepoint import DetectionRules
from tests.e2e.nightly_runs import (
    BASELINE_RUNS,
    MIN_SLOW_RUNS,
    THROTTLED_CORES,
    NextRun,
    RunSummary,
    collect_evidence,
    find_reason_to_stop,
    plan_next_run,
    summarize_run,
)
from tests.support.stored_runs import build_measurement, build_run

KUBELET_METRIC = "density/kubelet_p50_s"
STABLE_METRICS = ("cpu-ramp/back_to_quiet_within_s", "memory/available_bytes", "network/pod_tcp_bps")
"""Metrics unrelated to the kubelet, with 3 % noise."""


def simulate_run(number: int, cores: float | None) -> StoredRun:
    """Simulate one run. Pods wait longer for a kubelet that has less CPU."""
    rng = Random(number)
    leg_s = 3.0 if cores is None else 3.0 + round(0.1 / cores)
    leg_s += rng.choice((0.0, 0.0, 1.0))
    density = (
        build_measurement("kubelet_p50_s", leg_s, low=max(0.0, leg_s - 3), high=leg_s + 3),
        build_measurement("scheduler_p50_s", 1.0, low=0.0, high=2.0),
    )
    phases = [StoredPhase("density", "density", Verdict.PASS, "", "", density)]
    for name in STABLE_METRICS:
        phase, _, metric = name.partition("/")
        value = build_measurement(metric, 100 * (1 + rng.gauss(0, 0.03)))
        phases.append(StoredPhase(phase, phase, Verdict.PASS, "", "", (value,)))
    return build_run(number, *phases, suite="smoke")


def simulate_nightly(store: Path, number: int, plan: NextRun, *, aborted: bool = False) -> RunSummary:
    """Store and evaluate a run as `stressor nightly` does. `aborted`: a gate stopped it in its first phase."""
    stored_run = simulate_run(number, plan.cores)
    if aborted:
        stored_run = replace(
            stored_run, phases=tuple(replace(p, invalid_reason="load was stopped") for p in stored_run.phases)
        )
    with open_store(str(store)) as history_store:
        history_store.save_run(stored_run)
        loaded = sources.read_suite_history(history_store, stored_run, DetectionRules())
        now = evaluate_regressions(loaded.history, ())
    context = RegressionContext(stored_run.cluster, stored_run.suite, loaded.too_new)
    code = 99 if aborted else 0
    result = nightly_result.NightlyResult(
        code, 120.0, stored_run.run, stored_run, "", loaded.history, now.evaluations, context
    )
    return summarize_run(json.loads(nightly_result.render_nightly_json(result)), plan, store)


@pytest.fixture(scope="module")
def nights(tmp_path_factory: pytest.TempPathFactory) -> tuple[list[RunSummary], Path]:
    """All simulated runs and their store. The fifth was aborted."""
    store = tmp_path_factory.mktemp("nights") / "history.db"
    results: list[RunSummary] = []
    while plan := plan_next_run(results):
        results.append(simulate_nightly(store, len(results), plan, aborted=len(results) == 4))
        assert find_reason_to_stop(results) == ""
        if results[-1]["figures"]:
            page.evaluate_nightly(collect_evidence(results, store))
    return results, store


def test_slow_kubelets_are_confirmed_and_nothing_else(nights: tuple[list[RunSummary], Path]) -> None:
    results = collect_evidence(*nights)
    (change,) = page.list_kubelet_regressions(results)
    assert (change.metric, change.first) == (KUBELET_METRIC, BASELINE_RUNS + 1)
    assert change.confirmed is not None
    assert (page.list_coincident_regressions(results), page.list_false_alarms(results)) == ([], [])
    assert len(nights[0]) == BASELINE_RUNS + 1 + MIN_SLOW_RUNS


def test_first_nine_valid_runs_are_inconclusive(nights: tuple[list[RunSummary], Path]) -> None:
    assert [entry["exit_code"] for entry in nights[0]][:11] == [6, 6, 6, 6, 99, 6, 6, 6, 6, 6, 0]


def test_page_reports_detections_and_false_alarms(nights: tuple[list[RunSummary], Path]) -> None:
    results = collect_evidence(*nights)
    text = f"`{KUBELET_METRIC}` 3 to 8, confirmed on night 2; 0 false alarms in 4 other metrics"
    assert page.evaluate_nightly(results) == (text, True)
    false = {"metric": STABLE_METRICS[0], "first": "r3", "before": 1.0, "after": 2.0}
    late = {**results["nights"][-1], "told": [{**false, "standing": "confirmed"}]}
    early = {**results["nights"][5], "told": [{**false, "first": "r5", "standing": "suspect"}]}
    with_false_alarm = {**results, "nights": [*results["nights"][:5], early, *results["nights"][6:-1], late]}
    (false_alarm,) = page.list_false_alarms(with_false_alarm)
    assert (false_alarm.metric, false_alarm.first, false_alarm.suspected) == (STABLE_METRICS[0], 5, 6)
    text, _ = page.evaluate_nightly(with_false_alarm)
    assert f"confirmed: {STABLE_METRICS[0]}, 1 -> 2 from run 6. Cause: unknown" in text


def test_cpu_share_is_adjusted_until_a_regression_is_confirmed() -> None:
    quiet: RunSummary = {"cores": None, "figures": 9, "told": [], "leg_s": 3.0}
    slow = {**quiet, "cores": THROTTLED_CORES}
    suspected = {**slow, "told": [{"metric": KUBELET_METRIC, "standing": "suspect"}]}
    confirmed = {**slow, "told": [{"metric": KUBELET_METRIC, "standing": "confirmed"}]}
    baseline = [quiet] * BASELINE_RUNS
    assert plan_next_run(baseline[1:]) == plan_next_run([*baseline[1:], {**quiet, "figures": 0}]) == NextRun()
    assert plan_next_run(baseline) == NextRun(THROTTLED_CORES)
    assert plan_next_run([*baseline, slow]) == NextRun(THROTTLED_CORES)
    assert plan_next_run([*baseline, suspected]) == NextRun(THROTTLED_CORES)
    assert plan_next_run([*baseline, {**slow, "leg_s": None}]) == NextRun(THROTTLED_CORES * 2)
    assert plan_next_run([*baseline, suspected, confirmed]) == NextRun(THROTTLED_CORES)
    assert plan_next_run([*baseline, suspected, confirmed, confirmed]) is None
    assert plan_next_run([*baseline, *8 * [slow]]) is None


def test_repeated_useless_runs_end_the_experiment() -> None:
    good, no_latency, aborted = ({"figures": n, "leg_s": leg} for n, leg in ((9, 3.0), (9, None), (0, None)))
    assert (
        find_reason_to_stop([good, aborted])
        == find_reason_to_stop([no_latency, good, no_latency])
        == find_reason_to_stop([good, aborted, good])
        == ""
    )
    assert "two consecutive runs" in find_reason_to_stop([good, aborted, aborted])
    assert "kubelet_p50_s" in find_reason_to_stop([no_latency, no_latency, no_latency])
