"""On a healthy stock lab, the built-in suites are almost never inconclusive."""

from statistics import median

import pytest

from scripts.pages.capacity import DISK_SUITES
from tests.e2e.access import start_stock_lab
from tests.e2e.capacity import WORKER_QUOTA_CORES, WORKERS, limit_cpu, run_suite

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(7200)]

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
"""Every phase of staging-full but `isolation`, which the lab cannot decide: it has no storage system."""
PASSED, INCONCLUSIVE, FAILED = 0, 6, 7


def test_evidence_healthy(record):
    lab = start_stock_lab()
    with limit_cpu(lab, WORKERS, WORKER_QUOTA_CORES):
        runs = {name: [run_suite(lab, name, timeout_s=900.0) for _ in range(n)] for name, n in RUNS_BY_SUITE.items()}
    codes = {name: [run.exit_code for run in group] for name, group in runs.items()}
    record({name: {"exit_codes": codes[name], "took_s": median(run.took_s for run in runs[name])} for name in runs})
    unexpected = []
    for name, group in codes.items():
        expected = (PASSED, FAILED) if name in DISK_SUITES else (PASSED,)
        unexpected += [code for code in group if code not in expected]
    assert unexpected in ([], [INCONCLUSIVE]), codes
