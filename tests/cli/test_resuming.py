"""`--resume` plans the phases that an interrupted run did not start."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.cli.plan_source import Asked, Source, open_source
from stressor.cli.resuming import gone_on
from stressor.core.findings import PhaseResult
from stressor.errors import ConfigError, Refused
from stressor.model import Verdict
from stressor.report.facts import RunReport, StepFact
from stressor.report.fold import fold
from tests.cli.child import run
from tests.cli.test_plan import answered
from tests.report.journals import aborted, journal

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
def source(tmp_path: Path) -> Source:
    return opened(tmp_path)


def opened(folder: Path, asked: Asked | None = None) -> Source:
    phases = "".join(PHASE.format(name=name, needs=needs) for name, needs in NEEDS.items())
    (folder / "phases.yaml").write_text(f"suite: s\nphases:\n{phases}")
    (folder / "inventory.yaml").write_text(answered())
    asked = replace(asked or Asked(), inventory=str(folder / "inventory.yaml"))
    return open_source(folder / "phases.yaml", asked, {})


def before(began: str, **verdicts: Verdict) -> RunReport:
    """Build the report of a run that stopped in the last of the `started` phases."""
    phases = tuple(PhaseResult(name, "cpu", verdicts.get(name, Verdict.UNKNOWN), "not run") for name in NEEDS)
    steps = tuple(StepFact(at, name, "cpu", (), {}, Verdict.PASS) for at, name in enumerate(began))
    told = fold(journal(aborted()))
    return replace(told, run="r1", cluster="c", suite="s", phases=phases, steps=steps)


def test_the_phases_after_the_last_one_that_began_are_planned_anew(source: Source) -> None:
    left, continued = gone_on(before("ab", a=Verdict.PASS), source)
    assert [phase.name for phase in left.suite.phases] == ["c", "d", "e"]
    assert [(step.index, step.phase) for step in left.plan.steps] == [(0, "c"), (1, "d"), (2, "e")]
    assert left.plan.deadline_s < source.plan.deadline_s
    assert (continued.run, continued.skipped) == ("r1", ())
    assert [phase.phase for phase in continued.phases] == ["a", "b"]


def test_what_needs_a_phase_that_came_to_nothing_is_skipped(source: Source) -> None:
    left, continued = gone_on(before("ab", a=Verdict.FAIL), source)
    assert [phase.name for phase in left.suite.phases] == ["e"]
    assert [one.why for one in continued.skipped] == ["a failed", "c was not valid"]


def test_nothing_left_is_a_refusal_with_the_reason(source: Source) -> None:
    with pytest.raises(Refused, match="its last phase already started"):
        gone_on(before("abcde"), source)
    only = replace(before("ab"), phases=before("ab").phases[:4])
    with pytest.raises(Refused, match="c is skipped: a was not valid; d is skipped: c was not"):
        gone_on(only, source)


def test_another_suite_or_cluster_is_a_mistake(source: Source) -> None:
    other = replace(before("a"), suite="t", cluster="d", phases=before("a").phases)
    with pytest.raises(ConfigError) as told:
        gone_on(other, source)
    assert [line.partition("run r1 ")[2] for line in told.value.mistakes] == [
        "used cluster d, not c",
        "used suite t, not s",
    ]


def test_a_phase_that_is_gone_is_a_mistake_unless_somebody_chose(tmp_path: Path) -> None:
    more = (*before("a").phases, PhaseResult("gone", "cpu", Verdict.UNKNOWN, "not run"))
    report = replace(before("a"), phases=more)
    with pytest.raises(ConfigError, match="has phase `gone`, which is not in this file"):
        gone_on(report, opened(tmp_path))
    left, _ = gone_on(report, opened(tmp_path, Asked(phases="a,b,e")))
    assert [phase.name for phase in left.suite.phases] == ["b", "e"]


def test_an_unknown_run_touches_nothing(tmp_path: Path) -> None:
    opened(tmp_path)
    words = ("run", str(tmp_path / "phases.yaml"), "--inventory", str(tmp_path / "inventory.yaml"))
    done = run(sys.executable, "-m", "stressor", *words, "--resume", "r9", state=tmp_path)
    assert done.returncode == 2
    assert "no run `r9`" in done.stderr
