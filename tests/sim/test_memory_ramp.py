"""Memory ramps under the real controller, with an OOM kill at any moment."""

import math
from dataclasses import replace

import pytest

from stressor.controller import effects as fx
from stressor.errors import ExitCode
from stressor.lab.simulation.memory_ramp import VICTIM
from stressor.report.builder import build_report
from stressor.report.phases import collect_evidence
from tests.sim.test_search import list_cores, list_items, to_journal
from tests.support.seeded_clusters import create_seeded_memory_ramp


def simulate(out_of_memory_s):
    sim = replace(create_seeded_memory_ramp(1), faults={}, out_of_memory_s=out_of_memory_s, unreadable_s=math.inf)
    sim.latency = replace(sim.latency, knee_cores=99.0)
    sim.run()
    return sim


def test_healthy_ramp_reaches_its_ceiling():
    sim = simulate(math.inf)
    assert (list_cores(sim)[:4], sim.ended_steps, sim.exit_code) == ([1, 2, 3, 4], {}, ExitCode.PASS)


def test_report_measures_an_ended_step_only_until_its_end():
    sim = simulate(45.0)
    (end,) = (effect for effect in list_items(sim, fx.EndStep) if effect.reason)
    assert (end.step, end.reason) == (1, VICTIM)
    assert sim.ended_steps[1] - 45.0 < 1.0
    ramp, later = collect_evidence(to_journal(sim))
    assert [step.is_cut_short for step in ramp.steps] == [False, True]
    assert ramp.steps[1].held.to_s == pytest.approx(sim.ended_steps[1])
    assert later.before.from_s > sim.ended_steps[1]
    assert build_report(to_journal(sim)).unknown_kinds == ()


@pytest.mark.slow
def test_i5_no_seed_breaks_an_invariant_while_a_step_ends():
    ended_count = 0
    for seed in range(60):
        sim = create_seeded_memory_ramp(seed)
        sim.run()
        ended_count += bool(sim.ended_steps)
    assert ended_count >= 20
