"""Collecting both nodes' network facts under load, without blocking the run."""

import json
import queue
import threading
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from stressor.core import events as ev
from stressor.core.evidence import Fact
from stressor.core.overlay import Felix
from stressor.engine.network_looks import NetworkLooks
from stressor.findings.network_facts import told as facts_of
from stressor.journal import encode
from stressor.kube import calico
from stressor.model import Host, Route, Step
from stressor.remote.base import Completed, Outcome
from stressor.testing.kube import FakeKube, Fault
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote
from stressor.testing.story import NODES, Story, a_plan, one_step
from stressor.workloads.job import RUN_LABEL, build_job_name
from tests.findings import phases

FIXTURES = Path(__file__).parents[1] / "probes" / "fixtures" / "network"
STEP = one_step(kind="network", params={})


def said(name: str) -> bytes:
    return (FIXTURES / f"{name}.txt").read_bytes()


@dataclass(slots=True)
class Site:
    """Two nodes whose output differs between snapshots, and a fake journal."""

    kube: FakeKube = field(default_factory=FakeKube)
    halted: threading.Event = field(default_factory=threading.Event)
    machines: dict[str, FakeHost] = field(default_factory=dict)
    written: "queue.SimpleQueue[tuple[int, str, Any]]" = field(default_factory=queue.SimpleQueue)

    def __post_init__(self) -> None:
        for name in NODES:
            self.kube.api.add_node(name)
            self.machines[name] = self._machine(name)

    def _machine(self, name: str) -> FakeHost:
        texts = [said("limited-after"), said("limited-before")]

        def answer(_argv: tuple[str, ...], _stdin: bytes) -> Outcome:
            return Completed(0, texts.pop(), b"", 0.1)

        return FakeHost(Host(name, (Route("192.0.2.1"),)), commands={("sh",): answer})

    def connect(self, host: Host) -> FakeRemote:
        return FakeRemote(self.machines[host.name])

    def fact(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        """Encode the fact as the journal does."""
        self.written.put((step, topic, json.loads(json.dumps(encode(data)))))

    def looks(self, hold_s: float = 0.0) -> NetworkLooks:
        return NetworkLooks(
            a_plan(replace(STEP, hold_s=hold_s)),
            {name: machine.host for name, machine in self.machines.items()},
            str,
            self.kube,
            self.connect,
            self.fact,
            self.halted,
            {"n1": {"cloud c": "kvm1"}},
        )

    def looked(self) -> Any:
        looks = self.looks()
        looks.see(looks.plan.steps[0])
        step, topic, data = self.written.get(timeout=10.0)
        assert (step, topic) == (0, "network")
        return data["nodes"]


def test_both_nodes_are_asked_twice_and_what_happened_between_is_kept() -> None:
    site = Site()
    one, other = site.looked()
    assert [one["end"]["host"], other["end"]["host"]] == list(NODES)
    assert one["machine"]["boot_id"] == other["machine"]["boot_id"]
    assert any(held["overlimits"] == 2036 for held in one["end"]["traffic"]["held"])
    assert [len(machine.calls) for machine in site.machines.values()] == [2, 2]


def test_each_is_asked_for_the_way_to_the_other_and_to_its_pod() -> None:
    site = Site()
    for number, name in enumerate(NODES, 1):
        node = site.kube.api.objects[f"/api/v1/nodes/{name}"]
        node["status"]["addresses"] = [{"type": "InternalIP", "address": f"10.0.0.{number}"}]
        job = {RUN_LABEL: "r1", "batch.kubernetes.io/job-name": build_job_name("r1", 0, name)}
        pod = {"metadata": {"name": name, "labels": job}, "status": {"podIP": f"10.244.0.{number}"}}
        site.kube.api.add("/api/v1/namespaces/x/pods", {"kind": "Pod", **pod})
    site.looked()
    assert site.machines["n1"].calls[0][-2:] == ("10.0.0.2", "10.244.0.2")
    assert site.machines["n2"].calls[1][-2:] == ("10.0.0.1", "10.244.0.1")


def test_what_nova_said_of_a_host_goes_with_it() -> None:
    one, other = Site().looked()
    assert (one["machine"]["seats"], other["machine"]["seats"]) == ({"cloud c": "kvm1"}, {})


def test_i4_a_silent_node_is_missing() -> None:
    site = Site()
    site.machines["n1"].fault = FakeFault.FROZEN
    (only,) = site.looked()
    assert only["end"]["host"] == "n2"


def test_i4_without_the_api_the_ways_are_unknown_and_the_nodes_are_asked_all_the_same() -> None:
    site = Site()
    site.kube.api.fail(Fault("GET", "/nodes"))
    assert len(site.looked()) == 2


def test_a_stopped_run_keeps_the_first_look() -> None:
    site = Site()
    site.halted.set()
    one, _ = site.looked()
    assert one["end"]["traffic"] is None
    assert len(site.machines["n1"].calls) == 1


def test_each_network_step_is_looked_at_once_and_no_other() -> None:
    site = Site()
    looks = site.looks()
    for step in (one_step(0, kind="cpu"), replace(STEP, index=1), replace(STEP, index=1)):
        looks.see(replace(step, hold_s=0.0))
    assert site.written.get(timeout=10.0)[0] == 1
    assert site.written.empty()
    assert len(site.machines["n1"].calls) == 2


@dataclass(slots=True)
class Seen(NetworkLooks):
    """Records the steps for which collection starts."""

    shown: list[Step] = field(default_factory=list)

    def see(self, step: Step) -> None:
        self.shown.append(step)


def test_a_step_is_looked_at_when_its_load_is_on_all_nodes() -> None:
    told = list[ev.Event]()
    site = Site()
    plan, halted = a_plan(STEP), threading.Event()
    looks = Seen(plan, {}, str, site.kube, site.connect, site.fact, halted)
    watch = looks.watched(lambda _state, event, _effects: told.append(event))
    story = Story(a_plan(STEP)).to_starting().created().seen(NODES[0])
    tick = ev.Tick(story.at_s, 0.0)
    watch(story.state, tick, ())
    assert looks.shown == []
    watch(story.seen().state, tick, ())
    assert looks.shown == [STEP]
    assert told == [tick, tick]


@pytest.mark.parametrize("lacks", ["", "calico", "right"])
def test_felix_is_read_for_each_node_and_unknown_where_it_cannot_be(lacks: str) -> None:
    site = Site()
    specs = {
        "default": {
            "featureDetectOverride": "SNATFullyRandom=true,ChecksumOffloadBroken=true",
            "vxlanMTU": 1450,
        },
        "node.n2": {"featureDetectOverride": "ChecksumOffloadBroken=false", "vxlanMTU": "odd"},
    }
    for name, spec in specs.items():
        thing = {"kind": "FelixConfiguration", "metadata": {"name": name}, "spec": spec}
        site.kube.api.add(calico.FELIX_PATH, thing)
    if lacks != "calico":
        site.kube.api.groups.add(calico.CALICO_GROUP)
    if lacks == "right":
        site.kube.api.denied.add(("list", "felixconfigurations"))
    looks = site.looks()
    looks.ask_felix()
    looks.see(looks.plan.steps[0])
    fact = Fact(1.0, *site.written.get(timeout=10.0)[1:])
    found = [end.felix for end, _ in facts_of(replace(phases.step(0, NODES), facts=(fact,)))]
    assert found == ([None, None] if lacks else [Felix(True, 1450), Felix(False, 1450)])
    assert sum(one.path == calico.FELIX_PATH for one in site.kube.api.requests) == 1
