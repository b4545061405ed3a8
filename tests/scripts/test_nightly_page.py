"""The nightly experiment on a random simulated cluster, with the real store, evaluation and report."""

import json
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from scripts.pages import nightly as page
from stressor.cli import nights_store
from stressor.core.changepoint import Rules
from stressor.core.past import PastPhase, PastRun
from stressor.core.tonight import tonight
from stressor.history.store import open_store
from stressor.model import Verdict
from stressor.report import night as report
from stressor.report.changepoints import Context
from tests.history.runs import figure, run
from tests.lab.nights import CORES, LEAST_SLOW, QUIET, Night, Plan, figures, kept, planned, trouble

LEG = "density/kubelet_p50_s"
CALM = ("cpu-ramp/back_to_quiet_within_s", "memory/available_bytes", "network/pod_tcp_bps")
"""Metrics unrelated to the kubelet, with 3 % noise."""


def cluster(number: int, cores: float | None) -> PastRun:
    """Simulate one run. Pods wait longer for a kubelet that has less CPU."""
    chance = Random(number)
    leg_s = 3.0 if cores is None else 3.0 + round(0.1 / cores)
    leg_s += chance.choice((0.0, 0.0, 1.0))
    density = (
        figure("kubelet_p50_s", leg_s, low=max(0.0, leg_s - 3), high=leg_s + 3),
        figure("scheduler_p50_s", 1.0, low=0.0, high=2.0),
    )
    phases = [PastPhase("density", "density", Verdict.PASS, "", "", density)]
    for name in CALM:
        phase, _, own = name.partition("/")
        value = figure(own, 100 * (1 + chance.gauss(0, 0.03)))
        phases.append(PastPhase(phase, phase, Verdict.PASS, "", "", (value,)))
    return run(number, *phases, suite="smoke")


def played(store: Path, number: int, plan: Plan, *, vain: bool = False) -> Night:
    """Store and evaluate a run as `stressor nightly` does. `aborted`: a gate stopped it in its first phase."""
    one = cluster(number, plan.cores)
    if vain:
        one = replace(one, phases=tuple(replace(p, doubt="load was stopped") for p in one.phases))
    with open_store(str(store)) as kept_runs:
        kept_runs.put(one)
        past = nights_store.read(kept_runs, one, Rules())
        now = tonight(past.history, ())
    context = Context(one.cluster, one.suite, past.young)
    code = 99 if vain else 0
    found = report.Night(code, 120.0, one.run, one, "", past.history, now.found, context)
    return kept(json.loads(report.as_json(found)), plan, store)


@pytest.fixture(scope="module")
def nights(tmp_path_factory: pytest.TempPathFactory) -> tuple[list[Night], Path]:
    """All simulated runs and their store. The fifth was aborted."""
    store = tmp_path_factory.mktemp("nights") / "history.db"
    found: list[Night] = []
    while plan := planned(found):
        found.append(played(store, len(found), plan, vain=len(found) == 4))
        assert trouble(found) == ""
        if found[-1]["figures"]:
            page.render({"date": "", "revision": "", "machine": "m", "figures": figures(found, store)})
    return found, store


def test_slow_kubelets_are_confirmed_and_nothing_else(nights: tuple[list[Night], Path]) -> None:
    found = figures(*nights)
    (change,) = page.slower(found)
    assert (change.metric, change.first) == (LEG, QUIET + 1)
    assert change.confirmed is not None
    assert (page.beside(found), page.wrong(found)) == ([], [])
    assert len(nights[0]) == QUIET + 1 + LEAST_SLOW


def test_the_first_nine_nights_judge_nothing(nights: tuple[list[Night], Path]) -> None:
    assert [one["exit_code"] for one in nights[0]][:11] == [6, 6, 6, 6, 99, 6, 6, 6, 6, 6, 0]


def test_the_page_says_what_was_found_and_what_was_not(nights: tuple[list[Night], Path]) -> None:
    found = figures(*nights)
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
    quiet: Night = {"cores": None, "figures": 9, "told": [], "leg_s": 3.0}
    slow = {**quiet, "cores": CORES}
    told = {**slow, "told": [{"metric": LEG, "standing": "suspect"}]}
    sure = {**slow, "told": [{"metric": LEG, "standing": "confirmed"}]}
    calm = [quiet] * QUIET
    assert planned(calm[1:]) == planned([*calm[1:], {**quiet, "figures": 0}]) == Plan()
    assert planned(calm) == Plan(CORES)
    assert planned([*calm, slow]) == Plan(CORES)
    assert planned([*calm, told]) == Plan(CORES)
    assert planned([*calm, {**slow, "leg_s": None}]) == Plan(CORES * 2)
    assert planned([*calm, told, sure]) == Plan(CORES)
    assert planned([*calm, told, sure, sure]) is None
    assert planned([*calm, *8 * [slow]]) is None


def test_nights_that_lead_nowhere_end_it_soon() -> None:
    good, mute, vain = ({"figures": n, "leg_s": leg} for n, leg in ((9, 3.0), (9, None), (0, None)))
    assert trouble([good, vain]) == trouble([mute, good, mute]) == trouble([good, vain, good]) == ""
    assert "two nights in a row" in trouble([good, vain, vain])
    assert "kubelet_p50_s" in trouble([mute, mute, mute])
