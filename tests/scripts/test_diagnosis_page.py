"""The benchmark section of `make experiment NAME=diagnosis`, and the experiment's load cases."""

from collections import Counter
from random import Random

import pytest

from scripts.pages.diagnosis import evaluate_detection, evaluate_diagnosis
from tests.support.diagnosis_runs import RUNS, WEDGED_INDEX, WEDGED_RUNS, Wedge, evaluate_states, list_cases
from tests.support.etcd_loads import BOUNDS, LoadKind, draw_loads

HEALTHY_RUN = {
    "run": "0: slow fsyncs n1: 1.2 s at most",
    "wedge": None,
    "loads": ["slow fsyncs"],
    "took_s": 8.0,
    "tries": 1,
    "problem": None,
    "states": {"n1": "slow", "n2": "healthy", "n3": "healthy"},
    "answered": True,
    "named": None,
    "accused": [],
}
STARVED = {**HEALTHY_RUN, "states": {}, "answered": False, "took_s": 30.0, "tries": 2}
FALSE_POSITIVE = {"host": "n1", "state": "wedged", "evidence": ["no answer"], "signs": []}
WEDGED_RUN = {**HEALTHY_RUN, "wedge": "stopped", "named": False, "accused": [FALSE_POSITIVE], "run": "5: x"}


def test_inconclusive_run_accuses_no_member() -> None:
    assert evaluate_diagnosis({"of": 2, "runs": [HEALTHY_RUN, STARVED]}) == ("0 in 2 runs", True)


def test_false_positive_misses_the_target() -> None:
    data = {"of": 2, "runs": [HEALTHY_RUN, WEDGED_RUN]}
    assert evaluate_diagnosis(data) == ("1 in 2 runs", False)
    assert evaluate_detection(data) == ("0 of 1 members", None)


def test_incomplete_experiment_is_undecided() -> None:
    text, is_met = evaluate_diagnosis({"of": 120, "runs": [HEALTHY_RUN]})
    assert text.endswith("119 runs have no result")
    assert is_met is None


def test_load_is_the_same_each_time_and_bounded() -> None:
    assert list_cases() == list_cases()
    loads = [load for seed in range(300) for load in draw_loads(Random(seed))]
    assert {load.kind for load in loads} == set(LoadKind)
    for load in loads:
        low, high, _ = BOUNDS[load.kind]
        assert low * 0.99 <= load.amount <= high, load


def test_wedged_member_gets_no_extra_load() -> None:
    wedged = [case for case in list_cases() if case.wedge]
    assert (len(list_cases()), len(wedged)) == (RUNS + WEDGED_RUNS, WEDGED_RUNS)
    assert min(Counter(case.wedge for case in wedged).values()) >= 6
    assert not any(WEDGED_INDEX in load.members for case in wedged for load in case.loads)


@pytest.mark.parametrize(
    ("state", "signs", "wedge", "accused", "named"),
    [
        ("slow", [], None, 0, None),
        ("wedged, not yet proven", [], None, 1, None),
        ("leftover twin", ["T"], None, 1, None),
        ("wedged: stopped", ["T"], Wedge.STOPPED, 0, True),
        ("wedged: stopped", ["T"], Wedge.DISK, 0, False),
        ("unknown", [], Wedge.DISK, 0, None),
    ],
)
def test_any_wedged_state_on_a_working_member_is_a_false_positive(
    state: str, signs: list[str], wedge: Wedge | None, accused: int, named: bool | None
) -> None:
    result = evaluate_states([{"host": "n2", "state": state, "signs": signs}], wedge)
    assert (len(result["accused"]), result["named"]) == (accused, named)
