"""Services and DNS on the `stock` lab, and the faults that break them."""

import json
import subprocess
from collections.abc import Iterator

import pytest

from stressor.lab.paths import CONTROL_ADDRESS
from tests.lab.conftest import LabDriver, wait_until

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(300, func_only=True)]

NAMESPACE = "lab-network"
SIZES = {"small": 100, "large": 65536}
SERVE = "cd /tmp && head -c 100 /dev/zero >small && head -c 65536 /dev/zero >large && exec busybox httpd -f -p 8080"
UNUSED_SERVICE_ADDRESS = "10.96.0.99"
"""Kubernetes assigns the first 256 addresses last."""
# curl's exit codes.
OK, NOT_RESOLVED, REFUSED, TIMED_OUT = 0, 6, 7, 28


def build_pod(name, node, image, *command):
    container = {"name": "main", "image": image, "command": command}
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [container]}
    spec["automountServiceAccountToken"] = False
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


def fetch(lab, pod, host, file="large"):
    """Return curl's exit code, and the bytes that it received."""
    curl = ("curl", "--silent", "--max-time", "8", "--output", "/dev/null", "--write-out", "%{size_download}")
    kubectl = (lab.state.record.facts["programs"]["kubectl"], f"--kubeconfig={lab.paths.kubeconfig}")
    argv = (*kubectl, "exec", "-n", NAMESPACE, pod, "--", *curl, f"http://{host}:8080/{file}")
    result = subprocess.run(argv, capture_output=True, text=True, timeout=60)
    assert result.stdout, result.stderr
    return result.returncode, int(result.stdout)


@pytest.fixture(scope="module")
def stock(lab_as_found: LabDriver, tmp_path_factory) -> Iterator[LabDriver]:
    """The Service `server` on worker-b, with `client` on worker-a and `third` on cp-b."""
    lab = lab_as_found
    lab.run_command("up", "--profile", "stock")
    image = lab.state.record.facts["load_image"]
    service = {"selector": {"app": "server"}, "ports": [{"port": 8080}]}
    items = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "server"}, "spec": service},
        build_pod("server", "worker-b", image, "sh", "-c", SERVE),
        build_pod("client", "worker-a", image, "sleep", "1800"),
        build_pod("third", "cp-b", image, "sleep", "1800"),
    ]
    path = tmp_path_factory.mktemp("network") / "objects.json"
    path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    try:
        lab.kubectl("apply", "--server-side", "-n", NAMESPACE, "-f", str(path))
        lab.kubectl("wait", "--for=condition=Ready", "--timeout=55s", "-n", NAMESPACE, "pods", "--all")
        for pod in ("client", "third", "server"):
            wait_until(lambda pod=pod: fetch(lab, pod, "server")[0] == OK, 60, f"{pod} reaches the Service")
        yield lab
    finally:
        lab.run_command("heal")
        lab.kubectl("delete", "namespace", NAMESPACE)


def test_a_pod_fetches_from_a_service_on_another_node(stock):
    assert fetch(stock, "client", "server") == (OK, SIZES["large"])


def test_dns_fault_breaks_only_names_until_heal(stock):
    address = stock.kubectl("get", "service", "server", "-n", NAMESPACE, "-o", "jsonpath={.spec.clusterIP}")
    stock.run_command("break", "dns")
    try:
        # A query is rejected or unanswered, depending on the kernel's limit on ICMP errors.
        assert fetch(stock, "client", "server") in ((NOT_RESOLVED, 0), (TIMED_OUT, 0))
        assert fetch(stock, "client", address) == (OK, SIZES["large"])
        assert stock.run_command("status", check=False).returncode == 7
    finally:
        stock.run_command("heal")
    assert fetch(stock, "client", "server") == (OK, SIZES["large"])


@pytest.mark.parametrize(("fault", "small"), [("podcut", (TIMED_OUT, 0)), ("podmtu", (OK, SIZES["small"]))])
def test_path_fault_breaks_only_its_path_until_heal(stock, fault, small):
    stock.run_command("break", fault, "worker-a", "worker-b")
    try:
        assert fetch(stock, "client", "server") == (TIMED_OUT, 0)
        assert fetch(stock, "client", "server", "small") == small
        assert fetch(stock, "third", "server") == (OK, SIZES["large"])
        assert stock.run_command("status", check=False).returncode == 0
    finally:
        stock.run_command("heal")
    assert fetch(stock, "client", "server") == (OK, SIZES["large"])


def test_a_name_outside_the_cluster_fails_and_coredns_stays_up(stock):
    assert fetch(stock, "client", "outside.invalid") == (NOT_RESOLVED, 0)
    restarts = "jsonpath={..restartCount}"
    assert set(stock.kubectl("get", "pods", "-n", "kube-system", "-l", "k8s-app=kube-dns", "-o", restarts)) <= {
        "0",
        " ",
    }


def test_an_unused_service_address_is_rejected_inside_the_lab(stock):
    for host in stock.hosts:
        # Checked before a packet is sent, so that none can leave the lab.
        assert CONTROL_ADDRESS not in stock.ssh(host, f"ip route get {UNUSED_SERVICE_ADDRESS}").split()
    assert fetch(stock, "client", UNUSED_SERVICE_ADDRESS) == (REFUSED, 0)
