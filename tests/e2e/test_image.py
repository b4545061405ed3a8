"""Runs with an image that `stressor image` built from the shipped Containerfile and delivered."""

import base64
import json
import secrets
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from stressor.lab.paths import CONTROL_ADDRESS, SCRATCH_DIR, resolve_lab_paths
from tests.e2e.harness import wait_for
from tests.e2e.misconfigurations import LabSetup
from tests.e2e.test_controller_host_faults import relocate_state
from tests.support.base_image import prepare_builder_environment

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600, func_only=True)]

IMAGES = "ctr -n k8s.io images"
USER, PASSWORD = "puller", "lab-registry-password"
PASSWORD_HASH = "$2b$04$EZ0ffXzer8Fm55WDFXzs7ucI/ykfEOVElu1pKWfd1RaJXLM.bqgSO"
"""bcrypt of PASSWORD, the only scheme that the registry accepts."""
SHORT_PHASE = {
    "hold": "3s",
    "deadline": "60s",
    "gates": [{"signal": "etcd_wal_fsync_slow_count", "above": 20, "action": "stop"}],
}
CPU = {"kind": "cpu", "params": {"workers": 1, "load": "20%"}}
DISK = {"kind": "disk", "params": {"host_path": SCRATCH_DIR, "size": "8MiB", "rate_iops": 20}}
NETWORK = {"kind": "network", "params": {"streams": 2, "protocol": "udp", "rate_pps": 1000}}


@dataclass(frozen=True)
class Operator:
    """Runs stressor with a builder, and with an inventory that names no image."""

    setup: LabSetup
    env: dict[str, str]

    def run(self, *args):
        return self.setup.bed.stressor(*map(str, args), env=self.env, timeout_s=500)

    def succeed(self, *args):
        result = self.run(*args)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def write_suite(self, *phases):
        path = self.setup.folder / "suite.yaml"
        named = [{"name": load["kind"], "placement": {"nodes": nodes}, **load, **SHORT_PHASE} for load, nodes in phases]
        path.write_text(json.dumps({"suite": "image", "baseline": "1s", "phases": named}))
        return path

    def list_images(self, node):
        return set(self.setup.bed.ssh(node, *IMAGES.split(), "ls", "-q").split())

    def remove_new_images_later(self, node):
        """containerd also names an image by its ID and digest, so compare the lists."""
        before = self.list_images(node)

        def remove_new_images():
            if added := self.list_images(node) - before:
                self.setup.bed.ssh(node, *IMAGES.split(), "rm", *added)

        self.setup.undo.callback(remove_new_images)


@pytest.fixture
def operator(bed, tmp_path):
    (tmp_path / "state").mkdir()
    setup = LabSetup(relocate_state(bed, tmp_path / "state"), tmp_path, yaml.safe_load(bed.inventory_path.read_text()))
    del setup.global_vars["stressor_load_image"]
    builder_env = prepare_builder_environment(resolve_lab_paths())
    with setup.undo:
        yield Operator(setup, setup.bed.make_env(STRESSOR_INVENTORY=str(setup.write_inventory()), **builder_env))


@pytest.fixture
def registry_port(tmp_path):
    """A registry with a password, on the lab's control address."""
    with socket.create_server((CONTROL_ADDRESS, 0)) as probe:
        port = probe.getsockname()[1]
    (tmp_path / "htpasswd").write_text(f"{USER}:{PASSWORD_HASH}\n")
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}},
        "http": {"addr": f"{CONTROL_ADDRESS}:{port}"},
        "auth": {"htpasswd": {"realm": "lab", "path": str(tmp_path / "htpasswd")}},
    }
    (tmp_path / "registry.yaml").write_text(yaml.safe_dump(config))
    log = tmp_path / "registry.log"
    argv = ("docker-registry", "serve", str(tmp_path / "registry.yaml"))
    with log.open("w") as output, subprocess.Popen(argv, stdout=output, stderr=output) as registry:
        try:
            wait_for(lambda: "listening on" in log.read_text() or None, 20.0, log.read_text)
            yield port
        finally:
            registry.kill()


def read_stored_text(state: Path) -> str:
    return "".join(path.read_text(errors="replace") for path in state.rglob("*.jsonl"))


def test_a_run_uses_the_image_that_build_and_load_delivered(operator):
    suite = operator.write_suite((CPU, ["node1"]), (DISK, ["node1"]), (NETWORK, ["node1", "node2"]))
    for node in ("node1", "node2"):
        operator.remove_new_images_later(node)
    image = operator.succeed("image", "build").strip()
    assert "image-missing" in operator.run("preflight", suite, "--only", "images", "-o", "json").stdout

    # The nodes share two CPUs with their etcds, so only a long stall should stop the import.
    operator.env["STRESSOR_ELECTION_TIMEOUT"] = "5s"
    loaded = json.loads(operator.succeed("image", "load", suite, "--rate", "100", "-o", "json"))
    assert {node["host"]: node["status"] for node in loaded["nodes"]} == {"node1": "loaded", "node2": "loaded"}
    assert image not in operator.list_images("node3")

    # The network phase is inconclusive, because both nodes are on one machine.
    result = operator.run("run", suite)
    assert result.returncode in (0, 6), result.stderr
    journal = read_stored_text(operator.setup.bed.state)
    for expected in (image, "cpu_bogo_ops_count", "fdatasync_count", "received_bps", '"3.18"'):
        assert expected in journal, result.stderr


def test_a_run_pulls_from_a_registry_that_requires_a_password(operator, registry_port, tmp_path):
    # containerd uses plain HTTP only on loopback, so the node reaches the registry through a relay.
    pushed, image = (f"{address}:{registry_port}/stressor-load:1" for address in (CONTROL_ADDRESS, "127.0.0.1"))
    relay = f"socat TCP-LISTEN:{registry_port},bind=127.0.0.1,fork TCP:{CONTROL_ADDRESS}:{registry_port}"
    unit = f"registry-relay-{secrets.token_hex(3)}"
    operator.setup.change_host("node3", f"systemd-run --collect --unit {unit} {relay}", f"systemctl stop {unit}")
    operator.remove_new_images_later("node3")
    token = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
    login = tmp_path / "config.json"
    login.write_text(json.dumps({"auths": {name.partition("/")[0]: {"auth": token} for name in (pushed, image)}}))
    operator.succeed("image", "push", pushed, "--authfile", login, "--no-tls-verify")
    operator.env["STRESSOR_IMAGE"] = image

    denied = operator.run("pull", "--host", "node3")
    assert denied.returncode == 4, denied.stdout + denied.stderr
    assert "set stressor_pull_secret or --pull-secret" in " ".join(denied.stdout.split())

    suite = operator.write_suite((CPU, ["node3"]))
    result = operator.run("-vv", "run", suite, "--pull-secret", login)
    assert result.returncode in (0, 6), result.stderr
    assert image in operator.list_images("node3")
    journal = read_stored_text(operator.setup.bed.state)
    assert "cpu_bogo_ops_count" in journal, result.stderr
    encoded = base64.b64encode(b'{"auths": {').decode()[:12]
    assert not [text for text in (token, encoded) if text in journal + result.stdout + result.stderr]
