"""The speed table: ratios against their limits, failed trials, and options that protect the recorded results."""

import os

import pytest

from bench.abort import results
from bench.abort.hosts import require_isolation
from bench.abort.run import main
from bench.abort.speed_targets import SpeedRow, evaluate_speed_targets


@pytest.mark.parametrize(
    ("row", "measured_ms", "baseline_ms", "summary", "met"),
    [
        ("crowded-cold", [1, 80, 900], [10, 10, 10], "80 ms", True),
        ("crowded-cold", [81], [10], "81 ms", False),
        ("armed", [51], [100], "51 ms", False),
        ("cold", [151], [100], "151 ms", False),
        ("steady", [660], [60000], "1.10% of a core", False),
        ("scan", [900], [10], "900 ms", None),
        ("crowded-armed", [900], [10], "900 ms", None),
        ("cold", [1, 1, None], [10, 10, 10], "1 of 3 trials failed", False),
        ("cold", [1, 1], [10, None], "1 of 2 baseline trials failed", None),
    ],
)
def test_target_is_met_only_by_complete_trials_within_the_limit(row, measured_ms, baseline_ms, summary, met):
    comparison = {"case": "planted", "measured_ms": measured_ms, "baseline_ms": baseline_ms}
    targets = evaluate_speed_targets({"speed": {row: {"comparisons": [comparison], "made": {"revision": "a"}}}})
    assert [(target.measured, target.met) for target in targets if "planted" in target.label] == [(summary, met)]


def test_unmeasured_rows_are_listed_without_a_verdict():
    assert [target.met for target in evaluate_speed_targets({})] == [None] * len(SpeedRow)


@pytest.mark.parametrize(
    ("option", "advice"), [("--scale=0.1", "Add --out"), ("--rows=warm", "Choose from"), ("--steady-s=0", "Choose 1")]
)
def test_bad_option_is_refused_with_advice(option, advice, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["table", option])
    assert advice in capsys.readouterr().err


def test_another_results_file_leaves_the_page_unchanged(tmp_path):
    page = results.PAGE.read_text()
    assert main(["table", "--out", str(tmp_path / "results.json")]) == 0
    assert results.PAGE.read_text() == page


def test_host_that_sees_this_machines_processes_is_refused():
    with pytest.raises(RuntimeError, match="shares /proc"):
        require_isolation(os.getpid())
