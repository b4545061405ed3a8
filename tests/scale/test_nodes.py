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
from pathlib import Path
from typing import Any

import pytest

from stressor.cli.clusters import open_cluster
from stressor.cli.planning import make_plan
from stressor.config.inventory import load_inventory
from stressor.config.phases import load_suite
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.engine.clock import BootClock
from stressor.engine.results import JobWatcher
from stressor.engine.start import LoadLauncher
from stressor.engine.startups import CAPACITY_TOPIC, PODS_TOPIC, PodStartupRecorder
from stressor.kube.base import Kube
from stressor.model import Plan
from tests.engine.test_start import LauncherHarness
from tests.lab.bed import wait_for
from tests.paths import ROOT
from tests.scale.plane import Plane, plane

LOADED = 100
STAGES = ("node/fast/node-initialize", "pod/fast/pod-ready")


@pytest.mark.evidence
@pytest.mark.timeout(1500)
def test_evidence_nodes(record: Callable[[object], None], tmp_path: Path) -> None:
    record([trial(tmp_path / str(count), count) for count in (500, 2000)])


def trial(folder: Path, count: int) -> dict[str, float]:
    names = [f"n{number}" for number in range(count)]
    with plane(folder) as api:
        inventory, phases = _files(api, names)
        site = load_inventory(inventory)
        _join(api, kube := open_cluster(site), names)
        argv = (sys.executable, "-m", "stressor", "plan", phases, "--inventory", inventory)
        env = {**os.environ, "STRESSOR_STATE": str(folder)}
        plan_s = _took_s(lambda: subprocess.check_output((*argv, "--dry-run=server"), env=env, timeout=300))
        suite = load_suite(phases, inventory=site)
        plan = make_plan(suite, site, run="r1", image=None, election_timeout_s=1.0)
        seen = {"nodes": count, "plan_s": plan_s, **_burst(api, kube, plan, count)}
    print(seen)
    return seen


def _burst(api: Plane, kube: Kube, plan: Plan, count: int) -> dict[str, float]:
    facts, events, clock = list[tuple[str, Any]](), queue.SimpleQueue[ev.Event](), BootClock.start()

    def fact(_step: int, topic: str, data: Mapping[str, object]) -> None:
        facts.append((topic, data))

    def all_run() -> bool | None:
        time.sleep(3.0)
        said = api.kubectl("get", "jobs", "-A", "-o", "jsonpath={..status.ready}") or ""
        return sum(map(int, said.split())) == count or None

    startups, results = (
        PodStartupRecorder(plan, kube, str, fact),
        JobWatcher(plan, clock, events, kube, str, print, fact),
    )
    seen, willing = {"ceilings_s": _took_s(startups.read_capacity)}, LauncherHarness(plan=plan)
    order = fx.StartLoad(plan.steps[0], clock.now_s())
    LoadLauncher(plan, clock, events, willing, willing, kube, str).start(order)
    created = events.get(timeout=120.0)
    assert isinstance(created, ev.LoadCreated), created
    seen["create_s"] = round(created.at_s - order.issued_at_s, 2)
    wait_for(all_run, 300.0, lambda: str(api.folder))
    seen["look_s"] = _took_s(lambda: results.poll_pods(results.list_expected_jobs(), startups))
    pods = [pod for topic, data in facts if topic == PODS_TOPIC for pod in data["pods"].values()]
    seen["pods"] = sum("started_unix_s" in pod for pod in pods)
    assert seen["pods"] == count
    # Eight cores, and 100m for each pod.
    assert [data["pods"] for topic, data in facts if topic == CAPACITY_TOPIC] == [80] * LOADED
    return seen


def _files(api: Plane, names: list[str]) -> tuple[Path, Path]:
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


def _join(api: Plane, kube: Kube, names: list[str]) -> None:
    kwok = ROOT / "build" / "kwok"
    stages = ((kwok / "stage" / f"{name}.yaml").read_text() for name in STAGES)
    (config := api.folder / "stages.yaml").write_text("\n---\n".join(stages))
    flags = {"manage_all_nodes": "true", "node_lease_duration_seconds": 120, "cidr": "10.0.0.1/16"}
    api.start(kwok / "kwok", kubeconfig=api.kubeconfig, config=config, **flags)
    room = {"cpu": "8", "memory": "64Gi", "pods": "110", "ephemeral-storage": "1Ti"}
    node = {"apiVersion": "v1", "kind": "Node", "status": {"allocatable": room, "capacity": room}}
    about = ({"name": name, "labels": {"kubernetes.io/hostname": name}} for name in names)
    nodes = "\n".join(json.dumps({**node, "metadata": one}) for one in about)
    assert api.kubectl("create", "--validate=false", "-f", "-", stdin=nodes)

    def all_ready() -> bool | None:
        time.sleep(2.0)
        return all(one.ready and not one.taints for one in kube.list_nodes(deadline_s=60.0)) or None

    wait_for(all_ready, 300.0, lambda: str(api.folder))


def _took_s(work: Callable[[], object]) -> float:
    began_s = time.monotonic()
    work()
    return round(time.monotonic() - began_s, 2)
