"""A virtual lab node with cgroup v2 is drained, rebooted with PSI, and observed by a real Prometheus.

Run it with `make experiment NAME=psi`.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from stressor.lab import paths
from tests.e2e.harness import LabHarness, wait_for
from tests.support.scraping_prometheus import run_prometheus, serve_page
from tests.track.exporter.test_prometheus import fetch_text
from tests.vm.workers import (
    EXPORTER_PORT,
    MARKS,
    METRICS_PORT,
    add_vm_workers,
    define_node_machine,
    run_drill,
    start_psi,
    wait_for_exit,
)

pytestmark = MARKS

TARGET_ARGS = ("--for", "grub", "--host", "vm", "--confirm", "lab", "-o", "json")
TENANT = f"""\
apiVersion: apps/v1
kind: ReplicaSet
metadata: {{name: tenant}}
spec:
  selector: {{matchLabels: {{app: tenant}}}}
  template:
    metadata: {{labels: {{app: tenant}}}}
    spec:
      nodeSelector: {{kubernetes.io/hostname: vm}}
      containers: [{{name: idle, image: "{paths.IMAGE_REPOSITORY}/pause:{paths.PAUSE_TAG}"}}]
"""
# Not on the VM: starting pods under a guard there would take both cores from the API servers.
LOAD = """\
suite: containers
baseline: 3s
phases:
  - name: containers
    kind: density
    placement: {nodes: [node2]}
    warm_up: 10s
    hold: 120s
    deadline: 300s
    params: {pods: 2, cpu_request: 500m, startup_limit_s: 60}
    gates: [{signal: etcd_wal_fsync_slow_count, above: 20, action: stop}]
"""


@pytest.fixture(scope="module")
def bed(lab: LabHarness, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabHarness]:
    """The lab plus a VM node that runs another tenant's pod."""
    with add_vm_workers(lab, tmp_path_factory.mktemp("vm"), define_node_machine(lab, "vm")) as both:
        lab.kubectl("apply", "-f", "-", stdin=TENANT)
        try:
            wait_for_tenant(both)
            yield both
        finally:
            lab.kubectl("delete", "replicaset,pod", "-l", "app=tenant", "--force")
            lab.kubectl("delete", "replicaset", "tenant", "--ignore-not-found")


def wait_for_tenant(bed: LabHarness) -> str:
    """Return the tenant pod's name once it is running."""
    args = ("get", "pods", "-l", "app=tenant", "--field-selector=status.phase=Running", "-oname")
    log = partial(bed.ssh, "vm", "journalctl", "-n", "40")
    return wait_for(lambda: bed.kubectl(*args) or None, 300, log)


def read_boot_id(bed: LabHarness) -> str:
    return bed.ssh("vm", "cat", "/proc/sys/kernel/random/boot_id")


def is_cordoned(bed: LabHarness) -> bool:
    return bed.kubectl("get", "node", "vm", "-ojsonpath={.spec.unschedulable}") == "true"


@contextmanager
def expect_untouched(bed: LabHarness) -> Iterator[None]:
    """Protect the tenant with a disruption budget, and check afterwards that nothing changed."""
    before = wait_for_tenant(bed), read_boot_id(bed)
    bed.kubectl("create", "pdb", "tenant", "--selector=app=tenant", "--min-available=1")
    try:
        yield
    finally:
        bed.kubectl("delete", "pdb", "tenant")
    assert (wait_for_tenant(bed), read_boot_id(bed), is_cordoned(bed)) == (*before, False)


def test_disruption_budget_prevents_the_reboot(bed: LabHarness) -> None:
    with expect_untouched(bed):
        code, output = wait_for_exit(start_psi(bed, "enable", *TARGET_ARGS, "--timeout", "10s"))
    assert (code, json.loads(output)["left"]) == (7, {})
    assert "disruption budget" in output


def test_abort_stops_the_maintenance_during_a_drain(bed: LabHarness) -> None:
    with expect_untouched(bed):
        child = start_psi(bed, "enable", *TARGET_ARGS, "--timeout", "2m")
        try:
            wait_for(lambda: is_cordoned(bed) or None, 120, str)
            aborted = bed.stressor("abort")
            print(aborted.stdout)
        finally:
            code, output = wait_for_exit(child)
    assert (aborted.returncode, code) == (0, 130)
    assert json.loads(output)["result"].startswith("stressor abort by")


def render_state_metrics(bed: LabHarness) -> str:
    """Render the two kube-state-metrics series that count pods and containers."""
    lines = []
    for pod in json.loads(bed.kubectl("get", "pods", "-A", "-ojson"))["items"]:
        named = 'namespace="{namespace}",pod="{name}"'.format(**pod["metadata"])
        lines.append(f'kube_pod_status_phase{{{named},phase="{pod["status"]["phase"]}"}} 1\n')
        for status in pod["status"].get("containerStatuses", ()):
            lines.append(f'kube_pod_container_info{{{named},container="{status["name"]}"}} 1\n')
    return "".join(lines)


def test_evidence_psi(bed: LabHarness, tmp_path: Path, record: Callable[[object], None]) -> None:
    (tmp_path / "load.yaml").write_text(LOAD)
    kubelet = f"{paths.CONTROL_ADDRESS}:{METRICS_PORT}/metrics"
    jobs = {"kubelet": [kubelet, f"{kubelet}/cadvisor"], "node": [f"{paths.CONTROL_ADDRESS}:{EXPORTER_PORT}/metrics"]}
    before = wait_for_tenant(bed)
    with (
        serve_page(partial(render_state_metrics, bed)) as state,
        run_prometheus(tmp_path, {**jobs, "state": [state]}) as url,
    ):
        run_drill(bed)
        query, targets = f"{url}/api/v1/query?query=container_memory_rss", f"{url}/api/v1/targets"
        wait_for(lambda: "tenant" in fetch_text(query) or None, 180, partial(fetch_text, targets))
        query_args = ("--prometheus", url, "--step", "5s", "--set", "rate=15s")
        load = ("--load", str(tmp_path / "load.yaml"), "--settle", "20s")
        code, output = wait_for_exit(start_psi(bed, "experiment", *TARGET_ARGS, *query_args, *load, "--via", "ansible"))
        document = json.loads(output)
        assert (document["rebooted"], document["left"]) == (["vm"], {})
        spans = ["--{name}={from_unix_s}/{to_unix_s}".format(**span) for span in document["spans"]]
        compare_code, table = wait_for_exit(start_psi(bed, "compare", *query_args, *spans))
    assert (wait_for_tenant(bed) != before, is_cordoned(bed)) == (True, False)
    assert bed.ssh("vm", "cat", "/proc/pressure/cpu").startswith("some ")
    rows = document["rows"]
    assert [name for name, row in rows.items() if "problem" in row] == []
    assert rows["measuring_series_count"]["before"] == 0 < rows["measuring_series_count"]["after"]
    assert (document["prometheus_restarted"], document["kubelets_restarted"]) == (False, True)
    assert all(document["truncations"])
    # A Prometheus that is minutes old may still be growing, which must be flagged.
    assert code == compare_code == (6 if rows["prometheus_rss_bytes"]["marks"] else 0)
    record({"exit_code": code, "table": table.splitlines()})
