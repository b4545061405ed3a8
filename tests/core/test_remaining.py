"""Estimates of the remaining time of a phase and a run."""

from stressor.core import events as ev
from stressor.core.leadership import SETTLE_S
from stressor.core.remaining import Left, left
from stressor.model import Verdict
from stressor.testing.story import Story, a_plan, one_step

PLAN = a_plan(one_step(phase="a"), one_step(1, phase="a"), one_step(2, phase="b"))
"""Each step: no warm-up, 30 s hold, 2 s cool-down; 2 s of baseline before the first."""


def now(story: Story) -> Left | None:
    return left(story.state, story.at_s)


def test_time_runs_down_from_stage_to_stage() -> None:
    story = Story(PLAN)
    assert now(story) is None
    assert now(story.arm()) == Left(66.0, 98.0)
    assert now(story.quiet(2.25)) == Left(64.0, 96.0)
    assert now(story.created().seen().quiet(10.0)) == Left(54.0, 86.0)
    assert now(story.finished()) == Left(34.0, 66.0)
    assert now(story.proven().quiet(1.0)) == Left(33.0, 65.0)


def test_load_that_overruns_leaves_nothing_of_its_step_and_no_debt() -> None:
    story = Story(PLAN).to_loading().quiet(45.0)
    assert now(story) == Left(34.0, 66.0)


def test_what_is_skipped_takes_no_time_and_a_stopped_run_has_no_end_to_tell() -> None:
    plan = a_plan(*PLAN.steps, needs={"b": ("a",)})
    story = Story(plan).to_starting()
    for index in range(2):
        story.created(index).seen().finished(index=index, verdict=Verdict.UNKNOWN).proven()
        assert now(story) == (Left(34.0, 66.0) if index == 0 else Left(2.0, 2.0))
        story.quiet(2.25 if index == 0 else 0.0)
    assert now(Story(PLAN).to_loading().stop()) is None


def test_time_under_a_new_leader_counts_and_what_is_given_back_leaves_no_load() -> None:
    story = Story(a_plan(one_step(leader="n1"), members=("cp", "n1")))
    assert now(story.arm()) == Left(34.0 + SETTLE_S, 34.0 + SETTLE_S)
    assert now(story.quiet(2.25)) == Left(32.0 + SETTLE_S, 32.0 + SETTLE_S)
    story.tell(ev.LeaderMoved(story.at_s, "n1", "cp", "n1")).quiet(SETTLE_S)
    assert now(story) == Left(32.0, 32.0)
    story.created().seen().finished().proven().quiet(2.25)
    assert (story.state.lead.wanted, now(story)) == ("cp", Left(0.0, 0.0))
