"""The traffic script against planted faults, in a network namespace of its own."""

import os
import shutil
import subprocess
import sys

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.service_traffic import spec
from stressor.measure.workloads.service_traffic.analysis import MIN_ERRORS
from stressor.measure.workloads.service_traffic.script import TRAFFIC_SCRIPT

FAULTS = ("dns_failed", "dns_slow", "service_failed", "service_unreachable", "pod_0_failed", "pod_0_unreachable")


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("busybox"), reason="needs root and busybox")
@pytest.mark.parametrize(
    ("scenario", "expected"),
    [
        ("alone", []),
        ("ipv6", []),
        ("early-end", []),
        ("dns", ["dns_failed"]),
        ("slow", ["dns_slow"]),
        ("service", ["service_failed"]),
        ("large", ["pod_0_failed"]),
        ("cut", ["service_unreachable", "pod_0_unreachable"]),
        ("hang", ["service_unreachable", "pod_0_unreachable"]),
    ],
)
def test_script_counts_only_the_planted_fault(scenario, expected):
    command = ["unshare", "--net", "--mount", sys.executable, "-m", "tests.support.traffic_pods", scenario]
    process = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    result = spec.parse_result(process.stdout, process.returncode, 0.0, "n1")
    assert result.verdict is Verdict.PASS, process.stderr
    assert all(result.metrics[f"{check}_sent_count"] for check in ("dns", "service", "pod_0"))
    limit = MIN_ERRORS if expected else 1
    assert [name for name in FAULTS if result.metrics[f"{name}_count"] >= limit] == expected


def test_kubelet_expands_nothing_in_the_script():
    assert "$$" not in TRAFFIC_SCRIPT


@pytest.mark.parametrize(("text", "exit_code"), [("", 0), ('{"check":"dns","sent":9}', 0), ("", 137)])
def test_incomplete_output_is_unknown(text, exit_code):
    assert spec.parse_result(text, exit_code, 30.0, "n1").verdict is Verdict.UNKNOWN
