"""How long preflight takes on a healthy lab: `make experiment NAME=preflight`."""

import time
from statistics import median

import pytest

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(180, func_only=True)]

REPEATS, TARGET_S = 5, 10.0
"""The target is for three hosts; the lab has four."""


def time_preflight_s(lab):
    started_s = time.monotonic()
    result = lab.stressor("preflight")
    assert result.returncode == 0, result.stdout
    return round(time.monotonic() - started_s, 1)


def test_evidence_preflight(bed, record):
    times_s = [time_preflight_s(bed) for _ in range(REPEATS)]
    record({"hosts": len(bed.inventory.hosts), "times_s": times_s, "target_s": TARGET_S})
    assert median(times_s) < TARGET_S
