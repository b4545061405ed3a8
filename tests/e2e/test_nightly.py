"""Consecutive nightly runs on the lab detect slower kubelets, with few false alarms."""

import os
import time
from collections.abc import Callable

import pytest

from scripts.pages import nightly as page
from stressor.lab.paths import resolve_lab_paths
from tests.e2e.harness import LabHarness
from tests.e2e.nightly_runs import (
    RUN_TIMEOUT_S,
    THROTTLED_CORES,
    collect_evidence,
    find_reason_to_stop,
    plan_next_run,
    run_nightly,
    throttle_kubelets,
)
from tests.support.checkpoints import load_checkpoint, locate_checkpoint, save_checkpoint

pytestmark = [pytest.mark.lab, pytest.mark.evidence]

LIMIT_S = 60.0 * float(os.environ.get("STRESSOR_EVIDENCE_MIN", "55"))
"""No new run starts after this long."""


@pytest.mark.timeout(LIMIT_S + RUN_TIMEOUT_S + 60)
def test_evidence_nightly(bed: LabHarness, record: Callable[[object], None]) -> None:
    """Runs for up to an hour; a second call at the same commit resumes. The kubelets are throttled
    once at the start and the result is evaluated after each night, so that faults show up early."""
    folder, end_s = resolve_lab_paths().state / "evidence", time.monotonic() + LIMIT_S
    done = load_checkpoint(folder, "nightly")
    store = locate_checkpoint(folder, "nightly").with_suffix(".db")
    with throttle_kubelets(bed) as share:
        share(THROTTLED_CORES)
        while (plan := plan_next_run([*done.values()])) and time.monotonic() < end_s:
            share(plan.cores)
            done[str(len(done))] = night = run_nightly(bed, store, plan)
            save_checkpoint(folder, "nightly", done)
            print(len(done), {**night, "told": len(night["told"])}, flush=True)
            assert not (problem := find_reason_to_stop([*done.values()])), problem
            if night["figures"]:
                interim = collect_evidence([*done.values()], store)
                page.evaluate_nightly(interim)
    assert plan is None, "more runs are needed: run the experiment again"
    results = collect_evidence([*done.values()], store)
    record(results)
    assert [change.metric for change in page.list_kubelet_regressions(results) if change.confirmed is not None]
    false_alarms = [change.metric for change in page.list_false_alarms(results) if change.confirmed is not None]
    assert len(false_alarms) <= 1, false_alarms
    assert [name for name in false_alarms if name not in page.WHY] == [], (
        "add the reason to WHY in scripts/pages/nightly.py"
    )
