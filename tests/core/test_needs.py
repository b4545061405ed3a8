"""Phase dependencies, within a run and across a resume."""

from dataclasses import replace

import pytest

from stressor.core import effects as fx
from stressor.core.findings import PhaseResult
from stressor.core.needs import go_on, left, unmet
from stressor.core.state import Stage
from stressor.errors import ExitCode
from stressor.model import Phase, Plan, Verdict
from stressor.testing.story import LOAD, Story, a_plan, one_step

PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN


def a_suite(*phases: str, **needs: tuple[str, ...]) -> Plan:
    """One step per name. A repeated name is a phase with several steps."""
    steps = (one_step(index, phase=name) for index, name in enumerate(phases))
    return a_plan(*steps, needs=needs)


def carried(story: Story, index: int, verdict: Verdict = PASS) -> Story:
    """Run a step to the end of its cool-down."""
    story.created(index).seen().finished(index=index, verdict=verdict)
    return story.proven().quiet(2.5)


def started(story: Story) -> list[str]:
    return [effect.step.phase for effect in story.said if isinstance(effect, fx.StartLoad)]


def skipped(story: Story) -> list[str]:
    return [f"{e.phase}: {e.why}" for e in story.said if isinstance(e, fx.SkipPhase)]


@pytest.mark.parametrize(("verdict", "reason"), [(UNKNOWN, "a was not valid"), (FAIL, "a failed")])
def test_a_phase_is_skipped_when_one_that_it_needs_was_no_good(verdict: Verdict, why: str) -> None:
    story = Story(a_suite("a", "b", "b", "c", b=("a",))).to_starting()
    carried(story, 0, verdict)
    assert (started(story), skipped(story)) == (["a", "c"], [f"b: {why}"])
    carried(story, 3).cleaned()
    assert story.is_at(Stage.ENDED)
    assert story.exit_code == (ExitCode.FAILED if verdict is FAIL else ExitCode.INCONCLUSIVE)


def test_a_phase_runs_when_what_it_needs_was_carried() -> None:
    story = Story(a_suite("a", "a", "b", b=("a",))).to_starting()
    for index in range(3):
        carried(story, index)
    assert (started(story), skipped(story)) == (["a", "a", "b"], [])
    assert story.cleaned().exit_code == ExitCode.PASS


def test_one_bad_step_is_enough_and_a_skipped_phase_is_no_good_either() -> None:
    story = Story(a_suite("a", "a", "b", "c", b=("a",), c=("b",))).to_starting()
    carried(carried(story, 0, UNKNOWN), 1)
    assert skipped(story) == ["b: a was not valid", "c: b was not valid"]
    assert started(story) == ["a", "a"]
    assert story.cleaned().exit_code == ExitCode.INCONCLUSIVE


def test_gates_of_the_step_that_really_comes_next_have_good_values_before_it() -> None:
    plan = a_suite("a", "b", "c", b=("a",))
    last = replace(plan.steps[2], gates=(*plan.steps[2].gates, LOAD))
    story = Story(replace(plan, steps=(*plan.steps[:2], last))).to_starting()
    story.created().seen().finished(verdict=UNKNOWN).proven()
    assert LOAD in {watch.gate for watch in story.state.watches}


def test_who_was_left_out_on_purpose_is_not_asked_for() -> None:
    assert unmet(("a", "b"), {"b": PASS}) == ""
    assert unmet(("a", "b"), {"a": UNKNOWN, "b": FAIL}) == "a was not valid, b failed"


def test_what_is_left_comes_after_the_last_phase_that_began() -> None:
    phases = [PhaseResult(name, "cpu", UNKNOWN, "") for name in "abcd"]
    assert left(phases, {"a", "c"}) == ("d",)
    assert left(phases, ()) == ("a", "b", "c", "d")
    assert left(phases, {"d"}) == ()


def test_a_run_that_goes_on_knows_what_was_measured_before() -> None:
    wanted = {"c": ("a",), "d": ("c",), "e": ("b",), "f": ()}
    phases = [Phase(name, "cpu", ("n",), 1.0, 9.0, needs=needs) for name, needs in wanted.items()]
    going, over = go_on(phases, {"a": FAIL, "b": PASS})
    assert going == ("e", "f")
    assert [(one.phase, one.why) for one in over] == [("c", "a failed"), ("d", "c was not valid")]
