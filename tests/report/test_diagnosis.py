"""Text, JSON and exit code of a diagnosis."""

import json

import pytest

from stressor.core.diagnosis import diagnose
from stressor.core.member import Diagnosis, MemberFacts, Thread, Try
from stressor.errors import ExitCode
from stressor.report.diagnosis import as_json, exit_code, text
from tests.core.members import NOW_UNIX_S, counters, deaf, member

LONG = "\x1b[2Jslow fdatasync: took longer than expected " * 9
STOPPED = deaf("n2", threads=(Thread(812, "T", "do_signal_stop"),))
LOST = MemberFacts("n3", problem="no_route: no route to host")
SLOW = member("n1", counters=(counters(0.0), counters(5.0, fsync_sum_s=99.0)), log_tail=(LONG,))


def found(*facts: MemberFacts) -> Diagnosis:
    return diagnose(facts, now_unix_s=NOW_UNIX_S)


def screen(*facts: MemberFacts) -> list[str]:
    return text(found(*facts), facts, "lab").splitlines()


def test_the_verdict_and_the_next_command_come_last() -> None:
    lines = screen(member("n1"), STOPPED, member("n3"))
    assert lines[-2:] == [
        "VERDICT degraded: quorum holds, 3 voters",
        "next    stressor recover --cluster lab",
    ]
    assert "n2  wedged: stopped" in lines
    assert "    safe to kill: all its threads are stopped (T)" in lines


def test_80_columns_hold_whatever_a_host_says() -> None:
    own = deaf("n" * 99, log_tail=(LONG,), problem=LONG)
    lines = screen(SLOW, own, LOST)
    assert max(map(len, lines)) <= 80
    assert all(line.isprintable() for line in lines)


@pytest.mark.parametrize(
    ("facts", "code"),
    [
        ((member("n1"), member("n2"), member("n3")), ExitCode.PASS),
        ((member("n1"), STOPPED, member("n3")), ExitCode.FAILED),
        ((member("n1"), STOPPED, LOST), ExitCode.FAILED),
        ((member("n1"), member("n2"), LOST), ExitCode.INCONCLUSIVE),
        ((member("n1"),), ExitCode.INCONCLUSIVE),
        ((LOST,), ExitCode.INCONCLUSIVE),
    ],
)
def test_sick_beats_unknown_beats_healthy(facts: tuple[MemberFacts, ...], code: ExitCode) -> None:
    assert exit_code(found(*facts)) is code


def test_programs_get_verdict_findings_and_facts_without_command_lines() -> None:
    facts = (member("n1", linearizable=(Try(True, 0.5),)), STOPPED, LOST)
    said = json.loads(as_json(found(*facts), facts, "lab", 6.1234))
    assert (said["schema_version"], said["verdict"], said["exit_code"]) == (1, "fail", 7)
    assert said["next_command"] == "stressor recover --cluster lab"
    assert (said["took_s"], said["state"]) == (6.123, "degraded: quorum holds")
    second = said["members"][1]
    assert (second["state"], second["signs"]) == ("wedged: stopped", ["T"])
    assert second["facts"]["threads"][0]["wchan"] == "do_signal_stop"
    assert "argv" not in second["facts"]["processes"][0]
