"""On a healthy stock lab, the built-in suites are almost never inconclusive."""

import os
from statistics import median

import pytest

from scripts.pages.capacity import SLOW_BURST_CODE, evaluate_healthy
from scripts.pages.results import load_results
from tests.e2e.access import start_stock_lab
from tests.e2e.capacity import WORKER_QUOTA_CORES, WORKERS, limit_cpu, run_suite
from tests.support.provenance import read_commit

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(10800)]

RUNS_BY_SUITE = {
    "smoke": 2,
    "cpu": 2,
    "cpu-placement": 1,
    "memory": 2,
    "disk": 2,
    "network": 2,
    "api": 3,
    "control-plane": 1,
    "density": 3,
    "soak": 1,
    "soak-full": 1,
}
"""`isolation` is left out, because the lab cannot decide it: it has no storage system."""


def select_suites():
    """Return the suites of STRESSOR_SUITES, or all."""
    selection = os.environ.get("STRESSOR_SUITES")
    names = selection.split(",") if selection else list(RUNS_BY_SUITE)
    for name in names:
        if name not in RUNS_BY_SUITE:
            pytest.exit(f"STRESSOR_SUITES names {name!r}. Choose from {','.join(RUNS_BY_SUITE)}.", returncode=2)
    return names


def load_stored_suites():
    """Return the recorded suites. Each keeps its commit when others are measured again."""
    suites = {}
    for result in load_results("healthy"):
        for name, suite in result["figures"].items():
            suites[name] = {"commit": result["revision"], **suite}
    return suites


def measure_suite(lab, name):
    commit, runs, causes = read_commit(), [], []
    for _ in range(RUNS_BY_SUITE[name]):
        run = run_suite(lab, name, timeout_s=1500.0)
        runs.append(run)
        causes += run.list_causes()
    return {
        "commit": commit,
        "exit_codes": [run.exit_code for run in runs],
        "took_s": median(run.took_s for run in runs),
        "steal_ratios": [run.steal_ratio for run in runs],
        "causes": causes,
    }


def test_evidence_healthy(record):
    names, suites = select_suites(), load_stored_suites()
    lab = start_stock_lab()
    with limit_cpu(lab, WORKERS, WORKER_QUOTA_CORES):
        for name in names:
            suites[name] = measure_suite(lab, name)
    record(suites)
    text, is_met = evaluate_healthy(suites)
    assert is_met is not False, text
    if "density" in names:
        causes = [cause["code"] for cause in suites["density"]["causes"]]
        assert causes == [SLOW_BURST_CODE] * RUNS_BY_SUITE["density"]
