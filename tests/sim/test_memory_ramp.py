"""Memory searches under the real controller, with an OOM kill at any moment."""

import math
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.engine.controller import effects as fx
from stressor.lab.simulation.memory_ramp import VICTIM
from stressor.measure.report.builder import build_report
from stressor.measure.report.results.phases import collect_evidence
from tests.support.seeded_clusters import create_seeded_memory_search, to_journal


def simulate(out_of_memory_s):
    sim = replace(create_seeded_memory_search(1), faults={}, out_of_memory_s=out_of_memory_s, unreadable_s=math.inf)
    sim.run()
    return sim


def test_healthy_search_ends_no_step_early():
    sim = simulate(math.inf)
    assert (sim.ended_steps, sim.exit_code) == ({}, ExitCode.PASS)


def test_report_measures_an_ended_step_only_until_its_end():
    sim = simulate(38.0)
    (end,) = (item for _, item in sim.history if isinstance(item, fx.EndStep) and item.reason)
    assert (end.step, end.reason) == (0, VICTIM)
    assert sim.ended_steps[0] - 38.0 < 1.0
    search, later = collect_evidence(to_journal(sim))
    assert [step.is_cut_short for step in search.steps] == [True]
    assert search.steps[0].held.to_s == pytest.approx(sim.ended_steps[0])
    assert later.before.from_s > sim.ended_steps[0]
    assert build_report(to_journal(sim)).unknown_kinds == ()


@pytest.mark.slow
def test_i5_no_seed_breaks_an_invariant_while_a_step_ends():
    ended_count = 0
    for seed in range(60):
        sim = create_seeded_memory_search(seed)
        sim.run()
        ended_count += bool(sim.ended_steps)
    assert ended_count >= 20
