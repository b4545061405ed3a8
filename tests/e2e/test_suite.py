"""On the stock lab, staging-full names the lab's own fault, and its printed remedy makes the cluster READY."""

import json
import re
from contextlib import contextmanager

import pytest
import yaml

from scripts.pages.capacity import evaluate_suite
from tests.e2e.access import start_stock_lab
from tests.e2e.capacity import run_suite

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence]

LIMIT_S = 4500.0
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


@pytest.mark.timeout(LIMIT_S + 600)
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
