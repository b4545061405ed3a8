"""No analysis claims a level at which the API had an outage, or a higher one."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.measure.registry import evaluate_phase
from tests.measure.workloads.api import test_analysis as api
from tests.measure.workloads.api_distributed import test_workload as distributed
from tests.measure.workloads.control_plane import test_analysis as control_plane
from tests.measure.workloads.cpu import test_knee as cpu
from tests.measure.workloads.density import test_levels as density
from tests.measure.workloads.disk import test_analysis as disk
from tests.measure.workloads.memory import test_analysis as memory
from tests.measure.workloads.network import test_analysis as network
from tests.support.phase_evidence import build_phase, build_step
from tests.support.probe_windows import add_probe


def build_three_levels(kind):
    """Return a healthy phase with one, two and three times a load, and that load."""
    if kind == "memory":
        return memory.build_search(1, 2, 3), memory.GIB
    if kind == "cpu":
        steps = [
            build_step(n - 1, ("cp-a",), {"workers": n, "load": "100%"}, {"cpu_time_s": n * 10.0, "wall_s": 10.0})
            for n in (1, 2, 3)
        ]
        return replace(build_phase(kind, steps), ramp=cpu.RAMP), 1
    if kind == "api":
        steps = [api.build_api_step(n - 1, rate=3 * n) for n in (1, 2, 3)]
        return replace(build_phase(kind, steps, api.READY), ramp=api.RAMP), 3
    if kind == "density":
        steps = [density.build_level(n - 1, 4 * n, 1.0) for n in (1, 2, 3)]
        return replace(build_phase(kind, steps, [density.build_ready_series()]), ramp=density.RAMP), 4
    steps = []
    for n in (1, 2, 3):
        reports = {"w1": [distributed.build_report({"200": 2000 * n})]}
        steps.append(distributed.build_load_step(reports, n - 1, pods=1, requests_per_s=100 * n))
    return build_phase(kind, steps, distributed.READY), 100


def add_failed_reads(phase, step, seconds):
    """Writes stay fast, so no median shows the failures."""
    from_s = step.held.from_s + 2
    failed = [ProbeWindow("cp-b", ProbeVerb.GET, from_s + n, from_s + n + 1, (), errors=4) for n in range(seconds)]
    healthy = add_probe(phase, lambda *_: 1.0).probe
    return replace(phase, probe=sorted((*healthy, *failed), key=lambda window: window.from_s))


KINDS = ("cpu", "memory", "api", "density", "api_distributed")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("case", ["as built", "written steps", "invalid step"])
def test_capacity_stays_below_a_level_with_an_outage(kind, case):
    phase, load = build_three_levels(kind)
    low, middle, high = phase.steps
    if case == "written steps":
        phase = replace(phase, ramp=None)
    if case == "invalid step":
        phase = replace(phase, steps=(low, replace(middle, results=()), high))
    result = evaluate_phase(add_failed_reads(phase, middle, 10))
    assert (result.capacity.carried, result.capacity.exceeded) == (load, 2 * load)
    assert "all reads to cp-b" in result.capacity.limited_by
    assert result.verdict is (Verdict.PASS if phase.ramp else Verdict.FAIL)


@pytest.mark.parametrize("kind", KINDS)
def test_shorter_failure_keeps_its_capacity(kind):
    phase, load = build_three_levels(kind)
    phase = add_failed_reads(phase, phase.steps[1], 8)
    assert evaluate_phase(phase).capacity.carried == 3 * load


@pytest.mark.parametrize(
    "phase",
    [
        disk.build_probe_phase(disk.build_fsync_metrics(0.004)),
        build_phase("network", network.build_steps((25.0, 20.0, 21.0, 26.0), network.LAB)),
        build_phase("control_plane", [control_plane.build_write_step(0, control_plane.GOOD)]),
    ],
    ids=lambda phase: phase.kind,
)
def test_throughput_with_an_outage_is_no_capacity(phase):
    assert evaluate_phase(add_failed_reads(phase, phase.steps[0], 8)).capacity is not None
    assert evaluate_phase(add_failed_reads(phase, phase.steps[0], 10)).capacity is None


@pytest.mark.parametrize("kind", KINDS)
def test_i12_outage_at_the_lowest_level_fails_the_phase_and_leads_its_summary(kind):
    phase, _ = build_three_levels(kind)
    result = evaluate_phase(add_failed_reads(phase, phase.steps[0], 10))
    assert result.verdict is Verdict.FAIL
    assert result.measured.startswith("API outage of 10 s")
