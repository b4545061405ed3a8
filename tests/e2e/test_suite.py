"""The suite staging-full runs from its first phase to its burst in one command, on the stock lab."""

import pytest

from scripts.pages.capacity import SLOW_BURST_CODE, evaluate_suite
from stressor.errors import ExitCode
from stressor.plan.phase_file import load_suite
from stressor.plan.suites import resolve_phase_file
from tests.e2e.access import start_stock_lab
from tests.e2e.capacity import WORKER_QUOTA_CORES, WORKERS, limit_cpu, list_phase_causes, run_suite

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence]

SUITE = "staging-full"
LIMIT_S, TARGET_S = 4500.0, 50 * 60


@pytest.mark.timeout(LIMIT_S + 300)
def test_evidence_suite(record):
    lab = start_stock_lab()
    with limit_cpu(lab, WORKERS, WORKER_QUOTA_CORES):
        run = run_suite(lab, SUITE, timeout_s=LIMIT_S)
    earlier = (run.report["continued"] or {"phases": []})["phases"]
    by_name = {phase["phase"]: phase for phase in (*earlier, *run.report["phases"])}
    phases = []
    for phase in by_name.values():
        result = {key: phase[key] for key in ("phase", "verdict", "measured", "reasons")}
        phases.append({**result, "causes": list_phase_causes(phase)})
    data = {"exit_code": run.exit_code, "took_s": run.took_s, "steal_ratio": run.steal_ratio, "phases": phases}
    record(data)
    written = [phase.name for phase in load_suite(resolve_phase_file(SUITE), inventory=None).phases]
    assert list(by_name) == [name for name in written if name != "disk"]  # The lab cannot prove its disks separate.
    assert run.took_s <= TARGET_S
    text, is_met = evaluate_suite(data)
    assert is_met is not False, text
    assert run.exit_code == ExitCode.FAILED  # NOT READY, until the lab's eviction thresholds are set.
    assert [stage["verdict"] for stage in by_name["soak"]["soak"]["stages"]] == ["pass"] * 3
    assert {cause["code"] for cause in list_phase_causes(by_name["density"])} == {SLOW_BURST_CODE}
