"""A soak waits for the results of the phases that it depends on, and takes its levels from them."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.cli.levels import taken
from stressor.cli.plan import _plan_file
from stressor.cli.plan_source import Asked, Source, narrowed, open_source
from stressor.cli.resuming import gone_on, onward
from stressor.config.planfile import write_plan
from stressor.core.effects import Finish
from stressor.core.findings import PhaseResult
from stressor.core.levels import Borne, levelled
from stressor.errors import ConfigError, Refused
from stressor.findings import judge
from stressor.model import Later, Plan, Verdict
from stressor.report import plan as planned
from stressor.report.ending import ending
from stressor.report.facts import RunReport, StepFact
from stressor.report.fold import fold
from tests.cli.test_plan import answered
from tests.findings.test_cpu import ramp
from tests.report.journals import PLAN, aborted, clean, journal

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


def opened(folder: Path, suite: str = SUITE) -> Source:
    (folder / "phases.yaml").write_text(suite)
    (folder / "inventory.yaml").write_text(answered())
    return open_source(folder / "phases.yaml", Asked(str(folder / "inventory.yaml")), {})


@pytest.fixture
def source(tmp_path: Path) -> Source:
    return opened(tmp_path)


def first(latencies_s: tuple[float, ...] = KNEE, held: Verdict = Verdict.PASS) -> RunReport:
    """Build the report of the run that ended before the soak."""
    phases = (
        replace(judge(ramp(*latencies_s)), phase="ramp"),
        PhaseResult("held", "memory", held, "3 GiB held"),
        PhaseResult("soak", "soak", Verdict.UNKNOWN, "not run"),
    )
    steps = (
        StepFact(0, "ramp", "cpu", ("n1",), {}, Verdict.PASS),
        StepFact(1, "held", "memory", ("n1",), {"bytes": "3GiB"}, Verdict.PASS),
        StepFact(2, "held", "memory", ("n1",), {"bytes": "1GiB"}, Verdict.PASS),
    )
    told = fold(journal(clean()))
    return replace(told, run="r1", cluster="c", suite="s", phases=phases, steps=steps)


def reported(plan: Plan, story: list[tuple[float, str, object]]) -> RunReport:
    return fold(journal([(t, kind, plan if kind == "note.Plan" else d) for t, kind, d in story]))


def shown(source: Source) -> str:
    outlook = planned.Outlook(source.plan, source.inventory, source.path, (), False)
    return " ".join(planned.as_text(outlook).split())


def agreed(source: Source, folder: Path) -> Source:
    write_plan(folder / "plan", _plan_file(source, None), force=True)
    return open_source(folder / "plan", Asked(), {})


@pytest.mark.parametrize("key", ["stands_on", "needs"])
def test_a_run_ends_before_a_soak_that_waits_for_its_phases(tmp_path: Path, key: str) -> None:
    source = opened(tmp_path, SUITE.replace("stands_on", key))
    assert [step.phase for step in source.plan.steps] == ["ramp", "held"]
    assert "LATER not in this run: soak; continue with --resume once ramp, held can" in shown(source)
    assert onward("r1", source).endswith("inventory.yaml --resume r1")
    chosen = narrowed(source, ("ramp", "soak"))
    assert onward("r1", chosen).endswith("--phases ramp,soak --resume r1")
    alone = narrowed(source, ("soak",))
    assert (len(alone.plan.steps), alone.plan.later, onward("r1", alone)) == (1, (), "")


def test_it_stands_on_earlier_phases_only(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no earlier phase is named `soak`"):
        opened(tmp_path, SUITE.replace("[ramp, held]", "[soak]"))


@pytest.mark.parametrize(
    ("latencies_s", "workers", "load", "said"),
    [
        (KNEE, 1, "100%", "the highest step below the knee at 1.5 busy cores"),
        ((0.1, 0.1, 0.1, 0.3, 0.4), 2, "70%", "70% of the knee at 2 busy cores"),
        ((0.3, 0.4), 1, "35%", "70% of the knee at 0.5 busy cores"),
        (FLAT, 2, "70%", "70% of 2 busy cores a node, with no knee"),
        (UNSURE, 1, "20%", "as written: ramp of run r1 gives none: it was inconclusive"),
    ],
)
def test_the_levels_are_what_was_borne(
    source: Source, latencies_s: tuple[float, ...], workers: int, load: str, said: str
) -> None:
    left, _ = gone_on(first(latencies_s), source)
    (step,) = left.plan.steps
    assert step.params == {"workers": workers, "load": load, "bytes": "3072MiB"}
    assert said in shown(left)
    assert "memory level (bytes 3072MiB) from held of run r1" in shown(left)


def test_no_soak_starts_after_a_phase_that_failed(source: Source) -> None:
    failed = first(held=Verdict.FAIL)
    with pytest.raises(Refused, match="soak is skipped: held failed"):
        gone_on(failed, source)
    unnamed = replace(source.suite, phases=(replace(source.suite.phases[2], stands_on=()),))
    for suite in (source.suite, unnamed):
        with pytest.raises(Refused, match="cannot run soak because held failed"):
            taken([failed], suite, "c")


def test_after_phases_that_tell_nothing_it_runs_as_written(source: Source) -> None:
    left, _ = gone_on(first(UNSURE, Verdict.UNKNOWN), source)
    assert left.plan.steps[0].params == source.suite.phases[2].params


@pytest.mark.parametrize(("written", "load"), [("workers: 4, load: 90%", "100%"), ("", "20%")])
def test_a_knee_of_an_inconclusive_ramp_lowers_the_level_and_never_raises_it(
    tmp_path: Path, written: str, load: str
) -> None:
    """For example after a ramp that left the API slow."""
    source = opened(tmp_path, SUITE.replace("workers: 1, load: 20%", written) if written else SUITE)
    run = first()
    run = replace(run, phases=(replace(run.phases[0], verdict=Verdict.UNKNOWN), *run.phases[1:]))
    (step,) = gone_on(run, source)[0].plan.steps
    assert (step.params["workers"], step.params["load"]) == (1, load)


def test_the_run_that_is_gone_on_with_outranks_an_older_one_where_it_knows(source: Source) -> None:
    older = replace(source, suite=taken([first(FLAT)], source.suite, "c"))
    (step,) = gone_on(first(KNEE, Verdict.UNKNOWN), older)[0].plan.steps
    assert step.params == {"workers": 1, "load": "100%", "bytes": "3072MiB"}


def test_of_two_runs_the_lower_level_counts(source: Source) -> None:
    soak = taken([first(KNEE), first(FLAT)], source.suite, "c").phases[2]
    assert (soak.params["workers"], soak.params["load"]) == (1, "100%")


def test_levels_outlast_a_run_between(source: Source) -> None:
    _, continued = gone_on(first(), source)
    between = fold(journal([(0.0, "note.Continued", continued), *clean()]))
    soak = taken([between], source.suite, between.cluster).phases[2]
    assert soak.params["bytes"] == "3072MiB"
    assert "from held of run r1" in soak.levels[1].said


def test_nothing_is_taken_from_elsewhere_or_over_what_steps_say(source: Source) -> None:
    with pytest.raises(ConfigError, match="run r1 used cluster c, not d"):
        taken([first()], source.suite, "d")
    soak = replace(source.suite.phases[2], steps=({"load": "5%"},))
    known = (Borne("r", "ramp", "cpu", ("n1",), 2, ""), Borne("r", "held", "memory", (), 1e9, ""))
    found = levelled(soak, known)
    assert found.params == soak.params
    assert [level.said.partition("as written: ")[2] for level in found.levels] == [
        "its steps have their own",
        "held of run r held nothing on n1",
    ]


def test_a_plan_file_keeps_its_levels_without_drift(source: Source, tmp_path: Path) -> None:
    suite = taken([first()], source.suite, "c")
    made = narrowed(replace(source, suite=suite, levels_from=("r1",)), ("soak",))
    read = agreed(made, tmp_path)
    assert (read.plan, read.notes, read.levels_from) == (made.plan, (), ("r1",))
    assert gone_on(first(FLAT), read)[0].plan.steps == made.plan.steps
    with pytest.raises(ConfigError, match="--levels-from cannot be changed in a saved plan"):
        open_source(tmp_path / "plan", Asked(levels_from=("r2",)), {})


def test_a_plan_file_starts_nothing_that_it_did_not_show(source: Source, tmp_path: Path) -> None:
    with pytest.raises(Refused, match=r"stressor plan .* --phases soak --levels-from r1"):
        gone_on(first(), agreed(source, tmp_path))


def test_a_run_that_leaves_a_phase_is_no_pass_and_says_how_to_go_on() -> None:
    plan = replace(PLAN, later=(Later("soak", "soak", (), ("disk",)),))
    report = reported(plan, clean())
    assert (report.exit_code, report.phases[-1].measured) == (6, "not run")
    assert report.summary.endswith("what was measured: pass; still to be run: soak")
    assert report.next_command == "stressor run PHASEFILE --resume 7f3a"
    assert list(ending("7f3a", Finish(6, ""), None, report.phases, "go on"))[-1].endswith("go on")
    stopped = reported(plan, aborted())
    assert stopped.phases[-1].measured == "skipped: disk failed"
    assert "--resume" not in stopped.next_command


def test_the_report_says_where_a_level_came_from() -> None:
    (phase,) = reported(replace(PLAN, levels={"disk": ("from there",)}), clean()).phases
    assert (phase.verdict, phase.findings[-1].text) == (Verdict.PASS, "from there")
