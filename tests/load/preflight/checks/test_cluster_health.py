"""Health that needs no load: a planted fault and a healthy control for each warning."""

import re
import subprocess
import sys
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from stressor.access.kube.model import ADMISSION_GROUP, WEBHOOK_RESOURCES, NodeFacts
from stressor.access.net.certificate import PeerCertificate
from stressor.base.common.checks import CheckLevel, ScriptOutput, evaluate_check, select_problems
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.load.preflight.checks.api_endpoint import EndpointCollector, check_api_failure_domains
from stressor.load.preflight.checks.certificates import CertificateCollector, check_certificates
from stressor.load.preflight.checks.etcd import check_etcd_db_size
from stressor.load.preflight.cluster_collector import ClusterChecker
from stressor.safety.cluster.api_checks import ReadyzResult
from stressor.safety.etcd.model.readings import DbUsage
from tests.support.certificates import write_certificate
from tests.support.fake_kube import FakeKube

DAY_S = 86400


def make_host(name, number, role=Role.CONTROL_PLANE, **fields):
    return Host(name, (Route(f"192.0.2.{number}"),), frozenset({role}), **{"hypervisor": f"h{number}", **fields})


SERVERS = tuple(make_host(f"cp{n}", n, etcd_metrics_url="http://127.0.0.1:2381/metrics") for n in (1, 2, 3))
WORKER = make_host("w1", 4, Role.WORKER)


def list_codes(findings):
    """None of these checks may refuse a run."""
    assert all(finding.level is not CheckLevel.FAIL for finding in findings)
    return [finding.code for finding in select_problems(findings)]


def run_api_check(kube, name):
    return list_codes(ClusterChecker(Inventory("c", (WORKER,)), None, name.__eq__).check_cluster(kube))


@pytest.fixture
def kube():
    kube = FakeKube()
    kube.api.add_node("w1")
    return kube


@pytest.mark.parametrize("kind", ["MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"])
@pytest.mark.parametrize(("status", "codes"), [("True", ["node-pressure"]), ("False", [])])
def test_a_node_under_pressure_warns_and_a_cordon_does_not(kube, kind, status, codes):
    node = kube.api.objects["/api/v1/nodes/w1"]
    node["status"]["conditions"].insert(0, {"type": kind, "status": status})
    node["spec"]["unschedulable"] = True
    assert run_api_check(kube, "nodes") == codes


@pytest.mark.parametrize("ready", ["False", "Unknown"])
@pytest.mark.parametrize("system", ["linux", "windows"])
def test_an_unlisted_node_that_is_not_ready_warns(kube, ready, system):
    kube.api.add_node("other", ready=ready)
    kube.api.objects["/api/v1/nodes/other"]["metadata"]["labels"]["kubernetes.io/os"] = system
    assert "node-not-ready" in run_api_check(kube, "nodes")


def ago(seconds):
    """Return a placeholder for a time, because a test may run long after it was collected."""
    return lambda: datetime.fromtimestamp(time.time() - seconds, UTC).isoformat()


def fill_times(value):
    if isinstance(value, dict):
        return {key: fill_times(item) for key, item in value.items()}
    if isinstance(value, list):
        return list(map(fill_times, value))
    return value() if callable(value) else value


def make_pod(state=None, *, ready=False, age_s=5, last_run=None, restarts=0, phase="Running", node="w1", **metadata):
    """`last_run` says how long ago the container's previous run started and finished."""
    container = {"name": "c", "ready": ready, "restartCount": restarts, "state": state or run_for(age_s)}
    if last_run:
        container["lastState"] = {"terminated": {"startedAt": ago(last_run[0]), "finishedAt": ago(last_run[1])}}
    condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": ago(age_s)}
    status = {"conditions": [condition], "containerStatuses": [container]} if node else {}
    metadata = {"name": "coredns", "creationTimestamp": ago(age_s), **metadata}
    return {"kind": "Pod", "metadata": metadata, "spec": {"nodeName": node}, "status": {"phase": phase, **status}}


def run_for(seconds):
    return {"running": {"startedAt": ago(seconds)}}


BACK_OFF, FAILED = {"waiting": {"reason": "CrashLoopBackOff"}}, {"terminated": {"exitCode": 1}}
JOB = {"ownerReferences": [{"kind": "Job", "name": "install"}]}
UNHEALTHY_PODS = {
    "waiting for its restart": make_pod(BACK_OFF),
    "just failed": make_pod(FAILED),
    "starting again": make_pod(last_run=(320, 300), restarts=1),
    "ready until the next crash": make_pod(ready=True, last_run=(330, 300), restarts=6),
    "never ready": make_pod(age_s=400),
    "never scheduled": make_pod(age_s=400, phase="Pending", node=""),
    "job that never starts": make_pod(age_s=400, phase="Pending", **JOB),
    "job that keeps failing": make_pod(BACK_OFF, **JOB),
    "crash that makes its node not ready": make_pod(BACK_OFF, node="not-ready"),
}
HEALTHY_PODS = {
    "ready": make_pod(ready=True, age_s=9000),
    "rollout": make_pod(age_s=60),
    "ready after a reboot": make_pod(ready=True, last_run=(9000, 30), restarts=6),
    "recovered": make_pod(ready=True, age_s=200, last_run=(240, 210), restarts=6),
    "completed": make_pod(age_s=400, phase="Succeeded"),
    "evicted": make_pod(FAILED, age_s=400, phase="Failed"),
    "terminating": make_pod(FAILED, age_s=400, deletionTimestamp=ago(1)),
    "job at work": make_pod(age_s=400, last_run=(20, 10), restarts=1, **JOB),
    "on a node that is not ready": make_pod(age_s=400, node="not-ready"),
    "on a silent node": make_pod(BACK_OFF, age_s=400, node="silent"),
}


@pytest.mark.parametrize("name", [*UNHEALTHY_PODS, *HEALTHY_PODS])
def test_system_pods(kube, name):
    kube.api.add_node("not-ready", ready="False")
    kube.api.add_node("silent", ready="Unknown")
    kube.api.add_object("/api/v1/namespaces/kube-system/pods", fill_times((UNHEALTHY_PODS | HEALTHY_PODS)[name]))
    assert run_api_check(kube, "system-pods") == (["system-pod-unhealthy"] if name in UNHEALTHY_PODS else [])


def exclude_namespace(name):
    return {"namespaceSelector": {"matchExpressions": [{"key": "name", "operator": "NotIn", "values": [name]}]}}


POD_RULE = {"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}


@pytest.mark.parametrize("resource", WEBHOOK_RESOURCES)
@pytest.mark.parametrize(
    ("fields", "is_faulty"),
    [
        ({}, True),
        ({"rules": [{key: ["*"] for key in POD_RULE}], "objectSelector": {}}, True),
        (exclude_namespace("other"), True),
        (exclude_namespace("default"), False),
        (exclude_namespace("kube-system"), False),
        ({"failurePolicy": "Ignore"}, False),
        ({"rules": [{**POD_RULE, "resources": ["pods/exec"]}]}, False),
        ({"objectSelector": {"matchLabels": {"inject": "true"}}}, False),
        ({"clientConfig": {"url": "https://policy.example"}}, False),
    ],
)
def test_webhooks(kube, resource, fields, is_faulty):
    for name in ("default", "kube-system"):
        kube.api.objects[f"/api/v1/namespaces/{name}"]["metadata"]["labels"] = {"name": name}
    webhook = {"name": "w", "clientConfig": {"service": {"namespace": "default"}}, "rules": [POD_RULE], **fields}
    configuration = {"kind": "Configuration", "metadata": {"name": "policy"}, "webhooks": [webhook]}
    kube.api.add_object(f"/apis/{ADMISSION_GROUP}/v1/{resource}", configuration)
    assert run_api_check(kube, "webhooks") == (["webhook-blocks-own-restart"] if is_faulty else [])


def test_i11_a_forbidden_list_is_unknown_and_refuses_nothing(kube):
    kube.api.denied = {("list", resource) for resource in WEBHOOK_RESOURCES}
    assert run_api_check(kube, "webhooks") == ["webhooks-unknown"]
    assert run_api_check(kube, "rbac") == []
    kube.api.denied = {("list", "pods")}
    assert run_api_check(kube, "system-pods") == ["system-pods-unknown"]


@pytest.mark.parametrize(
    ("size", "level", "code"),
    [
        (75, "pass", ""),
        (76, "warn", "etcd-db-filling"),
        (86, "warn", "etcd-db-nearly-full"),
        (96, "fail", "etcd-db-near-quota"),
    ],
)
def test_etcd_warns_before_its_quota(size, level, code):
    finding = check_etcd_db_size("cp1", DbUsage(size, size, 100))
    assert (finding.level, finding.code) == (level, code)


def write_file(root, path, text=""):
    file = root / path.lstrip("/")
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


def add_process(root, *argv, environment=""):
    files = {"comm": f"{argv[0]}\n", "cmdline": "\0".join(argv) + "\0", "environ": environment, "status": "NSpid:\t7\n"}
    for name, text in files.items():
        write_file(root, f"proc/7/{name}", text)
    (root / "proc/7/root").symlink_to(root)


def run_host_script(collector, root):
    """Run the script on a host whose files are under `root`, and return its output."""
    argv = collector.build_command(SERVERS[0])
    argv = [re.sub(r"(?<![\w/.])/(proc|etc|var)/", rf"{root}\g<0>", word) for word in argv]
    done = subprocess.run(argv, capture_output=True, text=True, check=True, timeout=60)
    assert (evaluate_check(collector, ScriptOutput("cp1", done.stdout, 0.0, 0.0)), done.stderr) == ((), "")
    return done.stdout


@pytest.fixture(scope="module")
def pem(tmp_path_factory):
    """A certificate that lasts 30 days, and its key."""
    return write_certificate(tmp_path_factory.mktemp("pki") / "a.pem", "CN=a", 30 * DAY_S).read_text()


def list_certificate_codes(collector, remaining_days):
    return list_codes(check_certificates(collector, (), time.time() + (30 - remaining_days) * DAY_S))


@pytest.mark.parametrize(
    ("path", "argv", "environment"),
    [
        ("/etc/kubernetes/pki/apiserver-kubelet-client.crt", ("sshd",), ""),
        ("/etc/kubernetes/pki/etcd/peer.crt", ("etcd",), ""),
        ("/var/lib/rancher/k3s/server/tls/etcd/server-client.crt", ("k3s-server",), ""),
        ("/pki/a.pem", ("kube-apiserver", "--etcd-certfile=/pki/a.pem"), ""),
        ("/pki/a.pem", ("etcd", "--peer-cert-file", "/pki/a.pem"), ""),
        ("/pki/a.pem", ("etcd",), "ETCD_CERT_FILE=/pki/a.pem\0"),
        ("/pki/a.pem", ("etcd", "--config-file=/etcd.yaml"), ""),
    ],
)
def test_a_certificate_on_a_host_warns_in_its_last_week(tmp_path, pem, path, argv, environment):
    write_file(tmp_path, path, pem)
    write_file(tmp_path, "etcd.yaml", 'peer-transport-security:\n  cert-file: "/pki/a.pem"\n')
    add_process(tmp_path, *argv, environment=environment)
    collector = CertificateCollector()
    assert pem.splitlines()[-3] not in run_host_script(collector, tmp_path), "the key left the host"
    assert list_certificate_codes(collector, 8) == []
    assert list_certificate_codes(collector, 6) == ["server-certificate-expiring"]


def test_openshift_warns_only_if_its_own_renewal_is_overdue(tmp_path, pem):
    write_file(tmp_path, "etc/os-release", "OPENSHIFT_VERSION=4.18\n")
    write_file(tmp_path, "etc/kubernetes/pki/apiserver.crt", pem)
    run_host_script(collector := CertificateCollector(), tmp_path)
    assert list_certificate_codes(collector, 6) == []
    assert list_certificate_codes(collector, 2) == ["server-certificate-expiring"]


@pytest.mark.parametrize(("days", "codes"), [(2, ["server-certificate-expiring"]), (8, [])])
def test_the_certificate_that_a_server_presents_counts(days, codes):
    probe = ReadyzResult("cp1", 200, certificate=PeerCertificate(0.0, days * DAY_S, "CN=a"))
    assert list_codes(check_certificates(CertificateCollector(), (probe,), 0.0)) == codes


def test_i11_certificates_that_were_not_read_are_unknown(tmp_path, pem):
    assert list_certificate_codes(CertificateCollector(), 30) == ["server-certificate-unknown"]
    write_file(tmp_path, "etc/kubernetes/pki/apiserver.crt", pem)
    write_file(tmp_path, "etc/kubernetes/pki/etcd/peer.crt", "damaged")
    run_host_script(collector := CertificateCollector(), tmp_path)
    assert list_certificate_codes(collector, 30) == ["server-certificate-unknown"]


@pytest.mark.slow
def test_the_certificate_script_passes_shellcheck():
    script = CertificateCollector().build_command(SERVERS[0])[2]
    argv = [Path(sys.executable).parent / "shellcheck", "-s", "sh", "-"]
    assert subprocess.run(argv, input=script, capture_output=True, text=True).stdout == ""


def check_api(servers=SERVERS, endpoints=None, nodes=(), voters=(), **fields):
    inventory = Inventory("c", (*servers, WORKER), **fields)
    return list_codes(check_api_failure_domains(inventory, nodes, endpoints or {}, voters))


def test_one_host_must_not_hold_every_api_server():
    assert check_api() == []
    assert check_api(SERVERS[:1]) == ["single-api-server"]
    assert check_api([replace(host, hypervisor="h") for host in SERVERS]) == ["single-api-server"]
    etcd_only = [NodeFacts(name, name, name, True, False, False, roles=("etcd",)) for name in ("cp2", "cp3")]
    assert check_api(nodes=etcd_only) == ["single-api-server"]
    assert check_api([replace(host, hypervisor=None) for host in SERVERS]) == ["hypervisor-unknown"]
    assert check_api((), workers_only=True) == []


@pytest.mark.parametrize(
    ("address", "codes"),
    [("192.0.2.1", ["endpoint-on-one-host"]), ("192.0.2.100", []), ("api.example", []), ("127.0.0.1", [])],
)
def test_the_kubelets_endpoint_must_not_be_one_servers_own_address(address, codes):
    endpoints = {host.name: host.routes[0].address for host in SERVERS} | {"w1": address}
    assert check_api(endpoints=endpoints) == codes
    undeclared = [replace(host, hypervisor=None) for host in SERVERS]
    assert check_api(undeclared, endpoints, voters=("cp1", "cp2", "cp3")) == []


@pytest.mark.parametrize("separator", ["=", "\0"])
def test_only_the_server_of_the_kubelets_kubeconfig_is_read(tmp_path, separator):
    file = write_file(
        tmp_path, "kubelet.conf", "clusters:\n- cluster:\n    server: https://192.0.2.1:6443\ntoken: a9\n"
    )
    add_process(tmp_path, "kubelet", "--bootstrap-kubeconfig=/none", f"--kubeconfig{separator}{file}")
    assert "a9" not in run_host_script(collector := EndpointCollector(), tmp_path)
    assert collector.addresses == {"cp1": "192.0.2.1"}
