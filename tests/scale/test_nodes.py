"""Thousands of kwok nodes and pods on a real API server and scheduler: the `nodes` experiment.

kwok nodes have no sshd, so the parts of a run are called directly.
"""

import json
import os
import queue
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from stressor.access.kube.model import Kube
from stressor.base.common.clock import BootClock
from stressor.base.model.plans import Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.load.run.job_watcher import JobWatcher
from stressor.load.run.launcher import LoadLauncher
from stressor.measure.pod_startup import CAPACITY_TOPIC, PODS_TOPIC, PodStartupRecorder
from stressor.safety.cluster.connect import open_cluster
from tests.e2e.harness import wait_for
from tests.load.run.test_launcher import LauncherHarness
from tests.scale.control_plane import LocalControlPlane, run_control_plane
from tests.support.inventories import load_inventory
from tests.support.paths import ROOT

LOADED = 100
STAGES = ("node/fast/node-initialize", "pod/fast/pod-ready")


@pytest.mark.evidence
@pytest.mark.timeout(1500)
def test_evidence_nodes(record: Callable[[object], None], tmp_path: Path) -> None:
    record([run_trial(tmp_path / str(count), count) for count in (500, 2000)])


def run_trial(folder: Path, count: int) -> dict[str, float]:
    names = [f"n{number}" for number in range(count)]
    with run_control_plane(folder) as api:
        inventory, phases = _write_inputs(api, names)
        inventory_data = load_inventory(inventory)
        _create_nodes(api, kube := open_cluster(inventory_data), names)
        argv = (sys.executable, "-m", "stressor", "plan", phases, "--inventory", inventory)
        env = {**os.environ, "STRESSOR_STATE": str(folder)}
        plan_s = _time_call(lambda: subprocess.check_output((*argv, "--dry-run=server"), env=env, timeout=300))
        suite = load_suite(phases, inventory=inventory_data)
        plan = make_plan(suite, inventory_data, run="r1", image=None, election_timeout_s=1.0)
        result = {"nodes": count, "plan_s": plan_s, **_measure_burst(api, kube, plan, count)}
    print(result)
    return result


def _measure_burst(api: LocalControlPlane, kube: Kube, plan: Plan, count: int) -> dict[str, float]:
    facts, events, clock = list[tuple[str, Any]](), queue.SimpleQueue[ev.Event](), BootClock.start()

    def record_fact(_step: int, topic: str, data: Mapping[str, object]) -> None:
        facts.append((topic, data))

    def are_all_running() -> bool | None:
        time.sleep(3.0)
        output = api.kubectl("get", "jobs", "-A", "-o", "jsonpath={..status.ready}") or ""
        return sum(map(int, output.split())) == count or None

    startups, results = (
        PodStartupRecorder(plan, kube, str, record_fact),
        JobWatcher(plan, clock, events, kube, str, print, record_fact),
    )
    result, stub = {"ceilings_s": _time_call(startups.read_capacity)}, LauncherHarness(plan=plan)
    launcher = LoadLauncher(plan, clock, events, stub, stub, kube, str)
    launcher.ensure_namespace()
    launcher.start(order := fx.StartLoad(plan.steps[0], clock.now_s()))
    created = events.get(timeout=120.0)
    assert isinstance(created, ev.LoadCreated), created
    result["create_s"] = round(created.at_s - order.issued_at_s, 2)
    wait_for(are_all_running, 300.0, lambda: str(api.folder))
    result["look_s"] = _time_call(lambda: results.poll_pods(results.list_expected_jobs(), startups))
    pods = [pod for topic, data in facts if topic == PODS_TOPIC for pod in data["pods"].values()]
    result["pods"] = sum("started_unix_s" in pod for pod in pods)
    assert result["pods"] == count
    # Eight cores, and 100m for each pod.
    assert [data["pods"] for topic, data in facts if topic == CAPACITY_TOPIC] == [80] * LOADED
    result["kubectl_s"] = _time_kubectl_create(api, kube, plan)
    return result


def _time_kubectl_create(api: LocalControlPlane, kube: Kube, plan: Plan) -> float:
    """Create the same Jobs with kubectl, in a namespace with the same quota, on as many other nodes."""
    nodes = tuple(f"n{number}" for number in range(LOADED, 2 * LOADED))
    plan = replace(plan, run="r2", namespace="stressor-r2", steps=(replace(plan.steps[0], nodes=nodes),))
    clock, stub = BootClock.start(), LauncherHarness(plan=plan)
    launcher = LoadLauncher(plan, clock, queue.SimpleQueue(), stub, stub, kube, str)
    launcher.ensure_namespace()
    order = fx.StartLoad(plan.steps[0], clock.now_s())
    jobs, outputs = "\n".join(json.dumps(launcher._build_manifest(order, node, "")) for node in nodes), []
    took_s = _time_call(lambda: outputs.append(api.kubectl("create", "-f", "-", stdin=jobs)))
    assert outputs[0].count("created") == LOADED
    return took_s


def _write_inputs(api: LocalControlPlane, names: list[str]) -> tuple[Path, Path]:
    hosts = {name: {"ansible_host": f"127.1.{n // 250}.{n % 250 + 1}"} for n, name in enumerate(names)}
    urls = {"etcd_metrics_url": f"{api.etcd_url}/metrics", "apiserver_url": api.api_url}
    common = {"stressor_cluster": "c", "stressor_load_image": "load:1"}
    common["stressor_kubeconfig"] = str(api.kubeconfig)
    groups = {"workers": {"hosts": hosts}, "control_plane": {"hosts": {names[0]: urls}}}
    (inventory := api.folder / "hosts.yaml").write_text(json.dumps({"all": {"vars": common, "children": groups}}))
    phase = {"name": "p", "kind": "density", "hold": "10m", "deadline": "15m"}
    load = {"placement": {"nodes": names[:LOADED]}, "params": {"pods": len(names) // LOADED}}
    (phases := api.folder / "phases.yaml").write_text(json.dumps({"suite": "s", "phases": [{**phase, **load}]}))
    return inventory, phases


def _create_nodes(api: LocalControlPlane, kube: Kube, names: list[str]) -> None:
    kwok = ROOT / "build" / "kwok"
    stages = ((kwok / "stage" / f"{name}.yaml").read_text() for name in STAGES)
    (config := api.folder / "stages.yaml").write_text("\n---\n".join(stages))
    flags = {"manage_all_nodes": "true", "node_lease_duration_seconds": 120, "cidr": "10.0.0.1/16"}
    api.start(kwok / "kwok", kubeconfig=api.kubeconfig, config=config, **flags)
    resources = {"cpu": "8", "memory": "64Gi", "pods": "110", "ephemeral-storage": "1Ti"}
    node = {"apiVersion": "v1", "kind": "Node", "status": {"allocatable": resources, "capacity": resources}}
    node_metadata = ({"name": name, "labels": {"kubernetes.io/hostname": name}} for name in names)
    nodes = "\n".join(json.dumps({**node, "metadata": item}) for item in node_metadata)
    assert api.kubectl("create", "--validate=false", "-f", "-", stdin=nodes)

    def are_all_ready() -> bool | None:
        time.sleep(2.0)
        return all(item.ready and not item.taints for item in kube.list_nodes(deadline_s=60.0)) or None

    wait_for(are_all_ready, 300.0, lambda: str(api.folder))


def _time_call(work: Callable[[], object]) -> float:
    started_s = time.monotonic()
    work()
    return round(time.monotonic() - started_s, 2)
