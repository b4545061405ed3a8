"""`preflight --assess` on the lab: each planted fault is NOT READY and is named first, without any load."""

import json
import time
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from tests.e2e.access import start_profile
from tests.e2e.harness import LabHarness, wait_for

pytestmark = pytest.mark.timeout(900)
STOCK = pytest.mark.lab(profile="stock")
PKI = "/etc/kubernetes/pki"


@pytest.fixture
def stock_lab():
    start_profile("stock")
    lab = LabHarness.from_lab()
    yield lab
    lab.heal()


def assess(lab, *options):
    result = lab.stressor("preflight", *(options or ("--assess",)), "-o", "json")
    assessment = json.loads(result.stdout)["assessment"]
    print(f"exit {result.returncode}, {assessment['verdict']}: {assessment['sentence']}")
    assert result.returncode == assessment["exit_code"]
    return assessment


def assert_named_first(assessment, code):
    assert (assessment["verdict"], assessment["fixes"][0]["code"]) == ("NOT READY", code)
    assert assessment["sentence"] == assessment["fixes"][0]["problem"]
    print(f"{assessment['fixes'][0]['evidence']} -> {assessment['fixes'][0]['remedy']}")


@STOCK
def test_healthy_lab_has_nothing_that_is_not_met(stock_lab):
    assessment = assess(stock_lab)
    assert assessment["verdict"] == "CANNOT TELL"
    assert [fix["code"] for fix in assessment["fixes"] if fix["is_blocking"]] == []


@STOCK
def test_twelve_pods_do_not_fit_with_one_worker_lost(stock_lab, tmp_path):
    needs = tmp_path / "needs.yaml"
    needs.write_text("pods: [{count: 12, cpu: 250m, with_one_worker_lost: true}]\n")
    assert_named_first(assess(stock_lab, "--requirements", str(needs)), "pods")


def shorten_certificate(lab, host, pem, days):
    old = x509.load_pem_x509_certificate(pem.encode())
    authority = serialization.load_pem_private_key(lab.ssh(host, "cat", f"{PKI}/ca.key").encode(), None)
    end = datetime.now(UTC) + timedelta(days=days)
    builder = x509.CertificateBuilder(
        old.issuer,
        old.subject,
        old.public_key(),
        old.serial_number + 1,
        old.not_valid_before_utc,
        end,
        list(old.extensions),
    )
    return builder.sign(authority, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


@STOCK
def test_certificate_with_two_days_left(stock_lab):
    host, path = "cp-b", f"{PKI}/apiserver.crt"
    write = ("sh", "-c", 'printf %s "$2" >"$1"', "write", path)
    original = stock_lab.ssh(host, "cat", path)
    try:
        stock_lab.ssh(host, *write, shorten_certificate(stock_lab, host, original, 2))
        assert_named_first(assess(stock_lab), "server-certificate-expiring")
    finally:
        stock_lab.ssh(host, *write, original)


@STOCK
def test_stopped_kubelet(stock_lab):
    assert stock_lab.stressor("lab", "break", "kubelet", "worker-b").returncode == 0
    ready = ("get", "node", "worker-b", "-o", 'jsonpath={.status.conditions[?(@.type=="Ready")].status}')
    wait_for(lambda: stock_lab.kubectl(*ready) != "True" or time.sleep(2), 120, lambda: "worker-b is still Ready")
    assert_named_first(assess(stock_lab), "node-not-ready")


@STOCK
def test_crashing_coredns(stock_lab):
    system, pods = ("-n", "kube-system"), ("pods", "-l", "k8s-app=kube-dns")
    original = stock_lab.kubectl("get", *system, "configmap", "coredns", "-o", "jsonpath={.data.Corefile}")

    def restart_with(corefile):
        stock_lab.kubectl("patch", *system, "configmap", "coredns", "-p", json.dumps({"data": {"Corefile": corefile}}))
        stock_lab.kubectl("delete", *system, *pods, "--wait=false")

    def has_crashed_twice():
        counts = stock_lab.kubectl("get", *system, *pods, "-o", "jsonpath={..restartCount}").split()
        return max(map(int, counts), default=0) >= 2 or time.sleep(2)

    try:
        restart_with(".:53 {\n  no-such-plugin\n}\n")
        wait_for(has_crashed_twice, 120, lambda: "CoreDNS did not crash")
        assert_named_first(assess(stock_lab), "system-pod-unhealthy")
    finally:
        restart_with(original)
        stock_lab.kubectl("rollout", "status", *system, "deployment/coredns")


@pytest.mark.lab(profile="storage-bound")
def test_storage_bound_lab_is_not_ready_within_a_minute():
    start_profile("storage-bound")
    lab, started_s = LabHarness.from_lab(), time.monotonic()
    assessment = assess(lab)
    took_s, codes = time.monotonic() - started_s, [fix["code"] for fix in assessment["fixes"]]
    print(f"after {took_s:.1f} s: {', '.join(codes)}")
    assert_named_first(assessment, "etcd-disk")
    others = {"storage-shared-with-etcd", "quorum-on-one-hypervisor", "eviction-hard-unsafe", "no-storage-classes"}
    assert others <= set(codes)
    assert took_s < 60
