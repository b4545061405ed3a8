"""Collecting both nodes' network facts under load, without blocking the run."""

import json
import queue
import threading
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from stressor.access.kube import model as kube_model
from stressor.access.kube.job import RUN_LABEL, build_job_name
from stressor.access.ssh.base import CommandOutcome, Completed
from stressor.base.model.hosts import Host, Route
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Step
from stressor.engine.controller import events as ev
from stressor.engine.journal.writer import encode_value
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.network.analysis import read_node_facts as facts_of
from stressor.measure.workloads.network.collector import NetworkCollector
from stressor.measure.workloads.network.overlay import FelixSettings
from tests.support import phase_evidence
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_kube import ApiFault, FakeKube
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "network"
STEP = make_step(kind="network", params={})


def read_fixture(name: str) -> bytes:
    return (FIXTURES / f"{name}.txt").read_bytes()


@dataclass(slots=True)
class Harness:
    """Two nodes whose output differs between snapshots, and a fake journal."""

    kube: FakeKube = field(default_factory=FakeKube)
    halted: threading.Event = field(default_factory=threading.Event)
    machines: dict[str, FakeHost] = field(default_factory=dict)
    written: queue.SimpleQueue[tuple[int, str, Any]] = field(default_factory=queue.SimpleQueue)

    def __post_init__(self) -> None:
        for name in NODES:
            self.kube.api.add_node(name)
            self.machines[name] = self._build_host(name)

    def _build_host(self, name: str) -> FakeHost:
        texts = [read_fixture("limited-after"), read_fixture("limited-before")]

        def answer(_argv: tuple[str, ...], _stdin: bytes) -> CommandOutcome:
            return Completed(0, texts.pop(), b"", 0.1)

        return FakeHost(Host(name, (Route("192.0.2.1"),)), commands={("sh",): answer})

    def connect(self, host: Host) -> FakeRemote:
        return FakeRemote(self.machines[host.name])

    def fact(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        """Encode the fact as the journal does."""
        self.written.put((step, topic, json.loads(json.dumps(encode_value(data)))))

    def build_collector(self, hold_s: float = 0.0) -> NetworkCollector:
        return NetworkCollector(
            make_plan(replace(STEP, hold_s=hold_s)),
            {name: machine.host for name, machine in self.machines.items()},
            str,
            self.kube,
            self.connect,
            self.fact,
            self.halted,
            {"n1": {"cloud c": "kvm1"}},
        )

    def collect_nodes(self) -> Any:
        collector = self.build_collector()
        collector.start_collection(collector.plan.steps[0])
        step, topic, data = self.written.get(timeout=10.0)
        assert (step, topic) == (0, "network")
        return data["nodes"]


def test_two_snapshots_per_node_give_traffic() -> None:
    harness = Harness()
    first, second = harness.collect_nodes()
    assert [first["end"]["host"], second["end"]["host"]] == list(NODES)
    assert first["machine"]["boot_id"] == second["machine"]["boot_id"]
    assert any(qdisc["overlimits"] == 2036 for qdisc in first["end"]["traffic"]["held"])
    assert [len(machine.calls) for machine in harness.machines.values()] == [2, 2]


def test_each_node_is_queried_for_routes_to_its_peer() -> None:
    harness = Harness()
    for number, name in enumerate(NODES, 1):
        node = harness.kube.api.objects[f"/api/v1/nodes/{name}"]
        node["status"]["addresses"] = [{"type": "InternalIP", "address": f"10.0.0.{number}"}]
        job = {RUN_LABEL: "r1", "batch.kubernetes.io/job-name": build_job_name("r1", 0, name)}
        pod = {"metadata": {"name": name, "labels": job}, "status": {"podIP": f"10.244.0.{number}"}}
        harness.kube.api.add_object("/api/v1/namespaces/stressor-r1/pods", {"kind": "Pod", **pod})
    harness.collect_nodes()
    assert harness.machines["n1"].calls[0][-2:] == ("10.0.0.2", "10.244.0.2")
    assert harness.machines["n2"].calls[1][-2:] == ("10.0.0.1", "10.244.0.1")


def test_nova_hypervisors_are_included_in_fact() -> None:
    first, second = Harness().collect_nodes()
    assert (first["machine"]["seats"], second["machine"]["seats"]) == ({"cloud c": "kvm1"}, {})


def test_i4_unresponsive_node_is_omitted() -> None:
    harness = Harness()
    harness.machines["n1"].fault = FakeFault.FROZEN
    (only,) = harness.collect_nodes()
    assert only["end"]["host"] == "n2"


def test_i4_nodes_are_queried_even_if_api_fails() -> None:
    harness = Harness()
    harness.kube.api.inject_fault(ApiFault("GET", "/nodes"))
    assert len(harness.collect_nodes()) == 2


def test_stopped_run_keeps_first_snapshot() -> None:
    harness = Harness()
    harness.halted.set()
    first, _ = harness.collect_nodes()
    assert first["end"]["traffic"] is None
    assert len(harness.machines["n1"].calls) == 1


def test_only_network_steps_are_collected_once_each() -> None:
    harness = Harness()
    collector = harness.build_collector()
    for step in (make_step(0, kind="cpu"), replace(STEP, index=1), replace(STEP, index=1)):
        collector.start_collection(replace(step, hold_s=0.0))
    assert harness.written.get(timeout=10.0)[0] == 1
    assert harness.written.empty()
    assert len(harness.machines["n1"].calls) == 2


@dataclass(slots=True)
class RecordingCollector(NetworkCollector):
    """Records the steps for which collection starts."""

    started: list[Step] = field(default_factory=list)

    def start_collection(self, step: Step) -> None:
        self.started.append(step)


def test_collection_starts_when_load_runs_on_all_nodes() -> None:
    harness = Harness()
    plan, halted = make_plan(STEP), threading.Event()
    collector = RecordingCollector(plan, {}, str, harness.kube, harness.connect, harness.fact, halted)
    story = ControllerScenario(make_plan(STEP)).advance_to_starting().report_created().report_load_seen(NODES[0])
    tick = ev.Tick(story.at_s, 0.0)
    collector.observe_event(story.state, tick, ())
    assert collector.started == []
    collector.observe_event(story.report_load_seen().state, tick, ())
    assert collector.started == [STEP]


@pytest.mark.parametrize("lacks", ["", "calico", "right"])
def test_felix_settings_are_per_node_or_unknown(lacks: str) -> None:
    harness = Harness()
    specs = {
        "default": {"featureDetectOverride": "SNATFullyRandom=true,ChecksumOffloadBroken=true", "vxlanMTU": 1450},
        "node.n2": {"featureDetectOverride": "ChecksumOffloadBroken=false", "vxlanMTU": "odd"},
    }
    for name, spec in specs.items():
        resource = {"kind": "FelixConfiguration", "metadata": {"name": name}, "spec": spec}
        harness.kube.api.add_object(kube_model.FELIX_PATH, resource)
    if lacks != "calico":
        harness.kube.api.groups.add(kube_model.CALICO_GROUP)
    if lacks == "right":
        harness.kube.api.denied.add(("list", "felixconfigurations"))
    collector = harness.build_collector()
    collector.fetch_felix_settings()
    collector.start_collection(collector.plan.steps[0])
    fact = StepFact(1.0, *harness.written.get(timeout=10.0)[1:])
    settings = [end.felix for end, _ in facts_of(replace(phase_evidence.build_step(0, NODES), facts=(fact,)))]
    assert settings == ([None, None] if lacks else [FelixSettings(True, 1450), FelixSettings(False, 1450)])
    assert sum(request.path == kube_model.FELIX_PATH for request in harness.kube.api.requests) == 1


def test_policies_are_recorded_when_a_client_could_not_connect() -> None:
    harness = Harness()
    collector = harness.build_collector()
    harness.kube.api.groups.add(kube_model.NETWORKING_GROUP)
    path = f"/apis/networking.k8s.io/v1/namespaces/{collector.plan.namespace}/networkpolicies"
    harness.kube.api.add_object(path, {"kind": "NetworkPolicy", "metadata": {"name": "default-deny"}})
    finished = ev.LoadFinished(1.0, 0, LoadResult("n2", Verdict.UNKNOWN, {"connections_count": 0.0}))
    collector.observe_event(ControllerScenario(collector.plan).advance_to_starting().state, finished, ())
    assert harness.written.get(timeout=10.0) == (0, "network_policies", {"names": ["default-deny"]})
