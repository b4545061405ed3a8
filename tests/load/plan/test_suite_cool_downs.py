"""On a healthy cluster, no built-in suite complains about its own baseline, hold or cool-down."""

from dataclasses import replace
from random import Random

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.probe_grants import add_probe_baselines
from stressor.lab.simulation.latency import LatencyModel
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.load.plan.suites import list_builtin_suites, resolve_phase_file
from stressor.load.plan.verdict_warnings import list_verdict_warnings
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, TimeWindow
from stressor.measure.workloads.base.api_latency import add_api_recovery
from tests.package.test_shipped_files import LAB


def plan_suite(name):
    suite = load_suite(resolve_phase_file(name), inventory=LAB)
    suite = replace(suite, phases=tuple(replace(phase, needs=(), depends_on=()) for phase in suite.phases))
    return suite.phases, make_plan(suite, LAB, run="r", image="i", election_timeout_s=1.0)


def list_recovery_notes(plan, phase, slowdown_after=1.0):
    """Probe one server at the planned rate, with the usual scatter, around the phase's last step."""
    steps = [step for step in add_probe_baselines(plan).steps if step.phase == phase]
    baseline_s = plan.steps[steps[0].index - 1].cool_down_s if steps[0].index else plan.baseline_s
    before = TimeWindow(0.0, baseline_s)
    held = TimeWindow(before.to_s, before.to_s + 10.0)
    after = TimeWindow(held.to_s, held.to_s + steps[-1].cool_down_s)
    rng, windows = Random(1), []
    for second in range(1, int(after.to_s) + 1):
        model = LatencyModel(idle_s=0.014 * (slowdown_after if second > held.to_s else 1.0), noise=0.4)
        windows += model.draw_windows("cp", float(second), plan.get_probe_rate_per_s(phase), rng)
    step = StepEvidence(steps[-1].index, steps[-1].nodes, steps[-1].params, held.from_s, held)
    evidence = PhaseEvidence(phase, steps[0].kind, (step,), {}, before, after, probe=windows)
    result = add_api_recovery(evidence, PhaseResult(phase, steps[0].kind, Verdict.PASS, ""))
    return [finding.text for finding in result.findings]


@pytest.mark.parametrize("name", list_builtin_suites())
def test_neither_the_plan_nor_the_report_finds_a_duration_too_short(name):
    phases, plan = plan_suite(name)
    assert list(list_verdict_warnings(phases, {}, plan)) == []
    for phase in phases:
        # A search checks the idle cluster itself.
        if phase.name not in plan.ramps:
            assert list_recovery_notes(plan, phase.name) == [], phase.name


@pytest.mark.parametrize(
    ("name", "phase", "text"),
    [("disk", "pods", "still high when the 3 s cool-down ended"), ("soak", "soak", "it has not recovered")],
)
def test_latency_that_stays_high_is_still_reported(name, phase, text):
    (note,) = list_recovery_notes(plan_suite(name)[1], phase, slowdown_after=4.0)
    assert text in note
