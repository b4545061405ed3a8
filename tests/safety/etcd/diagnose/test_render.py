"""Text, JSON and exit code of a diagnosis."""

import json

import pytest

from stressor.base.errors import ExitCode
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.diagnose.render import get_diagnosis_exit_code, render_diagnosis_json, render_diagnosis_text
from stressor.safety.etcd.model.diagnosis import Diagnosis
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import RequestResult, ThreadState
from tests.support.etcd_members import NOW_UNIX_S, make_counters, make_member, make_unresponsive_member
from tests.support.line_width import find_wide_lines

LONG = "\x1b[2Jslow fdatasync: took longer than expected " * 9
STOPPED = make_unresponsive_member("n2", threads=(ThreadState(812, "T", "do_signal_stop"),))
LOST = MemberFacts("n3", problem="no_route: no route to host")
SLOW = make_member("n1", counters=(make_counters(0.0), make_counters(5.0, fsync_sum_s=99.0)), log_tail=(LONG,))


def diagnose_all(*facts: MemberFacts) -> Diagnosis:
    return diagnose_cluster(facts, now_unix_s=NOW_UNIX_S)


def render_lines(*facts: MemberFacts) -> list[str]:
    return render_diagnosis_text(diagnose_all(*facts), facts, "lab").splitlines()


def test_the_verdict_and_the_next_command_come_last() -> None:
    lines = render_lines(make_member("n1"), STOPPED, make_member("n3"))
    assert lines[-2:] == ["VERDICT degraded: quorum holds, 3 voters", "next    stressor recover --cluster lab"]
    assert "n2  wedged: stopped" in lines
    assert "    safe to kill: all its threads are stopped (T)" in lines


def test_long_or_unprintable_host_output_fits_80_columns() -> None:
    facts = make_unresponsive_member("n" * 99, log_tail=(LONG,), problem=LONG)
    lines = render_lines(SLOW, facts, LOST)
    assert find_wide_lines(lines) == []
    assert all(line.isprintable() for line in lines)


@pytest.mark.parametrize(
    ("facts", "code"),
    [
        ((make_member("n1"), make_member("n2"), make_member("n3")), ExitCode.PASS),
        ((make_member("n1"), STOPPED, make_member("n3")), ExitCode.FAILED),
        ((make_member("n1"), STOPPED, LOST), ExitCode.FAILED),
        ((make_member("n1"), make_member("n2"), LOST), ExitCode.INCONCLUSIVE),
        ((make_member("n1"),), ExitCode.INCONCLUSIVE),
        ((LOST,), ExitCode.INCONCLUSIVE),
    ],
)
def test_exit_code_ranks_failed_over_unknown_over_healthy(facts: tuple[MemberFacts, ...], code: ExitCode) -> None:
    assert get_diagnosis_exit_code(diagnose_all(*facts)) is code


def test_json_has_verdict_findings_and_facts_without_command_lines() -> None:
    facts = (make_member("n1", linearizable=(RequestResult(True, 0.5),)), STOPPED, LOST)
    document = json.loads(render_diagnosis_json(diagnose_all(*facts), facts, "lab", 6.1234))
    assert (document["schema_version"], document["verdict"], document["exit_code"]) == (1, "fail", 7)
    assert document["next_command"] == "stressor recover --cluster lab"
    assert (document["took_s"], document["state"]) == (6.123, "degraded: quorum holds")
    second = document["members"][1]
    assert (second["state"], second["signs"]) == ("wedged: stopped", ["T"])
    assert second["facts"]["threads"][0]["wchan"] == "do_signal_stop"
    assert "argv" not in second["facts"]["processes"][0]
