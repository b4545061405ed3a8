"""The proving stage, and which of a host's reports counts."""

import pytest

from stressor.core import effects as fx
from stressor.core.state import Stage
from stressor.errors import ExitCode
from stressor.model import HostState, StopReason
from stressor.testing.story import Story, a_plan, one_step


def finish_near_deadline() -> Story:
    """The API reports the load as ended half a second before its deadline."""
    story = Story().to_loading().quiet(59.25).finished().proven("cp", "n2")
    assert story.is_at(Stage.PROVING)
    return story


def list_stop_reasons(story: Story) -> list[StopReason]:
    return [effect.reason for effect in story.said if isinstance(effect, fx.StopLoad)]


def test_i2_survivors_are_killed_at_the_deadline() -> None:
    story = finish_near_deadline().proven("n1", state=HostState.SURVIVORS)
    assert list_stop_reasons(story.quiet(0.25)) == []
    assert list_stop_reasons(story.quiet(0.75)) == [StopReason.LEFTOVERS]


def test_i2_silent_host_gets_little_time_past_the_deadline() -> None:
    story = finish_near_deadline()
    assert list_stop_reasons(story.quiet(3.0)) == []
    assert list_stop_reasons(story.quiet(1.0)) == [StopReason.LEFTOVERS]


def test_a_proof_may_come_after_the_deadline() -> None:
    assert finish_near_deadline().quiet(2.0).proven("n1").is_at(Stage.COOLING)


def test_host_first_asked_after_the_deadline_gets_the_full_limit() -> None:
    story = Story().to_starting().created().finished().quiet(63.0)
    assert story.state.arrivals_until_s is None
    assert story.quiet(8.0).proven().is_at(Stage.COOLING)


@pytest.mark.parametrize("between", [HostState.SURVIVORS, HostState.UNREACHABLE])
def test_i5_delayed_proof_does_not_replace_later_survivors(between: HostState) -> None:
    story = Story().to_loading().stop().proven("cp", "n2").tick(5.0)
    story.proven("n1", state=HostState.SURVIVORS, took_s=1.0).proven("n1", state=between, took_s=1)
    assert story.proven("n1", took_s=5.0).is_at(Stage.ABORTING)
    assert story.tick(30.0).cleaned().exit_code == ExitCode.NOT_PROVEN_DEAD


def test_outdated_proof_is_requested_again_immediately() -> None:
    """A guard's own kill, reported over a stalled channel, looks like the answer to a later request."""
    story = Story().to_loading().stop().proven("cp", "n2").tick(6.0)
    story.proven("n1", state=HostState.SURVIVORS, took_s=0.3).proven("n1", took_s=0.9)
    assert story.last == (fx.ProveClean(("n1",)),)
    story.tick(0.5).proven("n1", took_s=0.5)
    assert story.cleaned().exit_code == ExitCode.INTERRUPTED


def test_later_scan_of_the_same_kill_proves_survivors_dead() -> None:
    story = Story().to_loading().tick(0.25).stop().proven("cp", "n2").tick(0.25)
    story.proven("n1", state=HostState.SURVIVORS, took_s=0.2, uptime_s=900.2).tick(0.75)
    story.proven("n1", took_s=1.0, uptime_s=900.9)
    assert story.cleaned().exit_code == ExitCode.INTERRUPTED


def test_i5_delayed_proof_does_not_start_the_next_step() -> None:
    story = Story().to_loading().finished().proven("cp", "n2").quiet(3.0)
    story.proven("n1", state=HostState.SURVIVORS, took_s=1.0)
    assert story.proven("n1", took_s=3.0).is_at(Stage.PROVING)


def test_i2_empty_scans_are_not_trusted_at_the_deadline() -> None:
    """The API reports load as ended that no guard saw, so the controller waits for late pods."""
    story = Story(a_plan(one_step(deadline_s=20.0))).to_starting().created().finished()
    assert story.quiet(19.0).count(fx.ProveClean) == 0
    assert story.quiet(2.0).count(fx.ProveClean) > 0
    assert story.proven("n2").quiet(1.0).is_at(Stage.PROVING)
    assert list_stop_reasons(story.proven("n1", state=HostState.SURVIVORS)) == [StopReason.LEFTOVERS]
