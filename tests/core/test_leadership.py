"""The controller transfers etcd leadership between steps and restores it afterwards."""

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.leadership import ANSWER_S, CHANGES, SETTLE_S
from stressor.core.state import Stage
from stressor.errors import ExitCode
from stressor.model import Comparison, Gate, HostState, Plan
from stressor.testing.story import FSYNC, NODES, Story, a_plan, one_step

CHANGE = Gate(CHANGES, Comparison.ABOVE, 1.0, window_s=300.0)
MEMBERS = ("cp", "n1", "n2")


def led(*leaders: str, phases: str = "") -> Plan:
    """One step per leader, all in one phase unless `phases` gives each a letter."""
    return a_plan(
        *(
            one_step(i, leader=who, gates=(FSYNC, CHANGE), phase=(phases or "p" * 9)[i])
            for i, who in enumerate(leaders)
        ),
        members=MEMBERS,
        sources={"fsync_p99_s": ("cp",), CHANGES: (*MEMBERS, "far")},
        periods_s={"fsync_p99_s": 1.0, CHANGES: 1.0},
    )


def moved(story: Story, was: str | None, now: str | None, problem: str = "") -> Story:
    """Deliver the result of the last requested transfer."""
    to = orders(story)[-1]
    return story.tell(ev.LeaderMoved(story.at_s, to, was, now, problem))


def orders(story: Story) -> list[str]:
    return [one.to for one in story.said if isinstance(one, fx.MoveLeader)]


def starts(story: Story) -> int:
    return story.count(fx.StartLoad)


def quiet(story: Story, span_s: float) -> Story:
    """Advance with healthy samples and no leader change."""
    return story.quiet(span_s, fsync_s=0.0)


def carried(story: Story) -> Story:
    """Run the step that has just started, up to its proof."""
    index = story.state.step_index
    story.created(index).seen().finished(index=index).proven()
    return quiet(story, 2.5)


def begun(plan: Plan) -> Story:
    return quiet(Story(plan).arm(), 2.25)


def test_load_starts_when_the_leader_was_seen_and_has_settled() -> None:
    story = begun(led("n1"))
    assert (orders(story), story.stage, starts(story)) == (["n1"], Stage.MOVING, 0)
    quiet(story, 3.0)
    assert starts(story) == 0
    quiet(moved(story, "cp", "n1"), SETTLE_S - 0.25)
    assert starts(story) == 0
    assert starts(quiet(story, 0.5)) == 1


def test_never_while_load_is_on_and_given_back_at_the_end() -> None:
    story = begun(led("n1", "n2"))
    quiet(moved(story, "cp", "n1"), SETTLE_S)
    story.created().seen()
    assert orders(quiet(story, 5.0).finished()) == ["n1"], "not before its death is proven"
    assert orders(quiet(story.proven(), 2.5)) == ["n1", "n2"]
    carried(quiet(moved(story, "n1", "n2"), SETTLE_S))
    assert (orders(story), story.stage) == (["n1", "n2", "cp"], Stage.MOVING)
    quiet(moved(story, "n2", "cp"), SETTLE_S)
    assert story.is_at(Stage.CLEANING)
    assert story.cleaned().exit_code == ExitCode.PASS
    assert summary(story).endswith("pass; etcd leader is cp, as before")


def summary(story: Story) -> str:
    (text,) = [one.summary for one in story.said if isinstance(one, fx.Finish)]
    return text


def test_what_was_not_given_back_is_told_and_is_no_pass() -> None:
    story = begun(led("n1"))
    carried(quiet(moved(story, "cp", "n1"), SETTLE_S))
    moved(story, "n1", "n1", "refused")
    assert quiet(story, 1.0).cleaned().exit_code == ExitCode.INCONCLUSIVE
    assert orders(story) == ["n1", "cp"], "once"
    assert summary(story).endswith("; etcd leader is now n1 (cp was leader before this run)")


def test_it_is_given_back_before_a_phase_that_has_nothing_to_do_with_it() -> None:
    story = begun(led("n1", "", phases="ab"))
    carried(quiet(moved(story, "cp", "n1"), SETTLE_S))
    assert (orders(story), starts(story)) == (["n1", "cp"], 1)
    quiet(moved(story, "n1", "cp"), SETTLE_S)
    assert starts(story) == 2


@pytest.mark.parametrize("silent", [True, False])
def test_a_move_that_was_refused_or_not_seen_voids_the_step_and_ends_its_phase(
    silent: bool,
) -> None:
    story = begun(led("n1", "n2", "", phases="aab"))
    if silent:
        quiet(story, ANSWER_S + 0.5)
    else:
        moved(story, "cp", "cp", "bad leader transferee")
    (skipped,) = [one for one in story.said if isinstance(one, fx.SkipPhase)]
    why = f"no transfer result within {ANSWER_S:.0f} s" if silent else "bad leader transferee"
    assert (skipped.phase, skipped.why) == ("a", f"etcd leader transfer to n1 failed: {why}")
    assert starts(story) == 0
    carried(quiet(story, 2.5))
    assert [one.step.index for one in story.said if isinstance(one, fx.StartLoad)] == [2]
    assert story.cleaned().exit_code == ExitCode.INCONCLUSIVE


def test_where_no_phase_could_begin_nothing_was_started() -> None:
    story = begun(led("n1", "n2"))
    quiet(moved(story, "cp", "cp", "refused"), 2.5)
    assert (story.exit_code, starts(story)) == (ExitCode.REFUSED, 0)
    assert summary(story).startswith("nothing was started: no phase could start; etcd leader is cp")


def test_a_first_start_that_was_dropped_is_a_refusal_after_a_void_phase_too() -> None:
    story = begun(led("n1", "", phases="ab"))
    quiet(moved(story, "cp", "cp", "refused"), 2.5)
    assert starts(story) == 1
    story.tell(ev.StartDropped(story.at_s, 1, "no thread", 0))
    assert (story.exit_code, story.count(fx.StopLoad)) == (ExitCode.REFUSED, 0)


def test_the_ordered_change_is_no_breach_and_any_other_is() -> None:
    """Twice within five minutes, where the gate allows one."""
    story = begun(led("n1", "n2"))
    for was, now in (("cp", "n1"), ("n1", "n2")):
        for member in MEMBERS:
            story.sample(1.0, CHANGES, member)
        carried(quiet(moved(story, was, now), SETTLE_S))
    assert story.state.stop is None
    story = begun(led("n1", "n2"))
    for _ in range(3):
        story.sample(1.0, CHANGES, "n1")
    assert story.state.stop is not None
    story = begun(led("n1", "n2")).sample(1.0, CHANGES, "far").sample(1.0, CHANGES, "far")
    assert story.state.stop is not None, "a bystander's leader changes are never discounted"


def test_nothing_is_excused_where_nothing_moved_or_load_is_on() -> None:
    story = begun(led("cp", "cp"))
    moved(story, "cp", "cp")
    assert story.state.lead.excused == frozenset()
    story = begun(led("n1"))
    quiet(moved(story, "cp", "n1"), SETTLE_S)
    assert (story.stage, story.state.lead.excused) == (Stage.STARTING, frozenset())


@pytest.mark.parametrize(("previous", "problem"), [("n1", ""), (None, "they do not agree"), ("cp", "no")])
def test_a_change_that_nobody_ordered_counts_once_it_is_known_that_nothing_was_moved(
    was: str | None, problem: str
) -> None:
    """The change happened between the request and the leader query."""
    story = begun(led("n1", "n2"))
    story.sample(1.0, CHANGES, "cp").sample(1.0, CHANGES, "cp")
    assert story.is_at(Stage.MOVING)
    moved(story, was, was, problem).tick()
    assert "etcd_leader_changes_count at cp is 2" in summary(story)


def test_an_abort_moves_nothing_and_says_who_leads() -> None:
    story = begun(led("n1", "n2"))
    quiet(moved(story, "cp", "n1"), SETTLE_S)
    story.created().seen().stop().proven().cleaned()
    assert (story.exit_code, orders(story)) == (ExitCode.INTERRUPTED, ["n1"])
    assert summary(story).endswith("by hand; etcd leader is now n1 (cp was leader before this run)")


def test_an_abort_does_not_wait_for_a_move() -> None:
    story = begun(led("n1", "n2"))
    assert story.stop().exit_code == ExitCode.INTERRUPTED
    assert summary(story) == "nothing was started: by hand; etcd leader may now be n1"
    assert moved(story, "cp", "n1").last == ()


def test_an_answer_to_another_order_is_none() -> None:
    story = begun(led("n1"))
    story.tell(ev.LeaderMoved(story.at_s, "n2", "cp", "n2"))
    assert quiet(story, SETTLE_S + 1.0).is_at(Stage.MOVING)


def test_load_that_shows_up_while_the_leader_moves_stops_the_run() -> None:
    story = begun(led("n1", "n2"))
    carried(quiet(moved(story, "cp", "n1"), SETTLE_S))
    assert story.is_at(Stage.MOVING)
    assert story.proven(NODES[0], state=HostState.SURVIVORS).is_at(Stage.ABORTING)
