"""The CronJob and the systemd timer that `manifests` prints each start a night, and an abort stops it.

Both run on a worker of the lab that gets no load; in production they belong outside the cluster under test.
scripts/build-cronjob-image.sh builds the image and the installation that they use.
"""

import json
import os
import re
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from stressor.lab import host as lab_host
from stressor.lab.components import LabNode
from stressor.lab.paths import resolve_lab_paths
from tests.e2e.harness import LabHarness, wait_for
from tests.e2e.nightly.nights import LOAD_NODE, abort_and_prove, get_node, render_cpu_suite
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(600, func_only=True)]

BUILD = ROOT / "build" / "cronjob"
IMAGE, NODE, NAMESPACE = "stressor.local/cronjob:1", "worker-b", f"nightly-{os.getpid()}"
STRESSOR = ("/opt/stressor/bin/python", "-m", "stressor")


@pytest.fixture
def node(stock_lab: LabHarness) -> LabNode:
    assert (BUILD / "image.tar").exists(), "run `make dist` and scripts/build-cronjob-image.sh"
    return get_node(NODE)


@pytest.fixture
def config(stock_lab: LabHarness, tmp_path: Path) -> Path:
    """The files of the CronJob's Secret."""
    folder, paths = tmp_path / "config", resolve_lab_paths()
    folder.mkdir()
    inventory = yaml.safe_load(stock_lab.inventory_path.read_text())
    inventory["all"]["vars"] |= {"ansible_ssh_private_key_file": "id_ed25519", "stressor_kubeconfig": "kubeconfig"}
    (folder / "inventory.yaml").write_text(yaml.safe_dump(inventory))
    (folder / "phases.yaml").write_text(render_cpu_suite("100s"))
    for name, path in (
        ("kubeconfig", paths.kubeconfig),
        ("id_ed25519", paths.client_key),
        ("known_hosts", paths.known_hosts),
    ):
        shutil.copy(path, folder / name)
    return folder


@pytest.fixture
def cleanup() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def run_on_node(node: LabNode, *argv: str) -> str:
    return lab_host.run_in_host(node.state, node.host, argv, timeout_s=150)


def wait_for_load(lab: LabHarness, cleanup: ExitStack, read_log: Callable[[], str]) -> str:
    """Return the ID of the night's run once its load is on the node."""

    def find_run() -> str | None:
        time.sleep(1.0)
        log = read_log()
        assert "NIGHTLY " not in log, f"the night has ended:\n{log[-4000:]}"
        match = re.search(r"^RUN (\S+)", log, re.MULTILINE)
        return match[1] if match and " LOAD   phase " in log else None

    run = wait_for(find_run, 400.0, read_log)
    cleanup.callback(lab.kubectl, "delete", "namespace", f"stressor-{run}", "--ignore-not-found", "--wait=false")
    assert lab.list_marked_processes(LOAD_NODE, run)
    return run


def install_service(lab: LabHarness, node: LabNode, config: Path, cleanup: ExitStack) -> None:
    root = node.paths.get_root(node.host)
    cleanup.callback(run_on_node, node, "rm", "-rf", "/opt/stressor", "/etc/stressor", "/var/lib/stressor")
    shutil.copytree(BUILD / "venv", root / "opt/stressor", symlinks=True)
    shutil.copytree(config, root / "etc/stressor")
    run_on_node(node, "useradd", "--system", "stressor")
    cleanup.callback(run_on_node, node, "userdel", "--force", "stressor")
    run_on_node(node, "chown", "-R", "stressor", "/etc/stressor")
    files = ("/etc/stressor/phases.yaml", "--inventory", "/etc/stressor/inventory.yaml")
    service = run_on_node(node, *STRESSOR, "manifests", "systemd", "service", *files, "--max-duration", "10m")
    timer = lab.stressor("manifests", "systemd", "timer", "--on-calendar", "*:*:0/2").stdout
    cleanup.callback(run_on_node, node, "systemctl", "daemon-reload")
    cleanup.callback(run_on_node, node, "systemctl", "reset-failed")
    for name, text in (("nightly.service", service), ("nightly.timer", timer)):
        (root / "etc/systemd/system" / name).write_text(text)
        cleanup.callback((root / "etc/systemd/system" / name).unlink)
    run_on_node(node, "systemctl", "daemon-reload")
    cleanup.callback(run_on_node, node, "systemctl", "stop", "nightly.timer", "nightly.service")
    run_on_node(node, "systemctl", "start", "nightly.timer")


def test_timer_starts_a_night_and_abort_stops_it(
    stock_lab: LabHarness, node: LabNode, config: Path, cleanup: ExitStack
) -> None:
    since = f"--since=@{time.time():.0f}"

    def read_log() -> str:
        return run_on_node(node, "journalctl", "--unit=nightly.service", "--output=cat", since)

    def read_property(name: str) -> str:
        return run_on_node(node, "systemctl", "show", "nightly.service", "--value", f"--property={name}").strip()

    install_service(stock_lab, node, config, cleanup)
    cleanup.callback(lambda: print(read_log()))
    wait_for(lambda: read_property("ActiveState") != "inactive" or None, 30.0, read_log)
    run_on_node(node, "systemctl", "stop", "nightly.timer")
    run = wait_for_load(stock_lab, cleanup, read_log)
    as_service = ("sudo", "-u", "stressor", "env", "STRESSOR_STATE=/var/lib/stressor", *STRESSOR)
    assert f"open   run {run}" in run_on_node(node, *as_service, "abort")
    assert stock_lab.list_marked_processes(LOAD_NODE, run) == ()
    wait_for(lambda: read_property("ExecMainStatus") == "99" or None, 90.0, read_log)
    assert "the run was stopped by the operator" in " ".join(read_log().split())
    run_on_node(node, *as_service, "cleanup", "--run", run)


def install_cronjob(lab: LabHarness, node: LabNode, config: Path, cleanup: ExitStack) -> None:
    """The lab has no storage class, so the claim gets a local volume. That also pins the pod to the node."""
    images = ("ctr", f"--address={node.state.layout.runtime_socket}", "-n", "k8s.io", "images", "list", "--quiet")
    marker = node.paths.get_root(node.host) / f"var/tmp/cronjob-{(BUILD / 'image.tar').stat().st_mtime_ns}"
    if not marker.exists() or IMAGE not in run_on_node(node, *images):
        lab_host.import_image(node.state, node.paths, node.host, BUILD / "image.tar")
        marker.touch()
    run_on_node(node, "mkdir", "-p", f"/var/lib/{NAMESPACE}")
    cleanup.callback(run_on_node, node, "rm", "-rf", f"/var/lib/{NAMESPACE}")
    on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}]}
    spec = {
        "capacity": {"storage": "5Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": f"/var/lib/{NAMESPACE}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
    }
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": NAMESPACE}, "spec": spec}
    lab.kubectl("create", "-f", "-", stdin=json.dumps(volume))
    cleanup.callback(lab.kubectl, "delete", "persistentvolume", NAMESPACE, "--wait=false")
    lab.kubectl("create", "namespace", NAMESPACE)
    cleanup.callback(lab.kubectl, "delete", "namespace", NAMESPACE, "--wait=false")
    lab.kubectl("create", "secret", "generic", "stressor", "-n", NAMESPACE, f"--from-file={config}")
    options = ("--image", IMAGE, "--schedule", "* * * * *", "--max-duration", "10m", "--namespace", NAMESPACE)
    printed = lab.stressor("manifests", "cronjob", *options, "--why-in-pod", "its node gets no load")
    assert printed.returncode == 0, printed.stderr
    lab.kubectl("apply", "-f", "-", stdin=printed.stdout)


def test_cronjob_starts_a_night_and_abort_from_outside_the_pod_stops_it(
    laptop: LabHarness, node: LabNode, config: Path, cleanup: ExitStack
) -> None:
    def query(kind: str, path: str) -> str:
        return laptop.kubectl("get", kind, "-n", NAMESPACE, "-o", f"jsonpath={{.items[*]{path}}}")

    def read_log() -> str:
        if not query("pods", ".status.containerStatuses[*].containerID"):
            return query("pods", ".status")
        return laptop.kubectl("logs", "-n", NAMESPACE, f"job/{job}", "--container=run")

    install_cronjob(laptop, node, config, cleanup)
    pod_logs = node.paths.get_root(node.host) / "var/log/pods"
    cleanup.callback(lambda: print(*(path.read_text() for path in sorted(pod_logs.glob(f"{NAMESPACE}_*/*/*.log")))))
    job = wait_for(
        lambda: query("jobs", ".metadata.name") or time.sleep(1.0), 90.0, lambda: query("cronjobs", ".status")
    )
    laptop.kubectl("patch", "cronjob", "stressor", "-n", NAMESPACE, "-p", '{"spec": {"suspend": true}}')
    run = wait_for_load(laptop, cleanup, read_log)
    abort_and_prove(laptop)
    assert laptop.list_marked_processes(LOAD_NODE, run) == ()
    message = wait_for(lambda: query("jobs", ".status.conditions[*].message") or time.sleep(1.0), 90.0, read_log)
    assert "exit code 99 matching FailJob rule at index 1" in message, read_log()
    assert "the run was stopped by the operator" in " ".join(read_log().split())
