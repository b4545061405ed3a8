"""A service limits a simulated search, and stops a simulated soak with churn."""

import math
import random
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.engine.controller import effects as fx
from stressor.engine.journal.reader import Journal
from stressor.lab.simulation.incident import to_journal_records
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.headline_text import render_headline
from stressor.measure.report.results.headline import build_headline
from tests.support.journals import HEADER
from tests.support.silent_soak import LinkCut, make_soak_plan
from tests.support.simulated_services import ChurningSoak, add_churn, add_health_check, create_service_search

FAILURES = pytest.mark.parametrize("bad_value", [0.0, None], ids=["error", "no answer"])


def report_run(sim):
    report = build_report(Journal(HEADER, tuple(to_journal_records(sim)), is_truncated=False))
    return report, " ".join(" ".join(render_headline(build_headline(report))).split())


def list_effects(sim, kind):
    return [item for _, item in sim.history if isinstance(item, kind)]


def find_answer_share(sim):
    (stop,) = [decision.stop for decision in list_effects(sim, fx.RecordDecision) if decision.stop]
    levels = sim.plan.ramps["cpu"].levels
    return levels[stop.confirmed_level].value / levels[-1].value


@FAILURES
@pytest.mark.parametrize(("seed", "limit", "recovery_s"), [(1, 0.45, 0.0), (2, 0.6, 20.0), (3, 0.8, 50.0)])
def test_search_finds_the_load_at_which_the_service_still_answers(seed, limit, recovery_s, bad_value):
    sim = create_service_search(seed, service_limit=limit, recovery_s=recovery_s, bad_value=bad_value)
    assert (sim.run(), sim.stop_sent) == (ExitCode.PASS, False)
    assert 0.7 <= find_answer_share(sim) / limit <= 1.05
    report, text = report_run(sim)
    assert report.phases[0].capacity.search.component == "the service shop"
    assert "the service shop fails under more load" in text
    assert "HEALTH shop failed" in text


@FAILURES
def test_service_that_does_not_recover_in_60_s_stops_the_search(bad_value):
    sim = create_service_search(1, service_limit=0.45, recovery_s=math.inf, bad_value=bad_value)
    assert sim.run() == ExitCode.BREACH
    (ended_s,) = sim.ended_steps.values()
    assert 60.0 <= sim.ended_s - ended_s < 65.0
    assert "the health check shop has failed" in list_effects(sim, fx.StopLoad)[0].detail


@pytest.mark.parametrize("service", [{"failed_share": 0.005}, {"blip_s": 14.0}, {"blip_s": 30.0}, {"blip_s": 60.0}])
def test_i12_failures_that_do_not_follow_the_load_are_no_limit(service):
    sim = create_service_search(1, **service)
    assert (sim.run(), find_answer_share(sim)) == (ExitCode.PASS, 1.0)
    assert "the service shop" not in report_run(sim)[1]


def run_soak(tolerate_silence_s=None, **options):
    plan = make_soak_plan(tolerate_silence_s, probe_rate_per_s=10.0)
    plan = add_health_check(add_churn(replace(plan, steps=plan.steps[:1]), 1.0, hold_s=90.0))
    sim = ChurningSoak(0, random.Random(0), plan, **options)
    sim.run()
    return sim


@FAILURES
@pytest.mark.parametrize(("length_s", "code"), [(1.0, ExitCode.PASS), (5.0, ExitCode.PASS), (7.0, ExitCode.BREACH)])
def test_only_a_failure_of_over_5_s_stops_a_soak(bad_value, length_s, code):
    assert run_soak(outage_s=(30.0, 30.0 + length_s), bad_value=bad_value).exit_code == code


def test_i1_no_load_starts_beside_a_failing_service():
    sim = run_soak(outage_s=(0.0, math.inf))
    assert (sim.exit_code, list_effects(sim, fx.StartLoad)) == (ExitCode.REFUSED, [])


def test_churn_is_granted_at_its_rate_but_not_during_a_gap():
    def count_granted(sim):
        assert sim.exit_code == ExitCode.PASS
        return sum(grant.count for grant in list_effects(sim, fx.GrantRequests))

    assert count_granted(run_soak(15.0)) == 60
    # The gap is noticed 1.7 s into the cut, and still counts for up to 4 s after it.
    assert 47 <= count_granted(run_soak(15.0, cuts=(LinkCut("n1", 30.0, 40.0),))) <= 53
