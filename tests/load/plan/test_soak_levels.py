"""A soak waits for the results of the phases that it depends on, and takes its levels from them."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.common.results import Capacity, PhaseResult
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DeferredPhase, Phase, Plan
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.load.plan import render as plan_render
from stressor.load.plan.plan_file import write_plan
from stressor.load.plan.preview import build_plan_file
from stressor.load.plan.resume import resume_from_report
from stressor.load.plan.service import (
    PlanSource,
    apply_levels_from_reports,
    load_plan_source,
    restrict_to_phases,
)
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.model import RunReport, StepFact
from stressor.measure.soak.inherited_levels import apply_sustained_levels
from tests.load.plan.test_cli import make_inventory_without_bystanders
from tests.measure.workloads.cpu.test_analysis import build_ramp
from tests.support.journals import PLAN, build_aborted_run, build_journal, build_passed_run

SUITE = """\
suite: s
phases:
  - {name: ramp, kind: cpu, placement: {nodes: [n1]}, hold: 10s, deadline: 60s}
  - {name: held, kind: memory, placement: {nodes: [n1]}, hold: 10s, deadline: 60s}
  - name: soak
    kind: soak
    placement: {nodes: [n1]}
    hold: 10s
    deadline: 60s
    params: {workers: 1, load: 20%, bytes: 128MiB}
    stands_on: [ramp, held]
"""
KNEE, FLAT, UNSURE = (0.1, 0.1, 0.26, 0.4), (0.1,) * 4, (0.1, 0.1, 0.1, 0.4)
"""Latencies at 0.5, 1, 1.5 and 2 busy cores."""


def load_source(folder: Path, suite: str = SUITE) -> PlanSource:
    (folder / "phases.yaml").write_text(suite)
    (folder / "inventory.yaml").write_text(make_inventory_without_bystanders())
    return load_plan_source(folder / "phases.yaml", RunOptions(str(folder / "inventory.yaml")), {})


@pytest.fixture
def source(tmp_path: Path) -> PlanSource:
    return load_source(tmp_path)


def make_first_report(latencies_s: tuple[float, ...] = KNEE, held: Verdict = Verdict.PASS) -> RunReport:
    """Build the report of the run that ended before the soak."""
    phases = (
        replace(evaluate_phase(build_ramp(*latencies_s)), phase="ramp"),
        PhaseResult("held", "memory", held, "3 GiB held"),
        PhaseResult("soak", "soak", Verdict.UNKNOWN, "not run"),
    )
    steps = (
        StepFact(0, "ramp", "cpu", ("n1",), {}, Verdict.PASS),
        StepFact(1, "held", "memory", ("n1",), {"bytes": "3GiB"}, Verdict.PASS),
        StepFact(2, "held", "memory", ("n1",), {"bytes": "1GiB"}, Verdict.PASS),
    )
    report = build_report(build_journal(build_passed_run()))
    return replace(report, run="r1", cluster="c", suite="s", phases=phases, steps=steps)


def build_level_report(plan: Plan, records: list[tuple[float, str, object]]) -> RunReport:
    return build_report(build_journal([(t, kind, plan if kind == "note.Plan" else d) for t, kind, d in records]))


def render_plan(source: PlanSource) -> str:
    preview = plan_render.PlanPreview(source.plan, source.inventory, source.path, (), False)
    return " ".join(plan_render.render_plan_text(preview).split())


def save_and_reload(source: PlanSource, folder: Path) -> PlanSource:
    write_plan(folder / "plan", build_plan_file(source, None), force=True)
    return load_plan_source(folder / "plan", RunOptions(), {})


@pytest.mark.parametrize("key", ["stands_on", "needs"])
def test_a_run_ends_before_a_soak_that_waits_for_its_phases(tmp_path: Path, key: str) -> None:
    source = load_source(tmp_path, SUITE.replace("stands_on", key))
    assert [step.phase for step in source.plan.steps] == ["ramp", "held"]
    assert "LATER not in this run: soak; continue with --resume once ramp, held can" in render_plan(source)
    alone = restrict_to_phases(source, ("soak",))
    assert (len(alone.plan.steps), alone.plan.deferred) == (1, ())


def test_soak_can_depend_only_on_earlier_phases(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no earlier phase is named `soak`"):
        load_source(tmp_path, SUITE.replace("[ramp, held]", "[soak]"))


@pytest.mark.parametrize(
    ("latencies_s", "workers", "load", "description"),
    [
        (KNEE, 1, "100%", "the highest step below the knee at 1.5 busy cores"),
        ((0.1, 0.1, 0.1, 0.3, 0.4), 2, "70%", "70% of the knee at 2 busy cores"),
        ((0.3, 0.4), 1, "35%", "70% of the knee at 0.5 busy cores"),
        (FLAT, 2, "70%", "70% of 2 busy cores per node, with no knee"),
        (UNSURE, 1, "20%", "from the phase file: ramp of run r1 gives no level"),
    ],
)
def test_soak_levels_follow_the_sustained_load(
    source: PlanSource, latencies_s: tuple[float, ...], workers: int, load: str, description: str
) -> None:
    resumed_source, _ = resume_from_report(make_first_report(latencies_s), source)
    (step,) = resumed_source.plan.steps
    assert step.params == {"workers": workers, "load": load, "bytes": "3072MiB"}
    assert description in render_plan(resumed_source)
    assert "memory level (bytes 3072MiB) from held of run r1" in render_plan(resumed_source)


def test_no_soak_starts_after_a_phase_that_failed(source: PlanSource) -> None:
    failed = make_first_report(held=Verdict.FAIL)
    with pytest.raises(Refused, match="soak is skipped: held failed"):
        resume_from_report(failed, source)
    unnamed = replace(source.suite, phases=(replace(source.suite.phases[2], depends_on=()),))
    for suite in (source.suite, unnamed):
        with pytest.raises(Refused, match="cannot run soak because held failed"):
            apply_levels_from_reports([failed], suite, "c")


def test_soak_keeps_its_params_after_inconclusive_phases(source: PlanSource) -> None:
    resumed_source, _ = resume_from_report(make_first_report(UNSURE, Verdict.UNKNOWN), source)
    assert resumed_source.plan.steps[0].params == source.suite.phases[2].params


@pytest.mark.parametrize(("written", "load"), [("workers: 4, load: 90%", "100%"), ("", "20%")])
def test_a_knee_of_an_inconclusive_ramp_lowers_the_level_and_never_raises_it(
    tmp_path: Path, written: str, load: str
) -> None:
    """For example after a ramp that left the API slow."""
    source = load_source(tmp_path, SUITE.replace("workers: 1, load: 20%", written) if written else SUITE)
    run = make_first_report()
    run = replace(run, phases=(replace(run.phases[0], verdict=Verdict.UNKNOWN), *run.phases[1:]))
    (step,) = resume_from_report(run, source)[0].plan.steps
    assert (step.params["workers"], step.params["load"]) == (1, load)


def test_resumed_run_overrides_older_levels_that_it_measured(source: PlanSource) -> None:
    older = replace(source, suite=apply_levels_from_reports([make_first_report(FLAT)], source.suite, "c"))
    (step,) = resume_from_report(make_first_report(KNEE, Verdict.UNKNOWN), older)[0].plan.steps
    assert step.params == {"workers": 1, "load": "100%", "bytes": "3072MiB"}


def test_of_two_runs_the_lower_level_counts(source: PlanSource) -> None:
    soak = apply_levels_from_reports([make_first_report(KNEE), make_first_report(FLAT)], source.suite, "c").phases[2]
    assert (soak.params["workers"], soak.params["load"]) == (1, "100%")


def test_levels_carry_over_an_intermediate_run(source: PlanSource) -> None:
    _, continued = resume_from_report(make_first_report(), source)
    between = build_report(build_journal([(0.0, "note.Continued", continued), *build_passed_run()]))
    soak = apply_levels_from_reports([between], source.suite, between.cluster).phases[2]
    assert soak.params["bytes"] == "3072MiB"
    assert "from held of run r1" in soak.levels[1].explanation


def test_levels_ignore_other_clusters_and_keep_step_params(source: PlanSource) -> None:
    with pytest.raises(ConfigError, match="run r1 used cluster c, not d"):
        apply_levels_from_reports([make_first_report()], source.suite, "d")
    soak = replace(source.suite.phases[2], steps=({"load": "5%"},))
    sustained = (SustainedLoad("r", "ramp", "cpu", ("n1",), 2, ""), SustainedLoad("r", "held", "memory", (), 1e9, ""))
    result = apply_sustained_levels(soak, sustained)
    assert result.params == soak.params
    assert [level.explanation.partition("from the phase file: ")[2] for level in result.levels] == [
        "its steps set their own levels",
        "held of run r did not test memory on n1",
    ]


@pytest.mark.slow
def test_a_plan_file_keeps_its_levels_without_drift(source: PlanSource, tmp_path: Path) -> None:
    suite = apply_levels_from_reports([make_first_report()], source.suite, "c")
    planned_source = restrict_to_phases(replace(source, suite=suite, levels_from=("r1",)), ("soak",))
    read = save_and_reload(planned_source, tmp_path)
    assert (read.plan, read.notes, read.levels_from) == (planned_source.plan, (), ("r1",))
    assert resume_from_report(make_first_report(FLAT), read)[0].plan.steps == planned_source.plan.steps
    with pytest.raises(ConfigError, match="--levels-from cannot be changed in a saved plan"):
        load_plan_source(tmp_path / "plan", RunOptions(levels_from=("r2",)), {})


def test_plan_file_cannot_resume_into_deferred_phases(source: PlanSource, tmp_path: Path) -> None:
    with pytest.raises(Refused, match=r"stressor plan .* --phases soak --levels-from r1"):
        resume_from_report(make_first_report(), save_and_reload(source, tmp_path))


def test_run_with_deferred_phase_is_inconclusive_and_suggests_resume() -> None:
    plan = replace(PLAN, deferred=(DeferredPhase("soak", "soak", (), ("disk",)),))
    report = build_level_report(plan, build_passed_run())
    assert (report.exit_code, report.phases[-1].measured) == (6, "not run")
    assert report.summary.endswith("what was measured: pass; still to be run: soak")
    assert report.next_command == "stressor run phases/demo.yaml --resume 7f3a"
    assert render_screen_report(report).endswith(f"NEXT      {report.next_command}\n")
    stopped = build_level_report(plan, build_aborted_run())
    assert stopped.phases[-1].measured == "skipped: disk failed"
    assert "--resume" not in stopped.next_command


def test_the_report_says_where_a_level_came_from() -> None:
    (phase,) = build_level_report(replace(PLAN, levels={"disk": ("from there",)}), build_passed_run()).phases
    assert (phase.verdict, phase.findings[-1].text) == (Verdict.PASS, "from there")


FULL_SOAK = """\
suite: s
phases:
  - name: soak
    kind: soak_disk
    placement: {nodes: [NODES]}
    hold: 10s
    deadline: 120s
    params: {workers: 1, load: 20%, bytes: 128MiB, rate_iops: 5, idle_pods: 3, network_mbps: 20, requests_per_s: 5}
"""
CAPACITIES = {
    "cpu": Capacity("CPU", "cores", "", 3.0, 3.5, 4.0),
    "memory": Capacity("memory", "bytes", "", 2.0**32, None, 5.0 * 2**30),
    "disk": Capacity("disk", "IOPS", "", 16.0, None),
    "density": Capacity("pods", "pods", "", 21.0, 30.0, 100.0),
    "network": Capacity("network", "Gbit/s", "", 50.0, None),
    "api": Capacity("API", "requests/s", "", 60.0, 80.0),
}


def apply_capacities(folder: Path, suite: str, verdict: Verdict = Verdict.PASS) -> Phase:
    """Return the soak after phases on n1 that measured CAPACITIES."""
    ramp = evaluate_phase(build_ramp(*FLAT))
    phases = tuple(replace(ramp, phase=k, kind=k, verdict=verdict, capacity=c) for k, c in CAPACITIES.items())
    steps = tuple(StepFact(index, kind, kind, ("n1",), {}, Verdict.PASS) for index, kind in enumerate(CAPACITIES))
    report = replace(make_first_report(), phases=phases, steps=steps)
    return apply_levels_from_reports([report], load_source(folder, suite).suite, "c").phases[0]


def test_each_part_gets_a_share_of_its_capacity(tmp_path: Path) -> None:
    soak = apply_capacities(tmp_path, FULL_SOAK.replace("NODES", "n1"))
    parts = {"rate_iops": 8, "idle_pods": 10, "network_mbps": 1000, "requests_per_s": 30}
    assert soak.params == {"workers": 2, "load": "75%", "bytes": "2048MiB", **parts}
    assert "from api of run r1: 50% of its highest good level, 60 requests/s, because" in soak.levels[4].explanation


def test_levels_are_scaled_to_other_nodes(tmp_path: Path) -> None:
    params = apply_capacities(tmp_path, FULL_SOAK.replace("NODES", "n1, n2")).params
    assert (params["cpu"], params["bytes"], params["rate_iops"], "workers" in params) == ("37%", "40%", 4, False)


@pytest.mark.slow
def test_levels_add_no_part_and_keep_the_disk_rate_of_a_soak_without_parts(tmp_path: Path) -> None:
    suite = FULL_SOAK.replace("NODES", "n1").replace(", idle_pods: 3, network_mbps: 20, requests_per_s: 5", "")
    assert apply_capacities(tmp_path, suite).params == {"workers": 2, "load": "75%", "bytes": "2048MiB", "rate_iops": 5}


def test_capacity_of_an_inconclusive_phase_gives_no_level(tmp_path: Path) -> None:
    soak = apply_capacities(tmp_path, FULL_SOAK.replace("NODES", "n1"), Verdict.UNKNOWN)
    assert [level.params for level in soak.levels] == [{}] * 6


def test_soak_level_does_not_depend_on_the_wording_of_a_ramps_result(source: PlanSource) -> None:
    report = make_first_report(FLAT)
    reworded = replace(report.phases[0], measured="latency stayed flat")
    resumed_source, _ = resume_from_report(replace(report, phases=(reworded, *report.phases[1:])), source)
    assert "70% of 2 busy cores per node, with no knee" in render_plan(resumed_source)
