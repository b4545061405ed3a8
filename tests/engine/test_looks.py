"""Collecting memory facts before, during and after a step."""

import json
import queue
import threading
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from stressor.core import events as ev
from stressor.core.evidence import Fact
from stressor.core.shortage import When
from stressor.core.state import Stage
from stressor.engine.looks import Looks, due
from stressor.findings import judge
from stressor.findings.readiness import STARTS_AFTER, STARTS_BEFORE
from stressor.journal import encode
from stressor.model import Host, Verdict
from stressor.remote.base import Completed, Remote
from stressor.testing.kube import FakeKube, Fault
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote
from stressor.testing.story import Story, a_plan, one_step
from tests.findings.phases import phase, series, step

STEP = one_step(kind="memory", nodes=("n1",), params={"bytes": "1GiB"})
FIXTURES = Path(__file__).parents[1] / "probes" / "fixtures" / "node_config"
Facts = dict[str, list[Mapping[str, object]]]


def said(kills: int) -> Completed:
    lines = (
        "stressor-facts memory",
        "meminfo=MemTotal: 8000000 kB",
        "meminfo=MemAvailable: 6000000 kB",
        f"vmstat=oom_kill {kills}",
        "end memory",
        (FIXTURES / "rke2.txt").read_text(),
    )
    return Completed(0, "\n".join(lines).encode(), b"", 0.1)


@dataclass(slots=True)
class Bench:
    """A node, its host, and the recorded facts by topic, encoded as in the journal."""

    machine: FakeHost = field(default_factory=lambda: FakeHost(Host("n1", ()), {("sh",): said(3)}))
    kube: FakeKube = field(default_factory=FakeKube)
    facts: Facts = field(default_factory=lambda: defaultdict(list))

    def looks(self) -> Looks:
        return Looks({"n1": self.machine.host}, str, self.kube, self.connect, self.fact)

    def connect(self, host: Host) -> Remote:
        return FakeRemote(self.machine)

    def fact(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        assert step == STEP.index
        self.facts[topic].append(json.loads(json.dumps(encode(data))))

    def event(self, reason: str, kind: str, name: str, message: str, count: int = 1) -> None:
        about = {"kind": kind, "name": name}
        own = {"metadata": {"name": f"{name}.{reason}"}, "reason": reason, "message": message}
        thing = {**own, "kind": "Event", "involvedObject": about, "count": count}
        self.kube.api.add("/api/v1/namespaces/default/events", thing)


@pytest.fixture
def bench() -> Bench:
    found = Bench()
    found.kube.api.add_node("n1")
    found.kube.api.add_node("n2", ready="Unknown")
    return found


def test_each_moment_has_its_look() -> None:
    story = Story(a_plan(STEP))
    assert due(story.state, story.at_s) is None
    story.to_starting()
    assert due(story.state, story.at_s) is When.BEFORE
    story.created().seen("n1")
    assert due(story.state, story.at_s) is None
    assert due(story.state, story.at_s + STEP.hold_s / 2) is When.HELD
    story.finished("n1")
    assert story.is_at(Stage.PROVING)
    assert due(story.state, story.at_s) is When.AFTER
    assert due(story.proven().state, story.at_s) is None


def test_other_kinds_of_load_are_left_alone() -> None:
    assert due(Story(a_plan(one_step(kind="cpu"))).to_starting().state, 3.0) is None


def test_a_run_that_is_stopped_is_not_looked_at() -> None:
    story = Story(a_plan(STEP)).to_starting().created().seen("n1").stop()
    assert due(story.state, story.at_s + 60.0) is None


def test_a_host_tells_its_memory_and_who_acts_when_it_is_gone(bench: Bench) -> None:
    bench.looks().ask_host(STEP, When.BEFORE, bench.machine.host)
    (own,) = bench.facts["node"]
    assert (own["when"], own["node"], own["oom_kills"]) == ("before", "n1", 3)
    assert own["available_bytes"] == 6000000 * 1024
    (setup,) = bench.facts["setup"]
    assert (setup["node"], setup["severity"]) == ("n1", "serious")
    assert "the OOM killer runs before the kubelet evicts" in str(setup["reason"])


def test_the_setup_is_asked_once(bench: Bench) -> None:
    bench.looks().ask_host(STEP, When.AFTER, bench.machine.host)
    assert "setup" not in bench.facts
    assert len(bench.facts["node"]) == 1


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.FROZEN, FakeFault.LYING])
def test_a_host_without_an_answer_is_written_down_as_that(bench: Bench, fault: FakeFault) -> None:
    bench.machine.fault = fault
    bench.looks().ask_host(STEP, When.BEFORE, bench.machine.host)
    assert bench.facts["node"] == [{"when": "before", "node": "n1", "problem": "the host did not respond"}]


def test_the_api_tells_of_every_node_and_of_what_is_new(bench: Bench) -> None:
    looks = bench.looks()
    bench.event("SystemOOM", "Node", "n1", "victim process: java", count=1)
    bench.event("Unhealthy", "Pod", "web", "not asked for")
    looks.ask_api(STEP, When.BEFORE)
    assert bench.facts["load"] == [{"held_bytes": 2**30}]
    nodes = [(one["node"], one["ready"], one["memory_pressure"]) for one in bench.facts["node"]]
    assert nodes == [("n1", True, False), ("n2", None, False)]
    again = next(o for o in bench.kube.api.objects.values() if o.get("reason") == "SystemOOM")
    again["count"] = 2
    bench.event("Evicted", "Pod", "web", "The node was low on resource: memory.")
    looks.ask_api(STEP, When.AFTER)
    (events,) = bench.facts["events"]
    found = events["found"]
    assert isinstance(found, list)
    assert sorted(one["reason"] for one in found) == ["Evicted", "SystemOOM"]


def test_of_a_soak_the_processes_of_the_api_servers_are_asked_for_around_it(bench: Bench) -> None:
    """The facts use the topics that the readiness analysis reads."""
    answer = b"stressor-facts apiserver\napiserver=7 100\nend apiserver\n"
    bench.machine.commands = {("sh",): Completed(0, answer, b"", 0.1)}
    looks = bench.looks()
    looks.hosts = {"n1": replace(bench.machine.host, apiserver_url="https://n1:6443")}
    for when in (When.BEFORE, When.AFTER):
        looks.ask_servers(STEP, when)
    assert [bench.facts[topic] for topic in (STARTS_BEFORE, STARTS_AFTER)] == [[{"n1": "7 100"}]] * 2


@pytest.mark.parametrize("kind", ["soak", "soak_disk"])
def test_a_soak_is_looked_at_as_a_step_that_fills_memory_is(kind: str) -> None:
    assert due(Story(a_plan(one_step(kind=kind))).to_starting().state, 3.0) is When.BEFORE


def test_events_that_may_not_be_listed_are_unknown(bench: Bench) -> None:
    bench.kube.api.denied.add(("list", "events"))
    looks = bench.looks()
    for when in (When.BEFORE, When.AFTER):
        looks.ask_api(STEP, when)
    assert [one["found"] for one in bench.facts["events"]] == [None, None]
    assert "403" in str(bench.facts["events"][0]["problem"])


def test_an_api_that_is_silent_once_leaves_the_rest(bench: Bench) -> None:
    bench.kube.api.fail(Fault("GET", "/api/v1/nodes"))
    looks = bench.looks()
    looks.ask_api(STEP, When.HELD)
    looks.ask_api(STEP, When.AFTER)
    assert len(bench.facts["node"]) == 2


def test_the_decider_starts_each_look_once_and_waits_for_none(bench: Bench) -> None:
    story, asked = Story(a_plan(STEP)).to_starting(), queue.SimpleQueue[str]()
    held = threading.Event()

    def connect(host: Host) -> Remote:
        asked.put(host.name)
        held.wait(10.0)
        return bench.connect(host)

    looks, seen = bench.looks(), list[float]()
    looks.connect = connect
    watch = looks.watched(lambda state, event, effects: seen.append(event.at_s))
    for _ in range(3):
        watch(story.state, ev.Tick(story.at_s, 0.0), ())
    assert len(seen) == 3
    assert asked.get(timeout=10.0) == "n1"
    held.set()
    assert asked.empty()


def test_what_is_looked_up_is_what_is_judged(bench: Bench) -> None:
    """From host and API responses to a verdict, through the journal's JSON encoding."""
    found, looks = list[Fact](), bench.looks()
    at_s = {When.BEFORE: 29.0, When.HELD: 40.0, When.AFTER: 51.0}
    for when in When:
        bench.facts.clear()
        looks.ask_api(STEP, when)
        looks.ask_host(STEP, when, bench.machine.host)
        for topic, records in bench.facts.items():
            found += [Fact(at_s[when], topic, record) for record in records]
    held = step(0, ["n1"], metrics={"written_bytes": 2.0**30})
    quiet = series("apiserver_readyz_s", "n1", {float(at): 0.1 for at in range(100)})
    result = judge(phase("memory", [replace(held, facts=tuple(found))], [quiet]))
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    (setup,) = result.findings
    assert setup.code == "node-eviction-config"
    assert setup.text.startswith("n1: no memory.available")
