"""Stalls of the API that the load did not cause: the network phase repeats a step, and memory is not blamed."""

import math
import random

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.api_models import ApiModel, Curve
from stressor.lab.simulation.capacity_cluster import CapacityCluster, Interruption
from stressor.lab.simulation.capacity_runs import GIB, make_capacity_plan, make_memory_search
from stressor.measure.report.builder import build_report
from stressor.measure.report.results.search.headline import build_resource_line, describe_limit
from tests.support import suite_run
from tests.support.seeded_clusters import to_journal
from tests.support.suite_clusters import LARGE


def run_stalling(monkeypatch, folder, stalls, phases="network"):
    """`stalls` has, by the number of the load, the seconds of its hold in which every request times out."""

    class StallingRun(suite_run.SuiteRun):
        def _draw_latency_s(self, verb, slot):
            starts = self.list_effects(fx.StartLoad)
            is_stalled = starts and math.floor(self.clock.now_s() - starts[-1][0]) in stalls.get(len(starts), ())
            return 1.5 if is_stalled else super()._draw_latency_s(verb, slot)

    monkeypatch.setattr(suite_run, "SuiteRun", StallingRun)
    return suite_run.simulate_command(LARGE, f"stressor run capacity --phases {phases}", folder)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stalls", "steps", "verdict"),
    [
        ({}, 4, Verdict.PASS),
        ({1: (6, 7)}, 5, Verdict.PASS),
        ({4: (6, 7)}, 5, Verdict.PASS),
        ({2: (6, 7), 3: (6, 7)}, 5, Verdict.FAIL),
        ({1: (6, 7), 4: (6, 7)}, 5, Verdict.FAIL),
        ({2: (6, 12)}, 4, Verdict.FAIL),
    ],
)
def test_only_one_stall_repeats_a_network_step(monkeypatch, tmp_path, stalls, steps, verdict):
    report = run_stalling(monkeypatch, tmp_path, stalls)
    (phase,) = report.phases
    assert (len(report.steps), phase.verdict, report.verdict) == (steps, verdict, verdict)
    assert ("network-step-repeated" in [finding.code for finding in phase.findings]) == (steps == 5)
    if verdict is Verdict.PASS:
        assert "of host throughput" in phase.measured


@pytest.mark.slow
def test_stall_that_begins_with_slow_requests_repeats_a_network_step(monkeypatch, tmp_path):
    """That is how etcd's compaction looks on a slow disk."""

    class SlowDiskRun(suite_run.SuiteRun):
        def _draw_latency_s(self, verb, slot):
            starts = self.list_effects(fx.StartLoad)
            second = math.floor(self.clock.now_s() - starts[0][0]) if starts else None
            return {6: 0.7, 7: 1.5, 8: 1.5}.get(second) or super()._draw_latency_s(verb, slot)

    monkeypatch.setattr(suite_run, "SuiteRun", SlowDiskRun)
    report = suite_run.simulate_command(LARGE, "stressor run capacity --phases network", tmp_path)
    assert (len(report.steps), report.verdict) == (5, Verdict.PASS)


@pytest.mark.slow
def test_later_stall_is_not_charged_to_the_shared_fill(monkeypatch, tmp_path):
    report = run_stalling(monkeypatch, tmp_path, {2: (6, 7)}, "pods-held,pod-starts,network")
    assert [bool(phase.requests.periods) for phase in report.phases] == [False, False, True]


@pytest.mark.slow
def test_stall_in_the_last_seconds_of_a_late_client_repeats_the_step(monkeypatch, tmp_path):
    class LateClientRun(suite_run.SuiteRun):
        def _start_load(self, step, now_s):
            super()._start_load(step, now_s + 4)

        def _execute_one(self, effect, now_s):
            if isinstance(effect, fx.WatchLoad) and self.load and now_s < self.load.from_s:
                self.events.put(ev.LoadSeen(now_s, self.load.step.nodes[0], 1, ()))
            super()._execute_one(effect, now_s)

        def _draw_latency_s(self, verb, slot):
            is_first = self.load and len(self.list_effects(fx.StartLoad)) == 1
            is_stalled = is_first and -2 <= self.clock.now_s() - self.load.to_s < 0
            return 1.5 if is_stalled else super()._draw_latency_s(verb, slot)

    monkeypatch.setattr(suite_run, "SuiteRun", LateClientRun)
    report = suite_run.simulate_command(LARGE, "stressor run capacity --phases network", tmp_path)
    assert (len(report.steps), report.verdict) == (5, Verdict.PASS)


def search_memory(api, is_stall_due):
    class StallingCluster(CapacityCluster):
        def _simulate_last_second(self):
            if self.at_s > self.single_stall.from_s + 10 and is_stall_due(self):
                self.single_stall = Interruption(self.at_s, 2.5)
            super()._simulate_last_second()

    sim = StallingCluster(1, random.Random(1), make_capacity_plan(make_memory_search(4)), api=api)
    sim.run()
    return build_report(to_journal(sim)).phases[0]


@pytest.mark.slow
def test_two_stalls_cost_time_and_are_listed():
    result = search_memory(ApiModel(Curve.FLAT), lambda sim: int(sim.at_s) in (130, 230))
    assert result.capacity.carried == 3 * GIB
    stalls = [stall for trial in result.capacity.search.trials for stall in trial.stalls]
    assert [stall.from_s for stall in stalls] == [pytest.approx(130, abs=1), pytest.approx(230, abs=1)]


@pytest.mark.slow
def test_i12_memory_is_not_named_as_the_cause_of_stalls_that_come_at_any_time():
    result = search_memory(ApiModel(Curve.FLAT), lambda sim: int(sim.at_s) in (60, 120, 180, 240, 300, 900))
    assert result.capacity.carried < 3 * GIB
    assert (result.capacity.exceeded, describe_limit(result)) == (None, "")
    assert "need not come from this load" in build_resource_line(result).detail


@pytest.mark.slow
@pytest.mark.parametrize(
    ("api", "is_stall_due"),
    [
        (ApiModel(Curve.FLAT), lambda sim: sim._find_load(sim.at_s) > 0.8),
        (ApiModel(Curve.SHARP, knee=0.7), lambda sim: False),
    ],
    ids=["stalls", "queue"],
)
def test_memory_is_named_if_the_misses_follow_the_level(api, is_stall_due):
    result = search_memory(api, is_stall_due)
    assert result.capacity.carried < result.capacity.exceeded
    assert describe_limit(result).startswith("Memory at ")
