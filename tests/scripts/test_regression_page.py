"""The experiment `regression` without a lab: its targets on invented results, and its replay of released runs."""

from dataclasses import replace
from pathlib import Path

import pytest

from scripts.pages import regression as page
from tests.compat.workspace import FOURTH_RELEASE, open_workspace
from tests.e2e.regression import recording, replay
from tests.e2e.regression.attempts import Attempt, list_remaining_kubelets, save_attempt

CAUSE = "kubelet v1.32.3 -> v1.33.4: kubelet.(*Kubelet).getAlloc\n  atedPods"


def build_data() -> dict:
    nights = [{"kubelet": name, "exit_code": 0, "messages": [], "duration_s": 240.0} for name in page.list_kubelets()]
    nights[14]["messages"] = [{"event": "regression_suspected", "text": CAUSE}]
    nights[15] |= {"exit_code": 8, "messages": [{"event": "regression_confirmed", "text": CAUSE}]}
    nights[17]["messages"] = [{"event": "regression_resolved", "text": ""}]
    groups = {
        group: [{"exit_code": code, "output": CAUSE} for _ in range(count)]
        for group, code, count in (("regressed", 8, 4), ("same", 0, 6), ("fixed", 0, 4), ("healthy", 0, 182))
    }
    variation = {"a": {"coefficient_of_variation": 0.04}, "b": {"coefficient_of_variation": 0.11}}
    return {"nights": nights, "incomplete": [{}], "variation": variation, "comparisons": {"with_history": groups}}


def test_expected_result_meets_every_target() -> None:
    assert [case.evaluate(build_data()) for case in page.CASES] == [
        ("confirmed on its second night, after 14 quiet ones", True),
        ("right in 14 of 14 pairs", True),
        ("0 of 182 pairs", None),
        ("240 s", True),
    ]


@pytest.mark.parametrize(
    ("number", "change"),
    [
        (3, {"exit_code": 6}),
        (12, {"messages": [{"event": "regression_suspected"}]}),
        (15, {"messages": []}),
        (16, {"exit_code": 0}),
        (16, {"messages": [{"event": "regression_confirmed", "text": "v1.33.4: wait.BackoffUntil"}]}),
        (16, {"messages": [{"event": "regression_confirmed", "text": "getAllocatedPods"}]}),
        (17, {"messages": [{"event": "regression_resolved"}]}),
        (18, {"exit_code": 8}),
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
        ("regressed", {"output": ""}),
        ("same", {"exit_code": 6}),
        ("fixed", {"exit_code": 8}),
    ],
)
def test_one_wrong_comparison_misses_the_target(group: str, change: dict) -> None:
    data = build_data()
    data["comparisons"]["with_history"][group][0] |= change
    assert page.evaluate_comparisons(data)[1] is False


def test_one_long_night_misses_the_target() -> None:
    data = build_data()
    data["nights"][4]["duration_s"] = 481.0
    assert page.evaluate_duration(data)[1] is False


def test_missing_pairs_miss_the_target() -> None:
    data = build_data()
    data["comparisons"]["with_history"]["regressed"].clear()
    assert page.evaluate_comparisons(data)[1] is False


def test_only_a_night_whose_run_did_not_complete_is_repeated(tmp_path: Path) -> None:
    save_attempt(tmp_path, Attempt(1, "1.32.3", "c", ["r1"], run_exit_code=0, exit_code=1))
    save_attempt(tmp_path, Attempt(2, "1.32.3", "c", ["r2"], run_exit_code=99, exit_code=99))
    save_attempt(tmp_path, Attempt(3, "1.32.3", "c"))
    assert list_remaining_kubelets(tmp_path, page.list_kubelets(2)) == page.list_kubelets(1)


@pytest.mark.slow
def test_stored_runs_are_replayed_through_nightly_and_compare(tmp_path: Path) -> None:
    with open_workspace(tmp_path, release=FOURTH_RELEASE):
        assert recording.list_unclaimed_runs(tmp_path) == ["r7fe15f", "r16fb05", "r4d4deb", "ra114a9"]
        night = Attempt(1, page.HEALTHY, "c", ["r16fb05"], run_exit_code=0, exit_code=0, duration_s=60.0)
        save_attempt(tmp_path, night)
        save_attempt(tmp_path, Attempt(2, page.HEALTHY, "c", exit_code=3))
        save_attempt(tmp_path, replace(night, number=3, runs=["ra114a9"], run_exit_code=7))

        data = replay.evaluate_directory(tmp_path)

    quiet, failed = data["nights"]
    assert (quiet["exit_code"], quiet["messages"]) == (0, []), quiet["output"]
    assert (failed["exit_code"], [message["event"] for message in failed["messages"]]) == (7, ["run_failed"])
    assert [attempt["exit_code"] for attempt in data["incomplete"]] == [3]
    assert data["variation"]["density/startup_mean_s"]["coefficient_of_variation"] == pytest.approx(0.23, abs=0.02)
    for groups in data["comparisons"].values():
        assert [(pair["before"], pair["after"]) for pair in groups["same"]] == [
            ("r16fb05", "ra114a9"),
            ("ra114a9", "r16fb05"),
        ]
        assert groups["same"][0]["exit_code"] == 0, groups["same"][0]["output"]
