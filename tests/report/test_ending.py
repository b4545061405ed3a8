"""The final summary of a run."""

from dataclasses import replace

import pytest

from stressor.core.effects import Finish
from stressor.report.ending import ending
from stressor.report.facts import RecoveryFact


@pytest.mark.parametrize(
    ("finish", "said"),
    [
        (Finish(0, "all steps ended by themselves: pass"), ["PASS  exit code 0", "report r1"]),
        (Finish(99, "stopped, every host proven clean: x"), ["FAIL  exit code 99", "report r1"]),
        (Finish(98, "NOT PROVEN DEAD on n1: x"), ["UNKNOWN  exit code 98", "abort --run r1"]),
    ],
)
def test_summary_verdict_and_next_command_come_last(finish: Finish, said: list[str]) -> None:
    rule, summary, verdict, following = ending("r1", finish)
    assert set(rule) == {"-"}
    assert summary == f"summary   {finish.summary}"
    assert verdict == f"VERDICT   {said[0]}"
    assert following == f"NEXT      stressor {said[1]}"


LOST = RecoveryFact("lost", "n2, n3 without a leader", None, "stressor recover --cluster c")


def test_what_became_of_etcd_stands_beside_the_verdict() -> None:
    finish = Finish(99, "stopped, every host proven clean: x")
    done = replace(LOST, verdict="recovered", rungs=("R2 n2, n3: done",), next_command="")
    shown = list(ending("r1", finish, done))
    assert " ".join(" ".join(shown[2:-2]).split()) == (
        "ETCD no quorum at the end of the run (n2, n3 without a leader); recovered R2 n2, n3: done"
    )
    assert shown[-2:] == ["VERDICT   FAIL  exit code 99", "NEXT      stressor report r1"]
    shown = list(ending("r1", finish, replace(LOST, verdict="plan for R2, nothing was done")))
    assert shown[-1] == "NEXT      stressor recover --cluster c"


def test_load_that_may_be_alive_comes_before_etcd() -> None:
    shown = list(ending("r1", Finish(98, "NOT PROVEN DEAD on n1"), LOST))
    assert shown[-1] == "NEXT      stressor abort --run r1"


def test_what_a_host_said_moves_no_cursor() -> None:
    lines = list(ending("r1", Finish(98, "NOT PROVEN DEAD on n1: \x1b[2J " + "word " * 40)))
    assert all(line.isprintable() and len(line) <= 80 for line in lines)
