"""Load stops on every reachable host, whichever Kubernetes component is stopped or frozen."""

import os
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

import pytest

from stressor.lab.paths import resolve_lab_paths
from tests.e2e.abort_matrix import SEED, AbortCase, list_cases, run_case, sample_cases
from tests.e2e.access import start_stock_lab
from tests.e2e.conftest import open_launcher
from tests.e2e.harness import LabHarness, RunProcess
from tests.support.checkpoints import load_checkpoint, save_checkpoint

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

Launch = Callable[..., RunProcess]
SAMPLED = 2
LIMIT_S = 60.0 * float(os.environ.get("STRESSOR_EVIDENCE_MIN", "55"))
"""No new case starts after this long."""


@pytest.mark.parametrize("case", sample_cases(SAMPLED), ids=str)
def test_sampled_case_stops_load_within_its_bound(bed: LabHarness, launch: Launch, case: AbortCase) -> None:
    run_case(bed, launch, case)


@pytest.mark.evidence
@pytest.mark.lab(profile="stock")
@pytest.mark.timeout(LIMIT_S + 400)
def test_evidence_abort(tmp_path: Path, record: Callable[[object], None]) -> None:
    """Runs for up to an hour, and resumes at the same commit. A failing case is recorded and the rest continue."""
    bed = start_stock_lab()
    folder, end_s = resolve_lab_paths().state / "evidence", time.monotonic() + LIMIT_S
    done = load_checkpoint(folder, "abort")
    for case in list_cases():
        if str(case) not in done and time.monotonic() < end_s:
            (logs := tmp_path / str(case)).mkdir()
            done[str(case)] = try_case(bed, logs, case)
            print(case, done[str(case)], flush=True)
            save_checkpoint(folder, "abort", done)
    results = [done[str(case)] for case in list_cases() if str(case) in done]
    record({"seed": SEED, "of": len(list_cases()), "cases": results})
    assert [entry["case"] for entry in done.values() if entry["problem"]] == []


def try_case(bed: LabHarness, logs: Path, case: AbortCase) -> dict[str, object]:
    """Run a case and return its result or its failure. Heals the lab afterwards."""
    result = {"case": str(case), **asdict(case), "problem": None}
    try:
        with open_launcher(bed, logs) as launch:
            result |= asdict(run_case(bed, launch, case))
    except AssertionError as error:
        result["problem"] = str(error)[:8000]
    return result
