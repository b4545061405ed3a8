"""On a healthy stock lab, the built-in suites are almost never inconclusive."""

from statistics import median

import pytest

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
ANSWERS, INCONCLUSIVE = (0, 7), 6
"""7: a phase found the lab too slow, which is an answer."""


def test_evidence_healthy(record):
    lab = start_stock_lab()
    with limit_cpu(lab, WORKERS, WORKER_QUOTA_CORES):
        runs = {name: [run_suite(lab, name, timeout_s=900.0) for _ in range(n)] for name, n in RUNS_BY_SUITE.items()}
    codes = {name: [run.exit_code for run in group] for name, group in runs.items()}
    record({name: {"exit_codes": codes[name], "took_s": median(run.took_s for run in runs[name])} for name in runs})
    assert [code for group in codes.values() for code in group if code not in ANSWERS] in ([], [INCONCLUSIVE]), codes
