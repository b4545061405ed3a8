"""Tests for the benchmark targets: the worst case decides, and a missing result never passes."""

import pytest

from bench.abort.judge import ARMED, compute_worst_ms, evaluate_guard_cost
from scripts.pages.benchmarks import list_abort_rows
from scripts.pages.results import load_benchmark
from scripts.pages.summary import Status


def make_trial(p99_ms, missing=0):
    return {"acked": {"p99_ms": p99_ms, "missing": missing}}


def find_row(document, title):
    (row,) = [row for row in list_abort_rows(document) if title in row.title]
    return row


def test_worst_time_is_the_maximum():
    assert compute_worst_ms([make_trial(9), make_trial(10), make_trial(3)]) == 10


@pytest.mark.parametrize("trial", [make_trial(2, missing=1), {"error": "cut off"}])
def test_incomplete_trial_leaves_no_worst_time(trial):
    assert compute_worst_ms([make_trial(4), trial]) is None


@pytest.mark.parametrize(
    ("processes", "core_share", "memory_mib", "outcomes"),
    [(6, 0.009, 4.1, [True, False]), (6, 0.011, 4.0, [False, True]), (0, 0, 0, [None, None])],
)
def test_cost_of_a_running_guard_is_compared_with_its_limits(processes, core_share, memory_mib, outcomes):
    guard = {"guard_processes": processes, "guard_core_share": core_share, "guard_pss_mib": memory_mib}
    document = {"cost": {"one_host": guard, "made": {"revision": "a"}}}
    assert [result.met for result in evaluate_guard_cost(document)] == outcomes


def test_a_frozen_host_that_silences_a_healthy_one_is_a_miss():
    document = load_benchmark("abort")
    document["scenarios"]["two_frozen_hosts"]["clients"][ARMED[0]]["two_frozen"].append(make_trial(2, missing=1))
    assert find_row(document, "frozen").status is Status.MISSED


def test_guard_that_fails_on_a_host_that_cannot_fork_is_a_miss():
    document = load_benchmark("abort")
    document["scenarios"]["cannot_fork"]["clients"][ARMED[1]].append({"error": "cut off"})
    assert find_row(document, "cannot fork").status is Status.MISSED


def test_client_cost_names_unanswered_heartbeats():
    document = load_benchmark("abort")
    document["cost"]["all"]["openssh"]["client"] |= {"sent": 9, "answered": 8}
    assert "only 8 of 9 heartbeats" in find_row(document, "openssh").result
