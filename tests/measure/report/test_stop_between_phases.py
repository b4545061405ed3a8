"""A stop after a search has finished ends the run, but is not that search's result."""

import random
from dataclasses import replace
from functools import cache

import pytest

from stressor.base.common.search_results import TrialPurpose
from stressor.base.model.outcomes import Verdict
from stressor.lab.simulation.api_models import ApiModel, Curve
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import make_cpu_search
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.screen import render_screen_report
from tests.support.capacity_plans import make_short_plan
from tests.support.seeded_clusters import to_journal


class BreakingCluster(CapacityCluster):
    """Its API server is unready from `broken_s` on."""

    broken_s = float("inf")

    def read_signal(self, signal, source):
        is_broken = self.at_s >= self.broken_s and signal == "apiserver_ready"
        return 0.0 if is_broken else super().read_signal(signal, source)


@cache
def simulate(broken_s, write_phases=("first",)):
    """A second search that judges only reads cannot stand for the check after the first."""
    phases = (make_cpu_search(4, 24.0, name, start="100%") for name in ("first", "second"))
    plan = replace(make_short_plan(*phases, baseline_s=10.0), probe_write_phases=write_phases)
    sim = BreakingCluster(1, random.Random(1), plan, api=ApiModel(Curve.FLAT, error_share=0.0))
    sim.broken_s = broken_s
    sim.run()
    return sim


def get_idle_check_after():
    first = build_report(to_journal(simulate(float("inf")))).phases[0]
    return first.capacity.search.trials[-1]


@pytest.mark.slow
def test_breach_after_the_last_idle_check_leaves_the_answer():
    report = build_report(to_journal(simulate(get_idle_check_after().to_s + 2.0)))
    first, second = report.phases
    assert report.exit_code == 99
    assert (first.verdict, first.was_stopped, second.verdict) == (Verdict.PASS, False, Verdict.UNKNOWN)
    text = " ".join(render_screen_report(report).split())
    assert "4 cores on" in text
    assert "STOPPED at" not in text
    assert "ramp.to" not in text


def test_i12_breach_before_the_idle_check_has_passed_fails_the_search():
    first, _ = build_report(to_journal(simulate(get_idle_check_after().from_s))).phases
    assert (first.verdict, first.was_stopped) == (Verdict.FAIL, True)


def test_i12_search_without_its_own_check_has_an_answer_only_after_a_later_watch():
    both = ("first", "second")
    first, second = build_report(to_journal(simulate(float("inf"), both))).phases
    assert (first.verdict, first.capacity.search.trials[-1].purpose) == (Verdict.PASS, TrialPurpose.CONFIRM)
    check = second.capacity.search.trials[-1]
    for broken_s, verdict in ((check.from_s + 1.0, Verdict.UNKNOWN), (float("inf"), Verdict.PASS)):
        assert build_report(to_journal(simulate(broken_s, both))).phases[0].verdict is verdict
