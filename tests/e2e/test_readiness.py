"""`run readiness` on the lab. A fault needs no full hold to show, so those runs hold for one minute."""

import json
import time

import pytest

from tests.e2e.access import start_profile, start_stock_lab
from tests.e2e.harness import LabHarness
from tests.e2e.health_service import Service, watch_service

LIGHT = "cpu_in_use: 10%\nmemory_in_use: 25%\n"
"""The lab's five nodes share two cores."""
FEW_PODS = "pods: [{count: 4, cpu: 10m}]\n"
STOCK = pytest.mark.lab(profile="stock")
pytestmark = pytest.mark.timeout(1800)


@pytest.fixture
def stock_lab():
    lab = start_stock_lab()
    yield lab
    lab.heal()


def run_readiness(lab, folder, needs, *options):
    """Return the report, and check that no gate fired."""
    (folder / "needs.yaml").write_text(LIGHT + needs)
    started_s = time.monotonic()
    args = ("run", "readiness", "--plain", "--requirements", str(folder / "needs.yaml"), *options)
    result = lab.stressor(*args, timeout_s=1200)
    print(f"exit {result.returncode} after {time.monotonic() - started_s:.0f} s\n{result.stdout}")
    assert result.returncode in (0, 6, 7), result.stderr
    return json.loads(lab.stressor("report", "-o", "json").stdout)


def assert_named_first(report, *codes):
    assessment = report["assessment"]
    assert (assessment["verdict"], assessment["fixes"][0]["code"] in codes) == ("NOT READY", True)
    assert assessment["sentence"].startswith(assessment["fixes"][0]["problem"])


def plant(lab, *fault):
    planted = lab.stressor("lab", "break", *fault)
    assert planted.returncode == 0, planted.stderr


@STOCK
def test_a_hold_of_one_minute_passes_and_is_too_short_to_be_ready(stock_lab, tmp_path):
    report = run_readiness(stock_lab, tmp_path, FEW_PODS, "--for", "1m")
    assert (report["assessment"]["verdict"], report["phases"][0]["verdict"]) == ("CANNOT TELL", "pass")


def count_free_millicores(lab, node):
    def parse(text):
        return int(text[:-1]) if text.endswith("m") else 1000 * int(text)

    selector = f"spec.nodeName={node},status.phase=Running"
    requests = lab.kubectl("get", "pods", "-A", "--field-selector", selector, "-o", "jsonpath={..spec..requests.cpu}")
    allocatable = lab.kubectl("get", "node", node, "-o", "jsonpath={.status.allocatable.cpu}")
    return parse(allocatable) - sum(map(parse, requests.split()))


@STOCK
def test_pods_that_fit_exactly_are_ready_and_one_more_is_not(stock_lab, tmp_path):
    free = count_free_millicores(stock_lab, "worker-a")
    assert free == count_free_millicores(stock_lab, "worker-b")
    large = (free - 4 * 50) // 2
    needs = "pods: [{count: 4, cpu: %dm, memory: 256Mi}, {count: %d, cpu: 50m}]\napi_requests_per_s: 40\n"
    seen = set()

    def look_at_pods(count):
        """The health check asks once a second, and each minute shows what runs."""
        if count % 60 == 0:
            selectors = ("-A", "-l", "stressor.dev/run", "--field-selector", "status.phase=Running")
            requests = stock_lab.kubectl("get", "pods", *selectors, "-o", "jsonpath={..spec..requests.cpu}").split()
            seen.add((requests.count(f"{large}m"), requests.count("50m")))
        return 200

    with watch_service(stock_lab, tmp_path, Service(look_at_pods)) as lab:
        report = run_readiness(lab, tmp_path, needs % (large, 8) + "health_checks: [shop]\n")
    assert (report["assessment"]["verdict"], (4, 8) in seen) == ("READY", True)
    assert_named_first(run_readiness(stock_lab, tmp_path, needs % (large, 9), "--for", "1m"), "pods")


@STOCK
@pytest.mark.parametrize(
    ("fault", "needs", "codes"),
    [
        (("dns",), FEW_PODS, ("dns-lookups-failed",)),
        (("podcut", "worker-a", "worker-b"), FEW_PODS, ("pod-network-unreachable",)),
        (("podmtu", "worker-a", "worker-b"), FEW_PODS, ("pod-network-large-packets-lost",)),
        (
            ("writerate", "cp-a", "--limit", "15"),
            FEW_PODS + "api_requests_per_s: 200\n",
            ("api", "need-margin", "slow-writes"),
        ),
        (("addresses", "worker-a", "--limit", "8"), "pods: [{count: 24, cpu: 10m}]\n", ("need-pod-addresses",)),
    ],
    ids=lambda value: value[0] if isinstance(value, tuple) else "",
)
def test_a_planted_fault_is_named_first(stock_lab, tmp_path, fault, needs, codes):
    plant(stock_lab, *fault)
    assert_named_first(run_readiness(stock_lab, tmp_path, needs, "--for", "1m"), *codes)


@STOCK
def test_loads_that_pass_alone_are_not_ready_together(stock_lab, tmp_path):
    """The held pods and the new ones share a node's addresses."""
    plant(stock_lab, "addresses", "worker-a", "--limit", "10")
    many_pods, many_starts = "pods: [{count: 12, cpu: 10m}]\n", "pod_starts_per_s: 0.3\n"
    for alone in (many_pods + "pod_starts_per_s: 0.05\n", "pods: [{count: 2, cpu: 10m}]\n" + many_starts):
        assert run_readiness(stock_lab, tmp_path, alone, "--for", "1m")["phases"][0]["verdict"] == "pass"
    together = run_readiness(stock_lab, tmp_path, many_pods + many_starts, "--for", "1m")
    assert together["assessment"]["verdict"] == "NOT READY"


@pytest.mark.lab(profile="storage-bound")
def test_the_storage_bound_lab_is_not_ready_for_its_disk(tmp_path):
    start_profile("storage-bound")
    lab, started_s = LabHarness.from_lab(), time.monotonic()
    assert_named_first(run_readiness(lab, tmp_path, ""), "etcd-disk")
    assert time.monotonic() - started_s < 15 * 60
