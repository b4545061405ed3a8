"""The conditions that invalidate a step."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import (
    StepEvidence,
    TimeWindow,
    describe_missing_readings,
    find_etcd_leaders,
    find_invalid_reasons,
)
from tests.support.phase_evidence import build_phase, build_series, build_step

GOOD = build_step(0, ["n1", "n2"])
SECONDS = [float(second) for second in range(60)]


def test_step_with_complete_load_is_valid() -> None:
    assert find_invalid_reasons(build_phase("cpu", [GOOD]), GOOD) == ()
    assert evaluate_phase(build_phase("other", [GOOD])).verdict is Verdict.PASS


@pytest.mark.parametrize(
    ("bad", "reason"),
    [
        (replace(GOOD, stopped=True), "the run was stopped during this step"),
        (replace(GOOD, stopped=True, results=()), "the run was stopped during this step"),
        (replace(GOOD, held=None), "no load was held"),
        (replace(GOOD, results=GOOD.results[:1]), "no result from n2"),
        (replace(GOOD, seen={"n1": 3}), "n2: no guard saw the load"),
        (replace(GOOD, results=(GOOD.results[0], LoadResult("n2", Verdict.UNKNOWN, {}, ("x",)))), "n2: x"),
    ],
)
def test_step_without_load_is_invalid(bad: StepEvidence, reason: str) -> None:
    evidence = build_phase("cpu", [bad])
    assert find_invalid_reasons(evidence, bad) == (reason,)
    result = evaluate_phase(evidence)
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, (f"step 0: {reason}",))


def test_leader_change_invalidates_step() -> None:
    first = build_series("etcd_is_leader", "n1", {at: float(at < 40) for at in SECONDS})
    second = build_series("etcd_is_leader", "n2", {at: float(at >= 40) for at in SECONDS})
    evidence = build_phase("cpu", [GOOD], [first, second])
    assert find_etcd_leaders(evidence, TimeWindow(30.0, 39.0)) == {"n1"}
    assert find_invalid_reasons(evidence, GOOD) == ("etcd's leader moved between n1 and n2",)
    changes = build_series("etcd_leader_changes_count", "n3", {at: float(at == 41) for at in SECONDS})
    assert find_invalid_reasons(build_phase("cpu", [GOOD], [changes]), GOOD) == ("etcd's leader changed",)


def test_bystander_leader_is_not_a_leader_change() -> None:
    signals = [build_series("etcd_is_leader", node, dict.fromkeys(SECONDS, 1.0)) for node in ("n1", "far")]
    evidence = build_phase("cpu", [GOOD], signals)
    assert find_invalid_reasons(evidence, GOOD) == ()
    assert find_etcd_leaders(evidence, TimeWindow(30.0, 39.0)) == {"n1", "far"}


def test_leader_change_is_detected_from_one_member() -> None:
    """The other member stopped responding."""
    last = build_series("etcd_is_leader", "n2", {at: float(at >= 40) for at in SECONDS})
    assert find_invalid_reasons(build_phase("cpu", [GOOD], [last]), GOOD) == ("etcd's leader moved",)


def test_missing_readings_count_only_good_values() -> None:
    window = TimeWindow(0.0, 10.0)
    some = build_series("apiserver_readyz_s", "n1", {at: 0.01 if at < 4 else None for at in SECONDS})
    assert describe_missing_readings(some, window) == "apiserver_readyz_s of n1: 4 of 10 readings"
    assert describe_missing_readings(some, TimeWindow(0.0, 4.0)) == ""
    assert describe_missing_readings(some, TimeWindow(70.0, 70.1)) == "apiserver_readyz_s of n1: 0 of 0 readings"


def test_phase_without_steps_is_unknown() -> None:
    assert evaluate_phase(build_phase("other", [])).verdict is Verdict.UNKNOWN
