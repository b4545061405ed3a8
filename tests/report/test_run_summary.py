"""The final summary of a run."""

from dataclasses import replace

import pytest

from stressor.controller.effects import Finish
from stressor.report.model import RecoveryFact
from stressor.report.text import render_run_summary


@pytest.mark.parametrize(
    ("finish", "expected"),
    [
        (Finish(0, "all steps ended by themselves: pass"), ["PASS  exit code 0", "report r1"]),
        (Finish(99, "stopped, every host proven clean: x"), ["FAIL  exit code 99", "report r1"]),
        (Finish(98, "NOT PROVEN DEAD on n1: x"), ["UNKNOWN  exit code 98", "abort --run r1"]),
    ],
)
def test_summary_verdict_and_next_command_come_last(finish: Finish, expected: list[str]) -> None:
    rule, summary, verdict, next_line = render_run_summary("r1", finish)
    assert set(rule) == {"-"}
    assert summary == f"summary   {finish.summary}"
    assert verdict == f"VERDICT   {expected[0]}"
    assert next_line == f"NEXT      stressor {expected[1]}"


LOST = RecoveryFact("lost", "n2, n3 without a leader", None, "stressor recover --cluster c")


def test_etcd_recovery_is_shown_before_the_verdict() -> None:
    finish = Finish(99, "stopped, every host proven clean: x")
    recovered = replace(LOST, verdict="recovered", levels=("R2 n2, n3: done",), next_command="")
    output = list(render_run_summary("r1", finish, recovered))
    assert " ".join(" ".join(output[2:-2]).split()) == (
        "ETCD no quorum at the end of the run (n2, n3 without a leader); recovered R2 n2, n3: done"
    )
    assert output[-2:] == ["VERDICT   FAIL  exit code 99", "NEXT      stressor report r1"]
    output = list(render_run_summary("r1", finish, replace(LOST, verdict="plan for R2, nothing was done")))
    assert output[-1] == "NEXT      stressor recover --cluster c"


def test_abort_outranks_recover_as_next_command() -> None:
    output = list(render_run_summary("r1", Finish(98, "NOT PROVEN DEAD on n1"), LOST))
    assert output[-1] == "NEXT      stressor abort --run r1"


def test_control_characters_from_hosts_are_escaped() -> None:
    lines = list(render_run_summary("r1", Finish(98, "NOT PROVEN DEAD on n1: \x1b[2J " + "word " * 40)))
    assert all(line.isprintable() and len(line) <= 80 for line in lines)
