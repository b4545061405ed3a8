"""The controller paces API load, and grants nothing after a stop."""

import random
from itertools import pairwise

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.api_load import CREDIT_S, cycle
from stressor.core.state import Stage
from stressor.errors import ExitCode
from stressor.model import ApiVerb, StopReason, Verdict
from stressor.testing.story import NODES, Story, a_plan, one_step

STEP = one_step(kind="api", params={"requests_per_s": 10}, hold_s=6.0)


def loading() -> Story:
    story = Story(a_plan(STEP)).to_starting().created()
    assert story.is_at(Stage.LOADING)
    return story


def grants(story: Story) -> list[fx.GrantRequests]:
    return [one for one in story.said if isinstance(one, fx.GrantRequests)]


def test_i2_requests_are_granted_by_ticks_until_the_step_has_had_its_time() -> None:
    story = loading()
    assert grants(story) == []
    story.tick()
    assert grants(story) == [fx.GrantRequests(0, 2, story.at_s + CREDIT_S)]
    story.quiet(10.0)
    given = grants(story)
    assert sum(one.count for one in given) == 60
    assert [one.last for one in given] == [False] * (len(given) - 1) + [True]
    assert max(one.count for one in given) <= 3
    assert story.is_at(Stage.LOADING)
    assert story.finished().proven().quiet(3.0).cleaned().exit_code == ExitCode.PASS


def test_what_a_late_tick_has_missed_is_not_made_up_for() -> None:
    story = loading().tick(2.0)
    assert [one.count for one in grants(story)] == [10]
    assert sum(one.count for one in grants(story.quiet(6.0))) == 50


def test_i3_no_request_is_granted_after_a_stop_and_no_host_is_waited_for() -> None:
    story = loading().quiet(1.0).stop()
    before = len(grants(story))
    assert before == 4
    # API load cannot start late, so the first proof is final.
    assert story.quiet(1.0).proven().is_at(Stage.CLEANING)
    assert len(grants(story.quiet(5.0).cleaned())) == before
    assert story.exit_code == ExitCode.INTERRUPTED


def test_a_load_that_never_ends_meets_its_deadline() -> None:
    story = loading().quiet(60.5)
    assert story.state.stop is not None
    assert story.state.stop.reason is StopReason.DEADLINE


def test_clients_that_ended_before_all_were_ready_are_not_waited_for() -> None:
    """For example, no thread could be started for them."""
    story = Story(a_plan(STEP)).to_starting().finished(verdict=Verdict.UNKNOWN)
    assert story.created().is_at(Stage.PROVING)
    assert story.proven().quiet(3.0).cleaned().exit_code == ExitCode.INCONCLUSIVE


def test_nothing_is_granted_before_its_clients_are_ready_nor_to_other_load() -> None:
    assert grants(Story(a_plan(STEP)).to_starting().quiet(5.0)) == []
    assert grants(Story().to_loading().quiet(5.0)) == []


@pytest.mark.parametrize("seed", range(40))
def test_i2_i3_any_events_grant_no_more_than_was_asked_and_nothing_after_a_stop(seed: int) -> None:
    chance = random.Random(seed)
    second = one_step(1, kind="api", params={"requests_per_s": 40}, hold_s=2.0)
    story = Story(a_plan(STEP, second)).arm()
    for _ in range(400):
        story.quiet(chance.choice((0.25, 0.25, 1.0)))
        index = story.state.step_index
        told: ev.Event = chance.choice(
            (
                ev.LoadCreated(story.at_s, index),
                ev.LoadSeen(story.at_s, chance.choice(NODES), 0, ()),
                ev.Tick(story.at_s, 0.0),
                ev.StopRequested(story.at_s, StopReason.OPERATOR, "")
                if chance.random() < 0.02
                else ev.Tick(story.at_s, 0.0),
            )
        )
        story.tell(told)
        if story.is_at(Stage.LOADING) and chance.random() < 0.1:
            story.finished(index=index)
        if story.is_at(Stage.PROVING):
            story.proven()
        if story.state.stop is not None:
            assert not any(isinstance(one, fx.GrantRequests) for one in story.last)
    for step, most in ((0, 60), (1, 80)):
        assert sum(one.count for one in grants(story) if one.step == step) <= most


def test_the_mix_is_even_and_exact() -> None:
    found = cycle(0.6, 0.1)
    assert [found.count(one) for one in (ApiVerb.LIST, ApiVerb.WATCH, None)] == [60, 10, 30]
    at = [n for n, one in enumerate(found) if one is ApiVerb.WATCH]
    assert all(8 <= later - one <= 12 for one, later in pairwise(at))
    assert set(cycle(1.0, 0.0)) == {ApiVerb.LIST}
