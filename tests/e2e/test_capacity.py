"""The built-in suites give answers on a healthy lab, and the same answers each time."""

import pytest

from tests.e2e.capacity import limit_cpu, run_suite, write_variant

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(3600)]

REPEATS = 5
KNEE_QUOTA_CORES, HIGHER_QUOTA_CORES, PLACEMENT_QUOTA_CORES = 0.55, 0.825, 0.5
"""All leave the other nodes enough of two cores."""
KNEE_PERIOD_MS = 200
"""With a shorter period, bursts are throttled at any load, and latency rises gradually without a knee."""
NODES = ("node1", "node2", "node3")
LOADED_NODE = NODES[0]
"""The first control-plane node, which the suite `cpu` selects."""


def summarize_run(run, measurement):
    entry = run.find_measurement(measurement) or {}
    return {
        "exit_code": run.exit_code,
        "took_s": run.took_s,
        "steal_ratio": run.steal_ratio,
        "causes": run.list_causes(),
        **{key: entry.get(key) for key in ("value", "low", "high")},
    }


def test_evidence_knee(lab, tmp_path, record):
    light = write_variant(tmp_path, "cpu", ramp={"from": "5%", "to": "15%", "step": "10%", "resolution": "5%"})
    conditions = {
        "quota": (KNEE_QUOTA_CORES, "cpu", REPEATS),
        "higher_quota": (HIGHER_QUOTA_CORES, "cpu", 1),
        "light_load": (KNEE_QUOTA_CORES, light, REPEATS),
    }
    runs = {}
    for name, (cores, suite, count) in conditions.items():
        with limit_cpu(lab, (LOADED_NODE,), cores, "--period", KNEE_PERIOD_MS):
            runs[name] = [summarize_run(run_suite(lab, suite), "knee_cores") for _ in range(count)]
    quotas = {"quota_cores": KNEE_QUOTA_CORES, "higher_quota_cores": HIGHER_QUOTA_CORES, "period_ms": KNEE_PERIOD_MS}
    record({**quotas, "runs": runs})
    assert [run for group in runs.values() for run in group if run["exit_code"] or run["took_s"] > 300] == []
    knees = [run["value"] for run in runs["quota"]]
    assert None not in knees
    assert max(knees) - min(knees) <= 0.1 * KNEE_QUOTA_CORES
    assert runs["higher_quota"][0]["value"] > max(knees)
    assert [run["value"] for run in runs["light_load"]] == [None] * REPEATS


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
