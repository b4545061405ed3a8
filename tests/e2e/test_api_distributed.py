"""API load from generator pods on the stock lab: its rate, its permissions, and an abort with the API frozen."""

import json
import signal
import subprocess
from statistics import median

import pytest

from stressor.access.kube.api_reader_role import build_reader_role
from tests.e2e.access import CONTROL_PLANE, WORKERS, start_stock_lab
from tests.e2e.capacity import limit_cpu
from tests.e2e.harness import wait_for
from tests.e2e.test_abort import disable_guards
from tests.support.load_tools import find_vegeta

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(900, func_only=True)]

HOLD_S, CONNECTIONS, NAMESPACE = 20, 16, "vegeta-alone"
SERVER_CORES = 0.4
"""The API servers must saturate before the machine does, or the generators would compete with them for its cores."""
LENIENT_GATES = [{"signal": "etcd_wal_fsync_slow_count", "above": 20, "action": "stop"}]


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


def write_suite(folder, steps, hold_s=HOLD_S, baseline_s=3):
    phase = {"name": "reads", "kind": "api_distributed", "placement": {"nodes": WORKERS}, "gates": LENIENT_GATES}
    phase |= {"hold": f"{hold_s}s", "deadline": f"{hold_s + 90}s", "steps": steps}
    # The probe is a second load, and its writes would take a quarter of the lab's two cores from the reads.
    suite = {"suite": "s", "baseline": f"{baseline_s}s", "probe": "off", "phases": [phase]}
    (path := folder / "reads.yaml").write_text(json.dumps(suite))
    return path


def run_steps(lab, folder, steps, hold_s=HOLD_S):
    """Return each step's measurements by name."""
    done = lab.stressor("run", str(write_suite(folder, steps, hold_s)), "-o", "json", timeout_s=400)
    assert done.returncode == 0, done.stderr
    assert done.stderr.index("RESULT PASS") < done.stderr.index("api    cleaned")
    return [select_figures(done.stdout, index) for index in range(len(steps))]


def select_figures(report, index):
    figures = json.loads(report)["phases"][0]["figures"]
    return {figure["name"]: figure for figure in figures if figure["source"] == f"vegeta, step {index}"}


def test_histograms_of_all_pods_are_merged(stock, tmp_path):
    (step,) = run_steps(stock, tmp_path, [{"pods": 2, "requests_per_s": 20}], hold_s=12)
    assert step["requests_offered_per_s"]["value"] == pytest.approx(80, rel=0.05)
    assert step["requests_failed_ratio"]["value"] == 0
    assert step["client_read_p99_s"]["n"] == step["requests_offered_per_s"]["n"]


def test_i6_abort_alone_stops_the_generators_with_every_api_server_frozen(stock, tmp_path):
    path = write_suite(tmp_path, [{"pods": 2, "requests_per_s": 20}], hold_s=90)
    run = stock.start(path, log=tmp_path / "log", nodes=tuple(WORKERS))
    try:
        run.wait_loading()
        account = f"--as=system:serviceaccount:stressor-{run.name}:default"
        for namespace, may_read in ((f"stressor-{run.name}", True), ("default", False)):
            assert ("configmaps" in stock.kubectl("auth", "can-i", "--list", "-n", namespace, account)) is may_read
        run.signal(signal.SIGSTOP)
        disable_guards(stock, run.name)
        run.signal(signal.SIGKILL)
        assert stock.stressor("lab", "break", "apiserver", "all", "--frozen").returncode == 0
        assert all("vegeta" in " ".join(stock.list_marked_processes(host, run.name)) for host in WORKERS)
        aborted = stock.stressor("abort", "--run", run.name)
        assert aborted.returncode == 0, aborted.stdout
        assert not any(stock.list_marked_processes(host, run.name) for host in WORKERS)
    finally:
        stock.heal()
        run.clean_up()


def run_vegeta_alone(lab, folder):
    """Return the rate of successful requests without a rate limit."""
    token = lab.kubectl("create", "token", "default", "-n", NAMESPACE).strip()
    ca = lab.kubectl("get", "configmap", "kube-root-ca.crt", "-n", NAMESPACE, "-o", "jsonpath={.data.ca\\.crt}")
    (folder / "ca").write_text(ca)
    servers = [host.apiserver_url for host in lab.inventory.hosts if host.apiserver_url]
    targets = "".join(
        f"GET {server}/api/v1/namespaces/{NAMESPACE}/configmaps{suffix}\nAuthorization: Bearer {token}\n\n"
        for suffix in ("/kube-root-ca.crt", "?limit=500&labelSelector=%21stressor.dev%2Fprobe-extra")
        for server in servers
    )
    options = ("-rate=0", f"-max-workers={CONNECTIONS}", f"-duration={HOLD_S}s", "-http2=false", "-max-body=0")
    (folder / "targets").write_text(targets)
    argv = (find_vegeta(), "attack", *options, f"-root-certs={folder / 'ca'}", f"-targets={folder / 'targets'}")
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as attack:
        report = subprocess.run((argv[0], "report", "-type=json"), stdin=attack.stdout, capture_output=True, check=True)
    assert json.loads(report.stdout)["success"] == 1
    return round(json.loads(report.stdout)["throughput"], 1)


def compare_with_vegeta(lab, folder):
    """Return three rates. `monitored` is vegeta alone in a run's baseline, where monitoring also loads the servers."""
    step = {"pods": 1, "requests_per_s": 5000, "connections": CONNECTIONS // len(WORKERS)}
    alone = run_vegeta_alone(lab, folder)
    run = lab.start(write_suite(folder, [step], baseline_s=HOLD_S + 5), log=folder / "log")
    try:
        wait_for(lambda: " ARMED " in run.read_output() or None, 30.0, run.read_output)
        monitored = run_vegeta_alone(lab, folder)
        assert " START " not in run.read_output()
        assert run.wait_for_exit(150.0) == 0, run.read_output()
    finally:
        run.clean_up()
    figures = select_figures(lab.stressor("report", run.name, "-o", "json").stdout, 0)
    return {"alone": alone, "monitored": monitored, "pods": round(figures["requests_answered_per_s"]["value"], 1)}


@pytest.mark.evidence
def test_evidence_api_distributed(stock, tmp_path, record):
    counts = (1, 2, 4)
    steps = run_steps(stock, tmp_path, [{"pods": pods, "requests_per_s": 40} for pods in counts], hold_s=15)
    growth = [
        {"pods": 2 * pods, "planned_per_s": 80 * pods, "offered_per_s": step["requests_offered_per_s"]["value"]}
        for pods, step in zip(counts, steps, strict=True)
    ]
    stock.kubectl("create", "namespace", NAMESPACE)
    try:
        stock.kubectl("create", "-f", "-", stdin="\n".join(map(json.dumps, build_reader_role("alone", NAMESPACE))))
        with limit_cpu(stock, CONTROL_PLANE, SERVER_CORES):
            rounds = [compare_with_vegeta(stock, tmp_path) for _ in range(3)]
    finally:
        stock.kubectl("delete", "namespace", NAMESPACE, "--wait=false")
    record({"growth": growth, "rounds": rounds})
    assert all(step["offered_per_s"] >= 0.9 * step["planned_per_s"] for step in growth)
    assert median(rates["pods"] / rates["monitored"] for rates in rounds) >= 0.9
