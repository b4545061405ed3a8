"""staging-full names the faults of two labs, and its printed remedy makes the stock lab READY."""

import json
import re
from contextlib import contextmanager

import pytest
import yaml

from scripts.pages.capacity import evaluate_suite
from tests.e2e.access import start_profile, start_stock_lab
from tests.e2e.capacity import run_suite
from tests.e2e.harness import LabHarness

LIMIT_S = 6000.0
pytestmark = [pytest.mark.evidence, pytest.mark.timeout(LIMIT_S + 600)]

FIELD_REPORT_FIXES = {
    "etcd-disk",
    "shared_storage",
    "pod-startup",
    "overlay-cost",
    "memory_eviction",
    "storage_class",
    "quorum",
}
"""The findings of field report 003 that the `storage-bound` lab imitates."""

CONFIG_MAP = ("-n", "kube-system", "configmap", "kubelet-config")


def set_kubelet_config(lab, text):
    lab.kubectl("patch", *CONFIG_MAP, "-p", json.dumps({"data": {"kubelet": text}}))
    for host in lab.inventory.hosts:
        lab.ssh(host.name, "kubeadm", "upgrade", "node", "phase", "kubelet-config", deadline_s=60.0)
        lab.ssh(host.name, "systemctl", "restart", "kubelet")
    lab.kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=25s")


@contextmanager
def follow_remedy(lab, remedy):
    setting = re.search(r"and set (.*) in data.kubelet; .*`kubeadm upgrade node phase kubelet-config`", remedy)[1]
    original = lab.kubectl("get", *CONFIG_MAP, "-o", "jsonpath={.data.kubelet}")
    try:
        set_kubelet_config(lab, yaml.safe_dump(yaml.safe_load(original) | yaml.safe_load(setting)))
        yield
    finally:
        set_kubelet_config(lab, original)


def assess(lab, *runs):
    print(lab.stressor("report", *runs).stdout)
    return json.loads(lab.stressor("report", *runs, "-o", "json").stdout)["assessment"]


def summarize(assessment):
    gaps = [row["code"] for row in assessment["requirements"] if row["status"] != "met"]
    return {"verdict": assessment["verdict"], "gaps": gaps, "fixes": [fix["code"] for fix in assessment["fixes"]]}


@pytest.mark.lab(profile="stock")
def test_evidence_suite(record):
    lab = start_stock_lab()
    run = run_suite(lab, "staging-full", timeout_s=LIMIT_S)
    first = assess(lab, run.report["run"])
    (remedy,) = (fix["remedy"] for fix in first["fixes"] if fix["code"] == "disk_eviction")
    with follow_remedy(lab, remedy):
        check = run_suite(lab, "smoke")
    repaired = assess(lab, run.report["run"], check.report["run"])
    data = {"exit_code": run.exit_code, "took_s": run.took_s, "steal_ratio": run.steal_ratio}
    data |= {"first": summarize(first), "repaired": summarize(repaired)}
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
    assert re.search(r"limited by kubelet.*\(scheduler: ", evidence["pod-startup"])
