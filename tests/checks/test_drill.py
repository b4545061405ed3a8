"""The drill freshness check."""

from dataclasses import replace

import pytest

from stressor.checks import drill
from stressor.checks.base import Level
from stressor.checks.drill import Drilled, Now, Rehearsed

DAY_S = 86400.0
NOW_S = 1_800_000_000.0
HOST = Now("n1", "aa")
FRESH = Drilled("n1", NOW_S - 2 * DAY_S, ("cold", "guard", "script"), "aa")


@pytest.mark.parametrize(
    ("entry", "level", "text"),
    [
        (FRESH, Level.PASS, "3 abort methods verified 2.0 days ago"),
        (replace(FRESH, at_unix_s=NOW_S - 30 * DAY_S), Level.PASS, "30.0 days ago"),
        (replace(FRESH, at_unix_s=NOW_S - 31 * DAY_S), Level.FAIL, "31 days old"),
        (replace(FRESH, at_unix_s=NOW_S + DAY_S), Level.FAIL, "unknown: the last drill is dated in"),
        (replace(FRESH, access="bb"), Level.FAIL, "have changed since"),
        (replace(FRESH, ways=("cold", "guard")), Level.FAIL, "did not verify: script"),
        (replace(FRESH, host="n2"), Level.FAIL, "never been drilled"),
    ],
)
def test_a_drill_is_fresh_whole_and_of_the_host_as_it_is(entry: Drilled, level: Level, text: str) -> None:
    (found,) = drill.judge((HOST,), (entry,), now_unix_s=NOW_S)
    assert found.level is level
    assert text in found.text
    assert level is Level.PASS or found.remedy == "stressor drill"


TIMER = Rehearsed("timer", NOW_S - 2 * DAY_S, "aa")
TALL = Now("n1", "aa", (("timer", "aa"), ("route root@10.0.0.2:22", "r2")))
SECOND = Rehearsed("route root@10.0.0.2:22", NOW_S - DAY_S, "r2")


@pytest.mark.parametrize(
    ("rehearsed", "level", "text"),
    [
        ((TIMER, SECOND), Level.PASS, "2 routes and backstops"),
        ((TIMER,), Level.WARN, "route root@10.0.0.2:22 (never)"),
        ((replace(TIMER, at_unix_s=NOW_S - 31 * DAY_S), SECOND), Level.WARN, "timer (31 days ago)"),
        ((replace(TIMER, at_unix_s=NOW_S + DAY_S), SECOND), Level.WARN, "timer (dated in the futu"),
        ((TIMER, replace(SECOND, access="r1")), Level.WARN, "10.0.0.2:22 (with different SSH settings)"),
    ],
)
def test_each_route_and_backstop_has_a_date_of_its_own(
    rehearsed: tuple[Rehearsed, ...], level: Level, text: str
) -> None:
    drilled = replace(FRESH, rehearsed=rehearsed)
    (found,) = drill.judge_backstops((TALL,), (drilled,), now_unix_s=NOW_S)
    assert found.level is level
    assert text in found.text
    assert level is Level.PASS or found.remedy == "stressor drill --backstops"
    (whole,) = drill.judge((TALL,), (drilled,), now_unix_s=NOW_S)
    assert whole.level is Level.PASS


def test_a_host_that_was_never_drilled_has_one_finding_and_that_is_a_failure() -> None:
    assert drill.judge_backstops((TALL,), (), now_unix_s=NOW_S) == ()
    (found,) = drill.judge((TALL,), (), now_unix_s=NOW_S)
    assert found.level is Level.FAIL
