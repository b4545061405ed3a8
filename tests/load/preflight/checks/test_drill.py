"""The drill freshness check."""

from dataclasses import replace

import pytest

from stressor.base.common.checks import CheckLevel
from stressor.load.preflight.checks import guard
from stressor.load.preflight.checks.guard import CurrentAccess, DrilledBackstop, LastDrill

DAY_S = 86400.0
NOW_S = 1_800_000_000.0
HOST = CurrentAccess("n1", "aa")
FRESH = LastDrill("n1", NOW_S - 2 * DAY_S, ("cold", "guard", "script"), "aa")


@pytest.mark.parametrize(
    ("entry", "level", "text"),
    [
        (FRESH, CheckLevel.PASS, "3 abort methods verified 2.0 days ago"),
        (replace(FRESH, at_unix_s=NOW_S - 30 * DAY_S), CheckLevel.PASS, "30.0 days ago"),
        (replace(FRESH, at_unix_s=NOW_S - 31 * DAY_S), CheckLevel.FAIL, "31 days old"),
        (replace(FRESH, at_unix_s=NOW_S + DAY_S), CheckLevel.FAIL, "unknown: the last drill is dated in"),
        (replace(FRESH, access="bb"), CheckLevel.FAIL, "have changed since"),
        (replace(FRESH, methods=("cold", "guard")), CheckLevel.FAIL, "did not verify: script"),
        (replace(FRESH, host="n2"), CheckLevel.FAIL, "never been drilled"),
    ],
)
def test_drill_must_be_recent_complete_and_match_current_access(entry: LastDrill, level: CheckLevel, text: str) -> None:
    (finding,) = guard.check_drills((HOST,), (entry,), now_unix_s=NOW_S)
    assert finding.level is level
    assert text in finding.text
    assert level is CheckLevel.PASS or finding.remedy == "stressor drill"


TIMER = DrilledBackstop("timer", NOW_S - 2 * DAY_S, "aa")
HOST_WITH_BACKSTOPS = CurrentAccess("n1", "aa", (("timer", "aa"), ("route root@10.0.0.2:22", "r2")))
SECOND = DrilledBackstop("route root@10.0.0.2:22", NOW_S - DAY_S, "r2")


@pytest.mark.parametrize(
    ("tested", "level", "text"),
    [
        ((TIMER, SECOND), CheckLevel.PASS, "2 routes and backstops"),
        ((TIMER,), CheckLevel.WARN, "route root@10.0.0.2:22 (never)"),
        ((replace(TIMER, at_unix_s=NOW_S - 31 * DAY_S), SECOND), CheckLevel.WARN, "timer (31 days ago)"),
        ((replace(TIMER, at_unix_s=NOW_S + DAY_S), SECOND), CheckLevel.WARN, "timer (dated in the futu"),
        ((TIMER, replace(SECOND, access="r1")), CheckLevel.WARN, "10.0.0.2:22 (with different SSH settings)"),
    ],
)
def test_each_route_and_backstop_is_dated_separately(
    tested: tuple[DrilledBackstop, ...], level: CheckLevel, text: str
) -> None:
    drilled = replace(FRESH, tested_backstops=tested)
    (finding,) = guard.check_backstop_drills((HOST_WITH_BACKSTOPS,), (drilled,), now_unix_s=NOW_S)
    assert finding.level is level
    assert text in finding.text
    assert level is CheckLevel.PASS or finding.remedy == "stressor drill --backstops"
    (main_finding,) = guard.check_drills((HOST_WITH_BACKSTOPS,), (drilled,), now_unix_s=NOW_S)
    assert main_finding.level is CheckLevel.PASS


def test_undrilled_host_has_a_single_failure() -> None:
    assert guard.check_backstop_drills((HOST_WITH_BACKSTOPS,), (), now_unix_s=NOW_S) == ()
    (finding,) = guard.check_drills((HOST_WITH_BACKSTOPS,), (), now_unix_s=NOW_S)
    assert finding.level is CheckLevel.FAIL
