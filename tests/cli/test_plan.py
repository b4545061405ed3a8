"""`stressor plan` shows what a run would do without contacting anything."""

import json
import sys
from pathlib import Path

import pytest

from stressor.workloads import disk
from tests.cli.child import run

pytestmark = [pytest.mark.slow, pytest.mark.ci]
HERE = Path(__file__).parent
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


def planned(tmp_path: Path, phases: str, *words: str, inventory: str = INVENTORY) -> tuple[int, str]:
    (tmp_path / "phases.yaml").write_text(phases)
    (tmp_path / "inventory.yaml").write_text(inventory)
    argv = (sys.executable, "-m", "stressor", "plan", str(tmp_path / "phases.yaml"))
    named = ("--inventory", str(tmp_path / "inventory.yaml"))
    done = run(*argv, *named, *words, state=tmp_path)
    return done.returncode, done.stdout + done.stderr


def answered() -> str:
    head, tail = INVENTORY.split("  children:", 1)
    return f"{head}{NO_BYSTANDERS}  children:{tail}"


def test_a_plan_is_complete_and_ends_with_the_next_command(tmp_path: Path) -> None:
    code, said = planned(tmp_path, CPU)
    assert code == 0, said
    assert "STEP      0 warm: cpu on n1, n2" in said
    assert "stop: etcd_has_leader < 1 for 3 s at n1\n" in said
    assert "2 Jobs in it, one per step and node" in " ".join(said.split())
    assert "Namespace stressor-RUN (restricted)" in said
    *_, verdict, next_command = said.splitlines()
    assert verdict == "PLANNED   nothing was started; no host or API was contacted"
    # Never wrapped, so that it can be copied.
    assert next_command == f"NEXT      stressor run {tmp_path / 'phases.yaml'}"


def test_a_host_path_is_said_with_the_level_that_it_costs(tmp_path: Path) -> None:
    code, said = planned(tmp_path, DISK, inventory=answered())
    assert code == 0, said
    assert "privilege: uid 65534, no capabilities, hostPath /data" in said
    assert "privileged, for the hostPath of write" in said
    assert f"runs: {disk.argv({'host_path': '/data'}, 10.0)[0]} " in said
    assert "checks whether the load shares storage with etcd" in " ".join(said.split())


def test_a_storage_class_is_said_with_the_volume_that_it_makes(tmp_path: Path) -> None:
    phases = DISK.replace("host_path: /data", "storage_class: fast")
    code, said = planned(tmp_path, phases, inventory=answered())
    assert code == 0, said
    words = " ".join(said.split())
    assert "a volume of 1024 MiB of StorageClass fast at /scratch, deleted with its pod" in words
    assert "repeatedly on the same 16 MiB" in words
    assert "Namespace stressor-RUN (restricted)" in words


def test_load_between_two_nodes_is_said_with_its_server_and_the_level_that_it_costs(
    tmp_path: Path,
) -> None:
    phases = f"{CPU.replace('cpu', 'network')}    params: {{path: host}}\n"
    code, said = planned(tmp_path, phases)
    assert code == 0, said
    words = " ".join(said.split())
    assert "n1 runs the server (PEER): env TMPDIR=/stressor iperf3" in words
    assert "privileged, for the hostNetwork of warm" in words
    assert "no service account token, host network" in words


def test_load_between_two_nodes_needs_two(tmp_path: Path) -> None:
    phases = CPU.replace("cpu", "network").replace("[n1, n2]", "[n1]")
    code, said = planned(tmp_path, phases)
    assert code == 2
    assert "phases.yaml: phase warm: network load needs two nodes, but has 1" in said


def test_load_that_is_no_pod_is_said_as_such(tmp_path: Path) -> None:
    code, said = planned(tmp_path, WRITES, inventory=answered())
    words = " ".join(said.split())
    assert code == 0, said
    assert "runs: etcdctl check perf --load=s" in words
    assert "no pod: runs on the host as root, in stressor-RUN_0.scope" in words
    assert "each member is defragmented, which pauses it" in words
    assert "0 Jobs in it" in words
    assert "Job stressor-RUN/" not in words


def test_api_load_is_said_with_its_rate_its_objects_and_its_ceilings(tmp_path: Path) -> None:
    code, said = planned(tmp_path, REQUESTS, inventory=answered())
    words = " ".join(said.split())
    assert code == 0, said
    assert "runs:" not in said
    assert "sends 30 requests/s to each of these API servers, 600 in total: 50% list" in words
    assert "limit: 5 concurrent requests per server, 5 s timeout each" in words
    assert "at most 5 ConfigMaps of 1024 bytes at a time, in the run's namespace" in words
    assert "up to 5 ConfigMaps in it" in words
    assert "stop: apiserver_ready < 1" in words
    assert "UNDO stressor cleanup --run RUN" in words


def test_api_load_needs_api_servers_and_known_neighbours(tmp_path: Path) -> None:
    text = REQUESTS.replace("[n1]", "[n2]").replace("60s", "34s") + "    warm_up: 1s\n"
    code, said = planned(tmp_path, text)
    words = " ".join(said.split())
    assert code == 3
    assert "n2 has no API server: place it on `role: control_plane`" in words
    assert "API load has no warm_up" in words
    assert "`deadline` must be 35 s or more, for looks at the API servers" in words
    assert "stressor_bystanders_none" in words


def test_writes_from_a_host_without_etcd_are_refused(tmp_path: Path) -> None:
    code, said = planned(tmp_path, WRITES.replace("[n1]", "[n2]").replace("60s", "30s"))
    assert code == 3
    assert "n2 has no member of etcd" in said
    assert "`check perf` writes for 60 s" in said


@pytest.mark.parametrize("phases", [DISK, WRITES])
def test_load_on_a_disk_without_an_answer_about_bystanders_is_refused(tmp_path: Path, phases: str) -> None:
    code, said = planned(tmp_path, phases)
    assert code == 3
    assert said.count("REFUSED   no bystanders are listed") == 1
    assert "PLANNED" not in said
    assert "NEXT      stressor plan " in said


@pytest.mark.slow
def test_i11_a_plan_with_an_unwatched_bystander_is_refused(tmp_path):
    bystander = "bystanders: {hosts: {mgmt1: {ansible_host: 198.51.100.11%s}}}\n"
    code, output = planned(tmp_path, CPU, inventory=INVENTORY + bystander % "")
    assert code == 3
    assert "REFUSED   mgmt1: the bystander has no etcd_metrics_url" in output
    reason = ", stressor_etcd_none: a worker"
    code, output = planned(tmp_path, CPU, inventory=INVENTORY + bystander % reason)
    assert code == 0
    assert "no etcd, which preflight verifies: a worker" in output


def test_a_soak_without_an_answer_about_bystanders_is_refused(tmp_path: Path) -> None:
    """A soak writes to no disk, but runs for hours on hypervisors that may be shared."""
    code, said = planned(tmp_path, CPU.replace("kind: cpu", "kind: soak"))
    assert code == 3
    assert "REFUSED   no bystanders are listed" in said
    assert planned(tmp_path, CPU)[0] == 0


def test_a_gate_that_nobody_reports_is_refused(tmp_path: Path) -> None:
    deaf = INVENTORY.replace("          etcd_metrics_url: http://127.0.0.1:2381/metrics\n", "")
    code, said = planned(tmp_path, CPU, inventory=deaf)
    assert code == 3
    assert "no host reports etcd_has_leader" in said
    code, said = planned(tmp_path, CPU, "-o", "json", inventory=deaf)
    document = json.loads(said)
    assert (code, document["exit_code"], document["verdict"]) == (3, 3, "refused")
    assert document["next_command"].startswith("stressor plan ")


def test_json_carries_the_verdict_and_the_whole_plan(tmp_path: Path) -> None:
    code, said = planned(tmp_path, CPU, "-o", "json")
    document = json.loads(said)
    assert (code, document["exit_code"], document["verdict"]) == (0, 0, "pass")
    assert document["schema_version"] == 1
    assert document["next_command"].startswith("stressor run ")
    assert [step["phase"] for step in document["plan"]["steps"]] == ["warm"]
    assert document["plan"]["guarded"] == ["n1", "n2"]


def test_no_image_is_a_mistake(tmp_path: Path) -> None:
    bare = INVENTORY.replace("    stressor_load_image: image:1\n", "")
    code, said = planned(tmp_path, CPU, inventory=bare)
    assert code == 2
    assert "no load image" in said
