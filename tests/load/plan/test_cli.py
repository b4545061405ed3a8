"""`stressor plan` shows what a run would do without contacting anything."""

import json
import sys
from pathlib import Path

import pytest

from stressor.measure.workloads.base import disk_job
from tests.support.child_process import run_isolated
from tests.support.paths import FIXTURE_DIR

pytestmark = pytest.mark.slow
HERE = FIXTURE_DIR / "cli"
CPU = """\
suite: s
baseline: 5s
phases:
  - name: warm
    kind: cpu
    placement: {nodes: [n1, n2]}
    hold: 10s
    deadline: 60s
"""
DISK = (
    CPU
    + """\
  - name: write
    kind: disk
    placement: {nodes: [n1]}
    hold: 10s
    deadline: 60s
    params: {host_path: /data, jobs: 1, block: 4KiB, size: 16MiB}
"""
)
INVENTORY = """\
all:
  vars:
    stressor_cluster: c
    stressor_load_image: image:1
    ansible_ssh_private_key_file: /no/such/key
  children:
    control_plane:
      hosts:
        n1:
          ansible_host: 192.0.2.1
          apiserver_url: https://192.0.2.1:6443
          etcd_metrics_url: http://127.0.0.1:2381/metrics
    workers:
      hosts:
        n1:
        n2: {ansible_host: 192.0.2.2}
"""
WRITES = """\
suite: s
phases:
  - name: writes
    kind: control_plane
    placement: {nodes: [n1]}
    hold: 60s
    deadline: 150s
    params: {defrag: true}
"""
REQUESTS = """\
suite: s
phases:
  - name: requests
    kind: api
    placement: {nodes: [n1]}
    hold: 20s
    deadline: 60s
    params: {requests_per_s: 30, lists: 50%, clients: 5}
"""
NO_BYSTANDERS = '    stressor_bystanders_none: "one cluster, own disks"\n'


def run_plan(tmp_path: Path, phases: str, *args: str, inventory: str = INVENTORY) -> tuple[int, str]:
    (tmp_path / "phases.yaml").write_text(phases)
    (tmp_path / "inventory.yaml").write_text(inventory)
    argv = (sys.executable, "-m", "stressor", "plan", str(tmp_path / "phases.yaml"))
    inventory_args = ("--inventory", str(tmp_path / "inventory.yaml"))
    done = run_isolated(*argv, *inventory_args, "--verbose", *args, state=tmp_path)
    return done.returncode, done.stdout + done.stderr


def make_inventory_without_bystanders() -> str:
    head, tail = INVENTORY.split("  children:", 1)
    return f"{head}{NO_BYSTANDERS}  children:{tail}"


@pytest.mark.ci
def test_a_plan_is_complete_and_ends_with_the_next_command(tmp_path: Path) -> None:
    code, output = run_plan(tmp_path, CPU)
    assert code == 0, output
    assert "STEP      0 warm: cpu on n1, n2" in output
    assert "stop: etcd_has_leader < 1 for 3 s at n1\n" in output
    assert "2 Jobs in it, one per step and node" in " ".join(output.split())
    assert "Namespace stressor-RUN (restricted)" in output
    *_, verdict, _total, next_command = output.splitlines()
    assert verdict == "PLANNED   nothing was started; no host or API was contacted"
    # Never wrapped, so that it can be copied.
    assert (
        next_command
        == f"NEXT      stressor preflight --prepare {tmp_path}/phases.yaml --inventory {tmp_path}/inventory.yaml"
    )


def test_host_path_is_shown_with_privileged_level(tmp_path: Path) -> None:
    code, output = run_plan(tmp_path, DISK, inventory=make_inventory_without_bystanders())
    assert code == 0, output
    assert "privilege: uid 65534, no capabilities, hostPath /data" in output
    assert "privileged, for the hostPath of write" in output
    assert f"runs: {disk_job.build_command({'host_path': '/data'}, 10.0)[0]} " in output
    assert "checks whether the load shares storage with etcd" in " ".join(output.split())


def test_storage_class_is_shown_with_its_volume(tmp_path: Path) -> None:
    phases = DISK.replace("host_path: /data", "storage_class: fast")
    code, output = run_plan(tmp_path, phases, inventory=make_inventory_without_bystanders())
    assert code == 0, output
    text_line = " ".join(output.split())
    assert "a volume of 1024 MiB of StorageClass fast at /scratch, deleted with its pod" in text_line
    assert "repeatedly on the same 16 MiB" in text_line
    assert "Namespace stressor-RUN (restricted)" in text_line


def test_host_network_load_shows_server_and_privileged_level(tmp_path: Path) -> None:
    phases = f"{CPU.replace('cpu', 'network')}    params: {{path: host}}\n"
    code, output = run_plan(tmp_path, phases)
    assert code == 0, output
    text_line = " ".join(output.split())
    assert "n1 runs the server (PEER): env TMPDIR=/stressor iperf3" in text_line
    assert "privileged, for the hostNetwork of warm" in text_line
    assert "no service account token, host network" in text_line


def test_network_load_on_one_node_is_an_error(tmp_path: Path) -> None:
    phases = CPU.replace("cpu", "network").replace("[n1, n2]", "[n1]")
    code, output = run_plan(tmp_path, phases)
    assert code == 2
    assert "phases.yaml: phase warm: network load needs two nodes, but has 1" in output


def test_host_load_is_shown_without_jobs(tmp_path: Path) -> None:
    code, output = run_plan(tmp_path, WRITES, inventory=make_inventory_without_bystanders())
    text_line = " ".join(output.split())
    assert code == 0, output
    assert "runs: etcdctl check perf --load=s" in text_line
    assert "no pod: runs on the host as root, in stressor-RUN_0.scope" in text_line
    assert "each member is defragmented, which pauses it" in text_line
    assert "0 Jobs in it" in text_line
    assert "Job stressor-RUN/" not in text_line


def test_api_load_is_shown_with_rate_objects_and_limits(tmp_path: Path) -> None:
    code, output = run_plan(tmp_path, REQUESTS, inventory=make_inventory_without_bystanders())
    text_line = " ".join(output.split())
    assert code == 0, output
    assert "runs:" not in output
    assert "sends 30 requests/s to each of these API servers, 600 in total: 50% list" in text_line
    assert "limit: 5 concurrent requests per server, 5 s timeout each" in text_line
    assert "at most 5 ConfigMaps of 1024 bytes at a time, in the run's namespace" in text_line
    assert "up to 5 ConfigMaps in it" in text_line
    assert "stop: apiserver_ready < 1" in text_line
    assert "UNDO stressor cleanup --run RUN" in text_line


def test_api_load_needs_api_servers_and_configured_bystanders(tmp_path: Path) -> None:
    text = REQUESTS.replace("[n1]", "[n2]").replace("60s", "34s") + "    warm_up: 1s\n"
    code, output = run_plan(tmp_path, text)
    text_line = " ".join(output.split())
    assert code == 3
    assert "n2 has no `apiserver_url`: set it" in text_line
    assert "API load does not support `warm_up`" in text_line
    assert "`deadline` must be 35 s or more" in text_line
    assert "--no-bystanders REASON" in text_line


def test_writes_from_a_host_without_etcd_are_refused(tmp_path: Path) -> None:
    code, output = run_plan(tmp_path, WRITES.replace("[n1]", "[n2]").replace("60s", "30s"))
    assert code == 3
    assert "n2 is not an etcd member" in output
    assert "`check perf` writes for 60 s" in " ".join(output.split())


@pytest.mark.parametrize("phases", [DISK, WRITES])
def test_disk_load_without_configured_bystanders_is_refused(tmp_path: Path, phases: str) -> None:
    code, output = run_plan(tmp_path, phases)
    assert code == 3
    assert output.count("REFUSED   no bystanders are listed") == 1
    assert "PLANNED" not in output
    assert "NEXT      fix the reason for the refusal, then run:\n          stressor plan " in output


@pytest.mark.ci
def test_i11_a_plan_with_an_unwatched_bystander_is_refused(tmp_path):
    bystander = "bystanders: {hosts: {mgmt1: {ansible_host: 198.51.100.11%s}}}\n"
    code, output = run_plan(tmp_path, CPU, inventory=INVENTORY + bystander % "")
    assert code == 3
    assert "REFUSED   mgmt1: the bystander has no etcd_metrics_url" in output
    reason = ", stressor_etcd_none: a worker"
    code, output = run_plan(tmp_path, CPU, inventory=INVENTORY + bystander % reason)
    assert code == 0
    assert "no etcd, which preflight verifies: a worker" in output


def test_soak_without_configured_bystanders_is_refused(tmp_path: Path) -> None:
    """A soak writes to no disk, but runs for hours on hypervisors that may be shared."""
    code, output = run_plan(tmp_path, CPU.replace("kind: cpu", "kind: soak"))
    assert code == 3
    assert "REFUSED   no bystanders are listed" in output
    assert run_plan(tmp_path, CPU)[0] == 0


def test_gate_without_a_source_is_refused(tmp_path: Path) -> None:
    without_metrics = INVENTORY.replace("          etcd_metrics_url: http://127.0.0.1:2381/metrics\n", "")
    code, output = run_plan(tmp_path, CPU, inventory=without_metrics)
    assert code == 3
    assert "gate etcd_has_leader has no source" in " ".join(output.split())
    code, output = run_plan(tmp_path, CPU, "-o", "json", inventory=without_metrics)
    document = json.loads(output)
    assert (code, document["exit_code"], document["verdict"]) == (3, 3, "refused")
    assert document["next_command"].startswith("stressor plan ")


@pytest.mark.ci
def test_json_carries_the_verdict_and_the_whole_plan(tmp_path: Path) -> None:
    code, output = run_plan(tmp_path, CPU, "-o", "json")
    document = json.loads(output)
    assert (code, document["exit_code"], document["verdict"]) == (0, 0, "pass")
    assert document["schema_version"] == 1
    assert document["next_command"].startswith("stressor preflight --prepare ")
    assert [step["phase"] for step in document["plan"]["steps"]] == ["warm"]
    assert document["plan"]["guarded"] == ["n1", "n2"]


def test_without_an_image_setting_the_plan_uses_the_default_image(tmp_path: Path) -> None:
    bare = INVENTORY.replace("    stressor_load_image: image:1\n", "")
    code, output = run_plan(tmp_path, CPU, "-o", "json", inventory=bare)
    assert code == 0
    assert json.loads(output)["plan"]["image"].startswith("localhost/stressor-load:")
