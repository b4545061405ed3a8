"""The experiment `regression` without a lab: its targets on invented results, and its replay of released runs."""

from dataclasses import replace
from pathlib import Path

import pytest

from scripts.pages import regression as page
from tests.compat.workspace import FOURTH_RELEASE, open_workspace
from tests.e2e.regression import recording, replay
from tests.e2e.regression.attempts import Attempt, list_remaining_runs, save_attempt

CAUSE = "kubelet v1.32.3 -> v1.33.4: kubelet.(*Kubelet).getAlloc\n  atedPods"


def build_data() -> dict:
    nights = [{"kubelet": name, "exit_code": 0, "messages": [], "duration_s": 240.0} for name in page.NIGHTS]
    nights[3] |= {"exit_code": 6, "messages": [{"event": "regression_suspected"}]}
    nights[4] |= {"exit_code": 8, "messages": [{"event": "regression_confirmed"}]}
    nights[5]["exit_code"] = 8
    nights[6]["messages"] = [{"event": "regression_resolved"}]
    pairs = {
        "regressed": [{"exit_code": 8, "worse": [page.ALLOCATION]} for _ in range(4)],
        "healthy": [{"exit_code": 8, "worse": ["pod-fill/startup_mean_s"]} for _ in range(10)],
        "profiles": [{"output": CAUSE}],
    }
    runs = [
        {"kubelet": page.HEALTHY, "mode": mode, "metrics": {page.ALLOCATION: count, "pod-fill/startup_mean_s": start_s}}
        for mode, count, start_s in (("quiet", 100, 1.0), ("busy", 102, 2.0), ("slow", 90, None))
    ]
    return {"runs": runs, "pairs": pairs, "nights": nights}


def test_expected_result_meets_every_target() -> None:
    assert [case.evaluate(build_data()) for case in page.CASES] == [
        ("suspected, confirmed and resolved; exit codes 0 0 0 6 8 8 0", True),
        ("right in 15 of 15 pairs", True),
        ("counts 1.02, start time 2.00", None),
        ("0.90", None),
        ("240 s", True),
    ]


@pytest.mark.parametrize(
    ("number", "change"),
    [
        (3, {"exit_code": 8}),
        (2, {"messages": [{"event": "regression_suspected"}]}),
        (4, {"messages": []}),
        (5, {"exit_code": 0}),
        (6, {"messages": [{"event": "regression_resolved"}]}),
        (7, {"exit_code": 8}),
    ],
)
def test_one_wrong_night_misses_the_target(number: int, change: dict) -> None:
    data = build_data()
    data["nights"][number - 1] |= change
    assert page.evaluate_nights(data)[1] is False


@pytest.mark.parametrize(
    ("group", "change"),
    [
        ("regressed", {"exit_code": 0}),
        ("regressed", {"worse": ["pod-fill/startup_mean_s"]}),
        ("healthy", {"worse": ["api/apiserver_allocated_per_request_bytes"]}),
        ("profiles", {"output": "wait.BackoffUntil"}),
    ],
)
def test_one_wrong_comparison_misses_the_target(group: str, change: dict) -> None:
    data = build_data()
    data["pairs"][group][0] |= change
    assert page.evaluate_comparisons(data)[1] is False


def test_one_long_night_misses_the_target() -> None:
    data = build_data()
    data["nights"][4]["duration_s"] = 361.0
    assert page.evaluate_duration(data)[1] is False


def test_missing_pairs_miss_the_target() -> None:
    data = build_data()
    data["pairs"]["regressed"].clear()
    assert page.evaluate_comparisons(data)[1] is False


def test_only_a_night_whose_run_did_not_complete_is_repeated(tmp_path: Path) -> None:
    save_attempt(tmp_path, Attempt(1, "1.32.3", "quiet", "c", ["r1"], run_exit_code=0, exit_code=1))
    save_attempt(tmp_path, Attempt(2, "1.32.3", "quiet", "c", ["r2"], run_exit_code=99, exit_code=99))
    save_attempt(tmp_path, Attempt(3, "1.32.3", "quiet", "c"))
    assert list_remaining_runs(tmp_path) == page.PLAN[1:]


@pytest.mark.slow
def test_stored_runs_are_replayed_through_nightly_and_compare(tmp_path: Path) -> None:
    with open_workspace(tmp_path, release=FOURTH_RELEASE):
        assert recording.list_unclaimed_runs(tmp_path) == ["r7fe15f", "r16fb05", "r4d4deb", "ra114a9"]
        night = Attempt(1, page.HEALTHY, "night", "c", ["r16fb05"], run_exit_code=0, exit_code=0, duration_s=60.0)
        save_attempt(tmp_path, night)
        save_attempt(tmp_path, Attempt(2, page.HEALTHY, "night", "c", exit_code=3))
        save_attempt(tmp_path, replace(night, number=3, runs=["ra114a9"], run_exit_code=7))
        save_attempt(tmp_path, replace(night, number=4, mode="quiet"))
        save_attempt(tmp_path, replace(night, number=5, mode="busy", runs=["ra114a9"]))

        data = replay.evaluate_directory(tmp_path)

    quiet, failed = data["nights"]
    assert (quiet["exit_code"], quiet["messages"]) == (0, []), quiet["output"]
    assert (failed["exit_code"], failed["messages"][0]["event"]) == (7, "run_failed")
    assert [attempt["exit_code"] for attempt in data["incomplete"]] == [3]
    pairs = [(pair["before"], pair["after"]) for pair in data["pairs"]["healthy"]]
    assert pairs == [("r16fb05", "ra114a9"), ("ra114a9", "r16fb05")]
    assert data["pairs"]["healthy"][0]["worse"] == []
