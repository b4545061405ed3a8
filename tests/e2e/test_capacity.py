"""The built-in suites give answers on a healthy lab, and the same answers each time."""

import pytest

from tests.e2e.capacity import limit_cpu, run_suite, write_variant

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(3600)]

REPEATS = 5
PLACEMENT_QUOTA_CORES = 0.5
"""It leaves the other nodes enough of two cores."""
NODES = ("node1", "node2", "node3")


def summarize_run(run, measurement):
    entry = run.find_measurement(measurement) or {}
    return {
        "exit_code": run.exit_code,
        "took_s": run.took_s,
        "steal_ratio": run.steal_ratio,
        "causes": run.list_causes(),
        **{key: entry.get(key) for key in ("value", "low", "high")},
    }


def test_evidence_placement(lab, tmp_path, record):
    """1 % of a core stands for no load: a step must start a process."""
    suites = {"saturated": "cpu-placement", "idle": write_variant(tmp_path, "cpu-placement", params={"cpu": "10m"})}
    with limit_cpu(lab, NODES, PLACEMENT_QUOTA_CORES):
        runs = {
            name: [summarize_run(run_suite(lab, suite), "leader_against_follower_ratio") for _ in range(REPEATS)]
            for name, suite in suites.items()
        }
    record({"quota_cores": PLACEMENT_QUOTA_CORES, "runs": runs})
    assert [run for group in runs.values() for run in group if run["exit_code"]] == []
    assert sum(run["low"] > 1 for run in runs["saturated"]) >= REPEATS - 1
    assert [run for run in runs["idle"] if not run["low"] <= 1 <= run["high"]] == []
