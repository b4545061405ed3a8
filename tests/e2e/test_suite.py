"""staging-full finds the stock lab READY, and names the faults of the storage-bound one."""

import json

import pytest

from scripts.pages.capacity import evaluate_suite
from tests.e2e.access import start_profile, start_stock_lab
from tests.e2e.capacity import run_suite
from tests.e2e.harness import LabHarness
from tests.e2e.test_readiness import LIGHT

LIMIT_S = 6000.0
pytestmark = [pytest.mark.evidence, pytest.mark.timeout(LIMIT_S + 600)]

FIELD_REPORT_FIXES = {
    "etcd-disk",
    "storage-shared-with-etcd",
    "overlay-cost",
    "eviction-hard-unsafe",
    "no-storage-classes",
    "quorum-on-one-hypervisor",
}
"""The findings of field report 003 that the `storage-bound` lab imitates."""


def assess(lab, *runs):
    print(lab.stressor("report", *runs).stdout)
    return json.loads(lab.stressor("report", *runs, "-o", "json").stdout)["assessment"]


def summarize(assessment):
    gaps = [row["code"] for row in assessment["requirements"] if row["status"] != "met"]
    return {"verdict": assessment["verdict"], "gaps": gaps, "fixes": [fix["code"] for fix in assessment["fixes"]]}


@pytest.mark.lab(profile="stock")
def test_evidence_suite(record, tmp_path):
    lab = start_stock_lab()
    (tmp_path / "needs.yaml").write_text(LIGHT)
    run = run_suite(lab, "staging-full", "--requirements", str(tmp_path / "needs.yaml"), timeout_s=LIMIT_S)
    data = {"exit_code": run.exit_code, "took_s": run.took_s, "steal_ratio": run.steal_ratio}
    data |= summarize(assess(lab, run.report["run"]))
    record(data)
    text, is_met = evaluate_suite(data)
    assert is_met, text


@pytest.mark.lab(profile="storage-bound")
def test_the_storage_bound_lab_is_not_ready_for_the_reasons_of_the_field_report():
    start_profile("storage-bound", "rke2")
    lab = LabHarness.from_lab()
    assert lab.stressor("drill").returncode == 0
    run = run_suite(lab, "staging-full", timeout_s=LIMIT_S)
    assessment = assess(lab, run.report["run"])
    assert (run.exit_code, assessment["verdict"]) == (7, "NOT READY")
    assert assessment["sentence"].startswith("etcd's disk limits this cluster")
    evidence = {fix["code"]: fix["evidence"] for fix in assessment["fixes"]}
    assert evidence.keys() >= FIELD_REPORT_FIXES
