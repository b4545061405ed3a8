"""When and how often the controller kills over a new SSH connection."""

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.state import Stage
from stressor.core.stopping import BUDGET_S, CLEANING_LIMIT_S, COLD_AGAIN_S
from stressor.errors import ExitCode
from stressor.model import HostProof, HostState
from stressor.testing.story import HOSTS, Story, a_plan

MANY = (*HOSTS, *(f"w{n}" for n in range(197)))


def answered_cold(story: Story, host: str, state: HostState) -> Story:
    return story.tell(ev.HostProven(story.at_s, HostProof(host, state, took_s=0.0), cold=True))


def survived_while_cleaning() -> Story:
    story = Story().to_loading().stop().proven()
    assert story.is_at(Stage.CLEANING)
    return story.proven("n1", state=HostState.SURVIVORS)


def test_i5_survivors_that_are_told_while_cleaning_get_a_cold_kill_and_the_end_waits() -> None:
    story = survived_while_cleaning()
    assert story.last == (fx.ColdKill("n1"),)
    assert story.cleaned().tick().exit_code is None
    assert answered_cold(story, "n1", HostState.STOPPED).exit_code == ExitCode.INTERRUPTED


def test_i5_who_survives_that_too_is_not_proven_dead() -> None:
    story = answered_cold(survived_while_cleaning().cleaned(), "n1", HostState.SURVIVORS)
    assert (story.exit_code, story.count(fx.ColdKill)) == (ExitCode.NOT_PROVEN_DEAD, 1)
    assert fx.Disarm() not in story.said


def test_a_last_cold_kill_without_an_answer_keeps_no_run_from_its_end() -> None:
    story = survived_while_cleaning().cleaned().tick(CLEANING_LIMIT_S + 1)
    assert story.exit_code == ExitCode.NOT_PROVEN_DEAD


def test_a_proof_that_survivors_undo_is_followed_by_a_cold_kill_of_its_own() -> None:
    story = Story().to_loading().stop().proven("cp").tick(1.0)
    answered_cold(story, "n1", HostState.STOPPED).tick()
    assert story.proven("n1", state=HostState.SURVIVORS).last == (fx.ColdKill("n1"),)


def test_cold_kills_of_many_hosts_do_not_pile_up() -> None:
    story = Story(a_plan(guarded=MANY)).to_loading().stop().tick(1.0)
    assert story.count(fx.ColdKill) == len(MANY)
    assert story.tick(COLD_AGAIN_S + 1).last == ()
    assert answered_cold(story, "n1", HostState.UNREACHABLE).last == (fx.ColdKill("n1"),)
    assert story.tick(BUDGET_S).cleaned().exit_code == ExitCode.NOT_PROVEN_DEAD
