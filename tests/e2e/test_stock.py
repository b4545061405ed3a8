"""A new user's path on a cluster with a tainted control plane: init, drill, preflight and run."""

import json
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from stressor.lab.paths import IMAGE_REPOSITORY, PAUSE_TAG, SCRATCH_DIR, resolve_lab_paths
from stressor.measure.registry import WORKLOADS
from stressor.measure.workloads.base.start_metrics import KUBELET_CPU_RATIO, START_TIME_RATIO
from stressor.track.history.service import load_run_from_journal
from stressor.track.regression.series import list_phase_runs
from tests.e2e.harness import LabHarness, wait_for

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(800, func_only=True)]

CONTROL_PLANE, WORKERS = ["cp-a", "cp-b", "cp-c"], ["worker-a", "worker-b"]
SMOKE_KINDS = ["cpu", "memory", "network", "density"]
TOLERATION = {"key": "dedicated", "value": "gpu", "effect": "NoSchedule"}
LIGHT = {"workers": 1, "load": "20%", "bytes": "64MiB"}
ON_WORKER = {"placement": {"role": "worker", "count": 1}, "hold": "4s", "deadline": "60s"}
ON_MEMBER = {"placement": {"role": "control_plane", "count": 1}, "deadline": "150s"}
OTHER_KINDS = {
    "disk": {**ON_WORKER, "params": {"host_path": SCRATCH_DIR, "size": "8MiB", "rate_iops": 20}},
    "isolation": {**ON_WORKER, "params": {"host_path": SCRATCH_DIR, "arm": "pulse"}},
    "soak": {**ON_WORKER, "params": LIGHT},
    "soak_disk": {
        **ON_WORKER,
        "placement": {"role": "worker"},
        "deadline": "120s",
        "params": {**LIGHT, "host_path": SCRATCH_DIR, "idle_pods": 1, "network_mbps": 10, "requests_per_s": 5},
    },
    "api": {**ON_MEMBER, "hold": "4s", "params": {"requests_per_s": 5}},
    "api_distributed": {**ON_WORKER, "params": {"pods": 1, "requests_per_s": 20}},
    "pods_held": {**ON_WORKER, "deadline": "90s", "params": {"held_pods": 2}},
    "pod_rate": {**ON_WORKER, "hold": "8s", "deadline": "90s"},
    "control_plane": {**ON_MEMBER, "hold": "60s"},
}
"""One short step of each kind that smoke leaves out. etcdctl's benchmark always takes 60 s."""


@dataclass(frozen=True)
class User:
    """Runs commands in a directory and with a state that `init` started from nothing."""

    home: Path
    lab: LabHarness

    def run(self, *argv, image=None):
        env = {name: value for name, value in os.environ.items() if "STRESSOR" not in name}
        env |= {"HOME": str(self.home), "STRESSOR_STATE": str(self.home / "state")}
        env |= {"STRESSOR_IMAGE": image or self.lab.inventory.load_image}
        return subprocess.run(
            (sys.executable, "-m", "stressor", *argv),
            cwd=self.home,
            env=env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=700,
            check=False,
        )

    def succeed(self, *argv):
        result = self.run(*argv)
        assert result.returncode == 0, result.stdout
        return result.stdout

    def read_report(self):
        return json.loads(self.succeed("report", "-o", "json"))

    def write_suite(self, name, phases):
        suite = {"suite": name, "baseline": "2s", "phases": phases}
        (self.home / f"{name}.yaml").write_text(json.dumps(suite))
        return f"{name}.yaml"


@pytest.fixture(scope="module")
def user(tmp_path_factory):
    up = (sys.executable, "-m", "stressor", "lab", "up", "--profile", "stock")
    subprocess.run((*up, "--flavour", "kubeadm"), check=True, timeout=1500)
    home = tmp_path_factory.mktemp("home")
    (home / ".ssh").mkdir(mode=0o700)
    shutil.copy(resolve_lab_paths().known_hosts, home / ".ssh")
    user = User(home, LabHarness.from_lab())
    login = ("--user", "oncall", "--key", str(resolve_lab_paths().client_key), "--become")
    user.succeed("init", "--kubeconfig", str(resolve_lab_paths().kubeconfig), *login)
    user.succeed("drill")
    user.succeed("preflight")
    return user


@pytest.mark.ci
def test_the_tests_here_cover_every_workload_kind():
    """`service_traffic` runs only as a part of a soak, which test_readiness.py covers."""
    assert {*SMOKE_KINDS, *OTHER_KINDS, "service_traffic"} == {workload.kind for workload in WORKLOADS}


@pytest.mark.ci
def test_a_container_is_in_a_systemd_scope_in_every_cgroup_hierarchy(user):
    (pid,) = user.lab.ssh("cp-a", "pgrep", "-x", "etcd").split()
    lines = user.lab.ssh("cp-a", "cat", f"/proc/{pid}/cgroup").splitlines()
    (path,) = {line.split(":", 2)[2] for line in lines}
    assert path.startswith("/kubepods.slice/"), "this lab has the cgroupfs driver: run `stressor lab down`"
    assert user.lab.ssh("cp-a", "systemctl", "is-active", path.rpartition("/")[2]).strip() == "active"


@pytest.mark.ci
def test_smoke_passes_by_name_and_loads_the_tainted_control_plane(user):
    taints = user.lab.kubectl("get", "nodes", "-o", "jsonpath={.items[*].spec.taints[*].key}")
    assert taints.split() == ["node-role.kubernetes.io/control-plane"] * 3
    user.succeed("run", "smoke")
    report = user.read_report()
    assert (report["verdict"], report["exit_code"]) == ("pass", 0)
    assert [(phase["kind"], phase["verdict"]) for phase in report["phases"]] == [(kind, "pass") for kind in SMOKE_KINDS]
    loaded = [sorted(result["node"] for result in step["results"]) for step in report["steps"]]
    assert loaded == [CONTROL_PLANE, WORKERS, WORKERS, WORKERS]


@pytest.mark.ci
def test_a_short_fill_has_its_rate_the_cpu_figures_and_a_profile(user):
    shutil.copy(user.home / "inventory.yaml", user.home / "writable.yaml")
    inventory = ("--inventory", "writable.yaml")
    user.succeed("init", *inventory, "--no-bystanders", "the stock lab has no other cluster")
    # 12% of maxPods is 13, with kube-proxy.
    # Twelve pods give the probe too few writes to allow a single slow one at 99%.
    short = ("params.fill=12%", "hold=6s", "objective.share=90%")
    user.succeed("run", "regression", *inventory, "--phases", "pod-fill", *(f"--set=pod-fill.{text}" for text in short))
    report = user.read_report()
    (phase,) = report["phases"]
    values = {figure["name"]: figure["value"] for figure in phase["figures"]}
    assert (phase["verdict"], values["pods_ready_count"]) == ("pass", 12)
    assert 0.2 < values["pod_starts_per_s"] <= 4
    # Each bound is several times beyond what the lab measures, so only a wrong unit or process breaks it.
    for program in ("kubelet", "runtime"):
        assert 0.005 < values[f"{program}_cpu_per_start_s"] < 1.0
        assert 5 < values[f"{program}_memory_bytes"] / 2**20 < 1000
    folder = user.home / "state" / "runs" / report["run"]
    assert list((folder / "profiles" / "pod-fill").glob("kubelet-worker-a-*"))
    (phases,) = list_phase_runs([load_run_from_journal(folder / "journal.jsonl")])
    assert {key.name for key in phases["pod-fill"].values} >= {KUBELET_CPU_RATIO.name, START_TIME_RATIO.name}


def test_a_soak_after_init_is_judged_on_writes_with_no_file_edited(user):
    soak = ("soak", "--for", "20s", "--set", "soak.cool_down=3s")
    assert user.run("plan", *soak).returncode == 3
    user.succeed("init", "--inventory", "inventory.yaml", "--no-bystanders", "the stock lab has no other cluster")
    user.succeed("run", *soak)
    (phase,) = user.read_report()["phases"]
    assert phase["requests"]["judged"] == "writes"


def test_an_untolerated_taint_is_refused_by_preflight_dry_run_and_run(user):
    phase = {"name": "cpu", "kind": "cpu", **ON_WORKER, "placement": {"nodes": ["worker-a"]}}
    plain = user.write_suite("plain", [phase])
    tolerant = user.write_suite("tolerant", [{**phase, "tolerations": [TOLERATION]}])
    user.lab.kubectl("taint", "node", "worker-a", "dedicated=gpu:NoSchedule")
    try:
        for command in (("preflight",), ("plan", "--dry-run=server"), ("run",)):
            result = user.run(*command, plain)
            assert result.returncode == 3, result.stdout
            assert "dedicated=gpu:NoSchedule" in result.stdout
        user.succeed("plan", "--dry-run=server", tolerant)
        user.succeed("run", tolerant)
    finally:
        user.lab.kubectl("taint", "node", "worker-a", "dedicated-")


def run_kinds(user, kinds):
    """Run one step of each kind, which must pass. Return the command's result and the report."""
    # Five nodes share two cores and one disk: a single late fsync must not end this run.
    gates = [{"signal": "etcd_wal_fsync_slow_count", "above": 20}]
    phases = [{"name": kind.replace("_", "-"), "kind": kind, "gates": gates, **OTHER_KINDS[kind]} for kind in kinds]
    # The lab's inventory allows storage load on the disk that its etcd members share.
    inventory = ("--inventory", str(user.lab.inventory_path))
    user.succeed("drill", *inventory)
    result = user.run("run", user.write_suite("kinds", phases), *inventory)
    report = user.read_report()
    # That inventory has another login, so its drill has replaced the one that later tests rely on.
    user.succeed("drill")
    assert [step["verdict"] for step in report["steps"]] == ["pass"] * len(phases), result.stdout
    return result, report


def test_disk_soak_and_paced_pods_run_to_their_end(user):
    """The soak includes disk and API load. Steps this short may be inconclusive, but must not fail on a healthy lab."""
    result, report = run_kinds(user, ["soak_disk", "pods_held", "pod_rate"])
    assert (result.returncode, report["verdict"]) in [(0, "pass"), (6, "unknown")], result.stdout


def test_every_other_workload_kind_runs_to_its_end(user):
    result, report = run_kinds(user, OTHER_KINDS)
    # Beside the probe's writes and within the nodes' CPU quota, etcd may miss the benchmark's rate.
    failed = [phase["kind"] for phase in report["phases"] if phase["verdict"] == "fail"]
    assert failed in ([], ["control_plane"]), result.stdout
    # One round of isolation cannot reach a verdict.
    expected = (7, 7, "fail") if failed else (6, 6, "unknown")
    assert (result.returncode, report["exit_code"], report["verdict"]) == expected, result.stdout


def test_the_scheduler_places_exactly_the_pods_that_were_computed_to_fit(user):
    pods = [{"count": count, "cpu": "250m"} for count in (6, 60)]
    (user.home / "needs.yaml").write_text(json.dumps({"pods": pods}))
    suite = user.write_suite("brief", [{"name": "cpu", "kind": "cpu", **ON_WORKER, "params": {"cpu": "10%"}}])
    result = user.run("run", suite, "--requirements", "needs.yaml")
    assert result.returncode == 7, result.stdout
    rows = [row for row in user.read_report()["assessment"]["requirements"] if row["code"] == "pods"]
    assert {row["needed"]: row["status"] for row in rows} == {"6 pods": "met", "60 pods": "not met"}
    computed = int(rows[0]["found"].removesuffix(" pods (computed)"))
    assert count_placed_pods(user.lab, computed + 2) == computed


def count_placed_pods(lab, count):
    """Create ordinary pods of 250m, and count those that the scheduler gives a node."""
    container = {"name": "pause", "image": f"{IMAGE_REPOSITORY}/pause:{PAUSE_TAG}"}
    spec = {"containers": [{**container, "resources": {"requests": {"cpu": "250m"}}}]}
    metadata = [{"name": f"fit-{number}", "labels": {"test": "fit"}} for number in range(count)]
    items = [{"apiVersion": "v1", "kind": "Pod", "metadata": entry, "spec": spec} for entry in metadata]
    selection = ("pods", "-n", "default", "-l", "test=fit")
    query = ("get", *selection, "-o", 'jsonpath={.items[*].status.conditions[?(@.type=="PodScheduled")].status}')

    def list_decisions():
        decisions = lab.kubectl(*query).split()
        return decisions if len(decisions) == count else None

    try:
        document = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        lab.kubectl("create", "-n", "default", "-f", "-", stdin=document)
        return wait_for(list_decisions, 60.0, lambda: lab.kubectl("get", *selection)).count("True")
    finally:
        lab.kubectl("delete", *selection, "--grace-period=1", "--wait=false")
        wait_for(lambda: not lab.kubectl("get", *selection, "-o", "name") or None, 120.0, lambda: "pods remain")
