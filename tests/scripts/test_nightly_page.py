"""The nightly experiment on a random simulated cluster, with the real store, evaluation and report."""

import json
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from scripts.pages import nightly as page
from stressor.cli import nights_store
from stressor.core.changepoint import DetectionRules
from stressor.core.past import StoredPhase, StoredRun
from stressor.core.tonight import evaluate_regressions
from stressor.history.store import open_store
from stressor.model import Verdict
from stressor.report import night as report
from stressor.report.changepoints import RegressionContext
from tests.history.runs import build_measurement, build_run
from tests.lab.nights import (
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

LEG = "density/kubelet_p50_s"
CALM = ("cpu-ramp/back_to_quiet_within_s", "memory/available_bytes", "network/pod_tcp_bps")
"""Metrics unrelated to the kubelet, with 3 % noise."""


def cluster(number: int, cores: float | None) -> StoredRun:
    """Simulate one run. Pods wait longer for a kubelet that has less CPU."""
    chance = Random(number)
    leg_s = 3.0 if cores is None else 3.0 + round(0.1 / cores)
    leg_s += chance.choice((0.0, 0.0, 1.0))
    density = (
        build_measurement("kubelet_p50_s", leg_s, low=max(0.0, leg_s - 3), high=leg_s + 3),
        build_measurement("scheduler_p50_s", 1.0, low=0.0, high=2.0),
    )
    phases = [StoredPhase("density", "density", Verdict.PASS, "", "", density)]
    for name in CALM:
        phase, _, own = name.partition("/")
        value = build_measurement(own, 100 * (1 + chance.gauss(0, 0.03)))
        phases.append(StoredPhase(phase, phase, Verdict.PASS, "", "", (value,)))
    return build_run(number, *phases, suite="smoke")


def played(store: Path, number: int, plan: NextRun, *, vain: bool = False) -> RunSummary:
    """Store and evaluate a run as `stressor nightly` does. `aborted`: a gate stopped it in its first phase."""
    one = cluster(number, plan.cores)
    if vain:
        one = replace(one, phases=tuple(replace(p, invalid_reason="load was stopped") for p in one.phases))
    with open_store(str(store)) as kept_runs:
        kept_runs.save_run(one)
        past = nights_store.read_suite_history(kept_runs, one, DetectionRules())
        now = evaluate_regressions(past.history, ())
    context = RegressionContext(one.cluster, one.suite, past.too_new)
    code = 99 if vain else 0
    found = report.NightlyResult(code, 120.0, one.run, one, "", past.history, now.evaluations, context)
    return summarize_run(json.loads(report.render_nightly_json(found)), plan, store)


@pytest.fixture(scope="module")
def nights(tmp_path_factory: pytest.TempPathFactory) -> tuple[list[RunSummary], Path]:
    """All simulated runs and their store. The fifth was aborted."""
    store = tmp_path_factory.mktemp("nights") / "history.db"
    found: list[RunSummary] = []
    while plan := plan_next_run(found):
        found.append(played(store, len(found), plan, vain=len(found) == 4))
        assert find_reason_to_stop(found) == ""
        if found[-1]["figures"]:
            page.render({"date": "", "revision": "", "machine": "m", "figures": collect_evidence(found, store)})
    return found, store


def test_slow_kubelets_are_confirmed_and_nothing_else(nights: tuple[list[RunSummary], Path]) -> None:
    found = collect_evidence(*nights)
    (change,) = page.slower(found)
    assert (change.metric, change.first) == (LEG, BASELINE_RUNS + 1)
    assert change.confirmed is not None
    assert (page.beside(found), page.wrong(found)) == ([], [])
    assert len(nights[0]) == BASELINE_RUNS + 1 + MIN_SLOW_RUNS


def test_the_first_nine_nights_judge_nothing(nights: tuple[list[RunSummary], Path]) -> None:
    assert [one["exit_code"] for one in nights[0]][:11] == [6, 6, 6, 6, 99, 6, 6, 6, 6, 6, 0]


def test_the_page_says_what_was_found_and_what_was_not(nights: tuple[list[RunSummary], Path]) -> None:
    found = collect_evidence(*nights)
    shown = page.render({"date": "2026-12-22", "revision": "abc", "machine": "m", "figures": found})
    assert "**1 metrics of the kubelet's own work were confirmed" in shown
    assert "Of the 4 others, which nothing had changed, **0 were suspected for a night" in shown
    row = f"| {LEG} | 3 | 8 | 1 | 2 |"
    assert row in shown.splitlines()
    false = {"metric": CALM[0], "first": "r3", "before": 1.0, "after": 2.0}
    late = {**found["nights"][-1], "told": [{**false, "standing": "confirmed"}]}
    early = {**found["nights"][5], "told": [{**false, "first": "r5", "standing": "suspect"}]}
    lied = {**found, "nights": [*found["nights"][:5], early, *found["nights"][6:-1], late]}
    (wrong,) = page.wrong(lied)
    assert (wrong.metric, wrong.first, wrong.suspected) == (CALM[0], 5, 6)
    shown = page.render({"date": "", "revision": "", "machine": "m", "figures": lied})
    assert f"- **confirmed**: {CALM[0]}, 1 -> 2 from run 6 on. Why: not explained yet." in shown


def test_a_share_that_shows_nothing_is_halved_and_one_that_lets_no_pod_start_is_doubled() -> None:
    quiet: RunSummary = {"cores": None, "figures": 9, "told": [], "leg_s": 3.0}
    slow = {**quiet, "cores": THROTTLED_CORES}
    told = {**slow, "told": [{"metric": LEG, "standing": "suspect"}]}
    sure = {**slow, "told": [{"metric": LEG, "standing": "confirmed"}]}
    calm = [quiet] * BASELINE_RUNS
    assert plan_next_run(calm[1:]) == plan_next_run([*calm[1:], {**quiet, "figures": 0}]) == NextRun()
    assert plan_next_run(calm) == NextRun(THROTTLED_CORES)
    assert plan_next_run([*calm, slow]) == NextRun(THROTTLED_CORES)
    assert plan_next_run([*calm, told]) == NextRun(THROTTLED_CORES)
    assert plan_next_run([*calm, {**slow, "leg_s": None}]) == NextRun(THROTTLED_CORES * 2)
    assert plan_next_run([*calm, told, sure]) == NextRun(THROTTLED_CORES)
    assert plan_next_run([*calm, told, sure, sure]) is None
    assert plan_next_run([*calm, *8 * [slow]]) is None


def test_nights_that_lead_nowhere_end_it_soon() -> None:
    good, mute, vain = ({"figures": n, "leg_s": leg} for n, leg in ((9, 3.0), (9, None), (0, None)))
    assert (
        find_reason_to_stop([good, vain])
        == find_reason_to_stop([mute, good, mute])
        == find_reason_to_stop([good, vain, good])
        == ""
    )
    assert "two nights in a row" in find_reason_to_stop([good, vain, vain])
    assert "kubelet_p50_s" in find_reason_to_stop([mute, mute, mute])
