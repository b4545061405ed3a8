"""`--resume` plans the phases that an interrupted run did not start."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import UnmeasuredPhase
from stressor.engine.journal.values import decode_value
from stressor.engine.journal.writer import encode_value
from stressor.load.plan.resume import resume_from_report
from stressor.load.plan.service import PlanSource, load_plan_source
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.junit import render_junit_report
from stressor.measure.report.model import RunReport, StepFact
from tests.load.plan.test_cli import make_inventory_without_bystanders
from tests.load.plan.test_overview import INVENTORY
from tests.support.child_process import run_isolated
from tests.support.journals import build_aborted_run, build_journal

PHASE = """\
  - name: {name}
    kind: cpu
    placement: {{nodes: [n1]}}
    hold: 10s
    deadline: 60s
    params: {{workers: 1, load: 50%}}
    needs: [{needs}]
"""
NEEDS = {"a": "", "b": "", "c": "a", "d": "c", "e": ""}


@pytest.fixture
def source(tmp_path: Path) -> PlanSource:
    return load_source(tmp_path)


def load_source(folder: Path, options: RunOptions | None = None) -> PlanSource:
    phases = "".join(PHASE.format(name=name, needs=needs) for name, needs in NEEDS.items())
    (folder / "phases.yaml").write_text(f"suite: s\nphases:\n{phases}")
    (folder / "inventory.yaml").write_text(make_inventory_without_bystanders())
    options = replace(options or RunOptions(), inventory=str(folder / "inventory.yaml"))
    return load_plan_source(folder / "phases.yaml", options, {})


def make_report(started: str, **verdicts: Verdict) -> RunReport:
    """Build the report of a run that stopped in the last of the `started` phases."""
    phases = tuple(PhaseResult(name, "cpu", verdicts.get(name, Verdict.UNKNOWN), "not run") for name in NEEDS)
    steps = tuple(StepFact(index, name, "cpu", (), {}, Verdict.PASS) for index, name in enumerate(started))
    result = build_report(build_journal(build_aborted_run()))
    return replace(result, run="r1", cluster="c", suite="s", phases=phases, steps=steps)


def test_phases_after_the_last_started_one_are_planned(source: PlanSource) -> None:
    resumed_source, continued = resume_from_report(make_report("ab", a=Verdict.PASS), source)
    assert [phase.name for phase in resumed_source.suite.phases] == ["c", "d", "e"]
    assert [(step.index, step.phase) for step in resumed_source.plan.steps] == [(0, "c"), (1, "d"), (2, "e")]
    assert resumed_source.plan.deadline_s < source.plan.deadline_s
    assert (continued.run, continued.skipped) == ("r1", ())
    assert [phase.phase for phase in continued.phases] == ["a", "b"]


def test_phase_that_passed_without_a_step_of_its_own_is_not_repeated(source: PlanSource) -> None:
    resumed_source, _ = resume_from_report(make_report("a", a=Verdict.PASS, b=Verdict.PASS), source)
    assert [phase.name for phase in resumed_source.suite.phases] == ["c", "d", "e"]


def test_i12_resumed_run_still_lists_what_was_not_measured(source: PlanSource) -> None:
    disk = UnmeasuredPhase("disk", "disk", "storage separation is not proven", "stressor init")
    first = make_report("ab", a=Verdict.PASS)
    _, continued = resume_from_report(replace(first, plan=replace(first.plan, unmeasured=(disk,))), source)
    second = replace(
        make_report("abc", a=Verdict.PASS, c=Verdict.PASS),
        continued=decode_value("note.Continued", encode_value(continued)),
    )
    assert second.unmeasured == (disk,)
    assert "storage separation is not proven" in render_junit_report(second)
    assert resume_from_report(second, source)[1].unmeasured == continued.unmeasured


@pytest.mark.parametrize("selected", [None, "a,b,c,d,e"])
def test_i12_optional_phase_that_lost_its_nodes_is_listed_as_not_measured(tmp_path: Path, selected: str | None) -> None:
    load = "kind: cpu, optional: true, hold: 10s, deadline: 60s"
    phases = ""
    for name in NEEDS:
        count = 2 if name == "e" else 1
        phases += f"  - {{name: {name}, placement: {{role: worker, count: {count}}}, {load}}}\n"
    (tmp_path / "phases.yaml").write_text(f"suite: s\nphases:\n{phases}")
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    options = RunOptions(str(tmp_path / "inventory.yaml"), phases=selected, exclude_nodes=("w1",))
    source = load_plan_source(tmp_path / "phases.yaml", options, {})
    plan = resume_from_report(make_report("abc"), source)[0].plan
    assert ([step.phase for step in plan.steps], [phase.name for phase in plan.unmeasured]) == (["d"], ["e"])
    with pytest.raises(Refused, match="e cannot run: it needs 2 hosts"):
        resume_from_report(make_report("abcd"), source)


def test_phases_that_need_a_failed_phase_are_skipped(source: PlanSource) -> None:
    resumed_source, continued = resume_from_report(make_report("ab", a=Verdict.FAIL), source)
    assert [phase.name for phase in resumed_source.suite.phases] == ["e"]
    assert [skip.reason for skip in continued.skipped] == ["a failed", "c was not valid"]


def test_no_remaining_phases_is_refused_with_the_reason(source: PlanSource) -> None:
    with pytest.raises(Refused, match="its last phase already started"):
        resume_from_report(make_report("abcde"), source)
    only = replace(make_report("ab"), phases=make_report("ab").phases[:4])
    with pytest.raises(Refused, match="c is skipped: a was not valid; d is skipped: c was not"):
        resume_from_report(only, source)


def test_other_suite_or_cluster_is_an_error(source: PlanSource) -> None:
    other = replace(make_report("a"), suite="t", cluster="d", phases=make_report("a").phases)
    with pytest.raises(ConfigError) as result:
        resume_from_report(other, source)
    assert [line.partition("run r1 ")[2] for line in result.value.problems] == [
        "used cluster d, not c",
        "used suite t, not s",
    ]


def test_removed_phase_is_an_error_unless_phases_are_selected(tmp_path: Path) -> None:
    more = (*make_report("a").phases, PhaseResult("gone", "cpu", Verdict.UNKNOWN, "not run"))
    report = replace(make_report("a"), phases=more)
    with pytest.raises(ConfigError, match="has phase `gone`, which is not in this file"):
        resume_from_report(report, load_source(tmp_path))
    resumed_source, _ = resume_from_report(report, load_source(tmp_path, RunOptions(phases="a,b,e")))
    assert [phase.name for phase in resumed_source.suite.phases] == ["b", "e"]


@pytest.mark.slow
def test_an_unknown_run_touches_nothing(tmp_path: Path) -> None:
    load_source(tmp_path)
    args = ("run", str(tmp_path / "phases.yaml"), "--inventory", str(tmp_path / "inventory.yaml"))
    done = run_isolated(sys.executable, "-m", "stressor", *args, "--resume", "r9", state=tmp_path)
    assert done.returncode == 2
    assert "no run `r9`" in done.stderr
