"""The conditions that invalidate a step."""

from dataclasses import replace

import pytest

from stressor.core.evidence import StepEvidence, Window
from stressor.core.validity import flaws, leaders, silence
from stressor.findings import judge
from stressor.model import LoadResult, Verdict
from tests.findings.phases import phase, series, step

GOOD = step(0, ["n1", "n2"])
SECONDS = [float(second) for second in range(60)]


def test_a_step_whose_load_was_there_counts() -> None:
    assert flaws(phase("cpu", [GOOD]), GOOD) == ()
    assert judge(phase("other", [GOOD])).verdict is Verdict.PASS


@pytest.mark.parametrize(
    ("bad", "reason"),
    [
        (replace(GOOD, stopped=True), "the run was stopped during this step"),
        (replace(GOOD, stopped=True, results=()), "the run was stopped during this step"),
        (replace(GOOD, held=None), "no load was held"),
        (replace(GOOD, results=GOOD.results[:1]), "no result from n2"),
        (replace(GOOD, seen={"n1": 3}), "n2: no guard saw the load"),
        (
            replace(GOOD, results=(GOOD.results[0], LoadResult("n2", Verdict.UNKNOWN, {}, ("x",)))),
            "n2: x",
        ),
    ],
)
def test_a_step_without_its_load_is_void(bad: StepEvidence, flaw: str) -> None:
    one = phase("cpu", [bad])
    assert flaws(one, bad) == (flaw,)
    result = judge(one)
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, (f"step 0: {flaw}",))


def test_a_leader_that_moves_voids_the_step() -> None:
    first = series("etcd_is_leader", "n1", {at: float(at < 40) for at in SECONDS})
    second = series("etcd_is_leader", "n2", {at: float(at >= 40) for at in SECONDS})
    one = phase("cpu", [GOOD], [first, second])
    assert leaders(one, Window(30.0, 39.0)) == {"n1"}
    assert flaws(one, GOOD) == ("etcd's leader moved between n1 and n2",)
    changes = series("etcd_leader_changes_count", "n3", {at: float(at == 41) for at in SECONDS})
    assert flaws(phase("cpu", [GOOD], [changes]), GOOD) == ("etcd's leader changed",)


def test_a_neighbours_etcd_has_a_leader_of_its_own() -> None:
    own = [series("etcd_is_leader", node, dict.fromkeys(SECONDS, 1.0)) for node in ("n1", "far")]
    one = phase("cpu", [GOOD], own)
    assert flaws(one, GOOD) == ()
    assert leaders(one, Window(30.0, 39.0)) == {"n1", "far"}


def test_a_move_is_seen_by_one_member_too() -> None:
    """The other member stopped responding."""
    last = series("etcd_is_leader", "n2", {at: float(at >= 40) for at in SECONDS})
    assert flaws(phase("cpu", [GOOD], [last]), GOOD) == ("etcd's leader moved",)


def test_silence_is_counted_by_good_readings() -> None:
    window = Window(0.0, 10.0)
    some = series("apiserver_readyz_s", "n1", {at: 0.01 if at < 4 else None for at in SECONDS})
    assert silence(some, window) == "apiserver_readyz_s of n1: 4 of 10 readings"
    assert silence(some, Window(0.0, 4.0)) == ""
    assert silence(some, Window(70.0, 70.1)) == "apiserver_readyz_s of n1: 0 of 0 readings"


def test_no_steps_are_no_pass() -> None:
    assert judge(phase("other", [])).verdict is Verdict.UNKNOWN
