"""Starting load: nothing is created unless the journal is on disk and every guard answers."""

import queue
import threading
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.schedule import START_MARGIN_S
from stressor.engine.dialling import NO_THREAD
from stressor.engine.start import LEAVING_S, Starter
from stressor.kube.base import JobFacts
from stressor.model import Plan, Step
from stressor.testing.clock import ManualClock
from stressor.testing.kube import FakeKube, Fault
from stressor.testing.story import NODES, a_plan, one_step
from tests.threads import no_threads

STEP = one_step(params={"workers": 1, "load": "10%"}, kind="cpu")


@dataclass(slots=True)
class Hosted:
    """Records started load, and fails with `error` if it is set."""

    why: str | None = None
    begun: list[tuple[Step, str]] = field(default_factory=list)

    def start(self, step: Step, node: str, halted: threading.Event, ordered_unix_s: float) -> str | None:
        assert not halted.is_set()
        self.begun.append((step, node))
        return self.why


@dataclass(slots=True)
class Bench:
    """A launcher over an in-memory API. `silent` guards do not answer, `slow_s` is the round trip's duration, and
    `synced` is whether the journal reaches the disk."""

    synced: bool = True
    silent: tuple[str, ...] = ()
    slow_s: float = 0.0
    plan: Plan = field(default_factory=lambda: a_plan(STEP))
    kube: FakeKube = field(default_factory=FakeKube)
    clock: ManualClock = field(default_factory=ManualClock)
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    halted: threading.Event = field(default_factory=threading.Event)
    hosted: Hosted = field(default_factory=Hosted)

    def sync(self, timeout_s: float) -> bool:
        return self.synced

    def find_unresponsive_hosts(self, hosts: tuple[str, ...], deadline_s: float) -> tuple[str, ...]:
        assert hosts == self.plan.guarded
        self.clock.advance(self.slow_s)
        return self.silent

    def start(self, *, halted: bool = False) -> ev.Event:
        for node in NODES:
            self.kube.api.add_node(node)
        api, owner = self.kube, "ann@desk:7"
        known = (self.plan, self.clock, self.events, self, self, api, str, owner)
        starter = Starter(*known, halted=self.halted, on_hosts=self.hosted)
        if halted:
            self.halted.set()
        starter.start(fx.StartLoad(self.plan.steps[0], self.clock.now_s()))
        event = self.events.get(timeout=5.0)
        assert starter.idle.wait(5.0)
        return event

    def jobs(self) -> int:
        return len(self.kube.list_jobs(self.plan.run, deadline_s=1.0))


def test_a_job_for_each_node() -> None:
    bench = Bench()
    assert bench.start() == ev.LoadCreated(0.0, 0)
    assert bench.jobs() == len(NODES)


def test_several_pods_a_node_are_one_job_that_ends_when_none_can_start_any_more() -> None:
    burst = replace(STEP, kind="density", params={"pods": 4}, hold_s=20.0, deadline_s=300.0)
    bench = Bench(plan=a_plan(burst))
    assert bench.start() == ev.LoadCreated(0.0, 0, 4)
    assert bench.jobs() == len(NODES)
    pods = bench.kube.list_pods(bench.plan.run, deadline_s=1.0)
    assert len(pods) == 4 * len(NODES)
    objects = bench.kube.api.objects.values()
    (quota,) = (one for one in objects if one["kind"] == "ResourceQuota")
    assert quota["spec"]["hard"]["pods"] == "8"
    ends_s = {one["spec"]["activeDeadlineSeconds"] for one in objects if one["kind"] == "Job"}
    assert ends_s == {START_MARGIN_S + 20.0 + LEAVING_S}


def test_the_first_step_that_begins_has_its_namespace_whatever_was_passed_over() -> None:
    """For example, after a failed leader transfer."""
    bench = Bench(plan=a_plan(STEP, replace(STEP, index=1), replace(STEP, index=2)))
    starter = Starter(bench.plan, bench.clock, bench.events, bench, bench, bench.kube, str)
    for step in bench.plan.steps[1:]:
        starter.start(fx.StartLoad(step, 0.0))
        assert bench.events.get(timeout=5.0) == ev.LoadCreated(0.0, step.index)


def test_i8_no_job_before_the_journal_is_on_disk() -> None:
    bench = Bench(synced=False)
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (dropped.created, bench.jobs()) == (0, 0)


def test_i1_no_job_when_a_guard_does_not_answer_complaint_41() -> None:
    bench = Bench(silent=("n1",))
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert "n1" in dropped.reason
    assert (dropped.created, bench.jobs()) == (0, 0)


def test_an_order_older_than_two_seconds_is_void() -> None:
    bench = Bench(slow_s=2.1)
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (dropped.created, bench.jobs()) == (0, 0)


def test_i3_a_stopped_run_creates_nothing() -> None:
    bench = Bench()
    assert isinstance(dropped := bench.start(halted=True), ev.StartDropped)
    assert (dropped.created, bench.jobs()) == (0, 0)


class StoppingKube(FakeKube):
    """Stops the run during the first Job creation."""

    def __init__(self, halted: threading.Event) -> None:
        super().__init__()
        self.halted = halted

    def create_job(self, manifest: Mapping[str, object], *, deadline_s: float) -> JobFacts:
        self.halted.set()
        return super().create_job(manifest, deadline_s=deadline_s)


def test_complaint_06_a_stop_in_the_middle_of_a_start_creates_no_further_job() -> None:
    halted = threading.Event()
    bench = Bench(kube=StoppingKube(halted), halted=halted)
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert len(NODES) > 1
    assert (dropped.created, bench.jobs()) == (1, 1)


@pytest.mark.parametrize(("status", "created"), [(403, 0), (0, 1), (504, 1)])
def test_i4_a_job_that_may_exist_is_counted(status: int, created: int) -> None:
    """A refused Job does not exist. After no answer or a timeout, it may."""
    bench = Bench()
    bench.kube.api.fail(Fault("POST", "/jobs", status, lands=status != 403))
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (dropped.created, bench.jobs()) == (created, created)


@pytest.mark.parametrize("status", [408, 499, 409], ids=["timeout", "cut-off", "exists-unreadable"])
def test_i11_job_that_was_stored_despite_a_4xx_answer_is_counted(status):
    bench = Bench()
    bench.kube.api.fail(Fault("POST", "/jobs", status, lands=True))
    bench.kube.api.fail(Fault("GET", "/jobs/", 429))
    assert (bench.start().created, bench.jobs()) == (1, 1)


def test_load_on_a_host_is_no_job_and_is_begun_under_the_same_conditions() -> None:
    step = one_step(kind="control_plane", nodes=("n1",))
    bench = Bench(plan=a_plan(step), hosted=Hosted())
    assert bench.start() == ev.LoadCreated(0.0, 0)
    assert (bench.hosted.begun, bench.jobs()) == ([(step, "n1")], 0)
    for changes in ({"synced": False}, {"silent": ("n1",)}, {"slow_s": 2.1}):
        bench = Bench(plan=a_plan(step), hosted=Hosted(), **changes)
        assert isinstance(bench.start(), ev.StartDropped)
        assert bench.hosted.begun == []


class Requesting(Hosted):
    """API load: started like host load, then granted its requests."""

    def __init__(self) -> None:
        super().__init__()
        self.granted: list[fx.GrantRequests] = []

    def grant(self, effect: fx.GrantRequests) -> None:
        self.granted.append(effect)


def test_i3_api_load_is_begun_as_itself_and_granted_nothing_after_a_stop() -> None:
    step = one_step(kind="api", nodes=("n1",))
    bench, clients = Bench(plan=a_plan(step)), Requesting()
    known = (bench.plan, bench.clock, bench.events, bench, bench, bench.kube, str)
    starter = Starter(*known, halted=bench.halted, on_hosts=bench.hosted, requesting=clients)
    starter.start(fx.StartLoad(step, 0.0))
    assert bench.events.get(timeout=5.0) == ev.LoadCreated(0.0, 0)
    assert (clients.begun, bench.hosted.begun, bench.jobs()) == ([(step, "n1")], [], 0)
    grant = fx.GrantRequests(0, 3, 1.0)
    starter.grant(grant)
    bench.halted.set()
    starter.grant(grant)
    assert clients.granted == [grant]


def test_a_host_that_takes_no_load_says_why() -> None:
    bench = Bench(plan=a_plan(one_step(kind="control_plane")), hosted=Hosted("no etcdctl"))
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert dropped.reason == "no etcdctl"


def test_start_by_never_passes_the_end() -> None:
    """A deadline shorter than the margin: the entry point needs a start before its end."""
    bench = Bench(plan=a_plan(replace(STEP, deadline_s=40.0, hold_s=10.0)))
    assert isinstance(bench.start(), ev.LoadCreated)


def test_the_namespace_says_whose_it_is_until_when_and_how_to_stop_it() -> None:
    bench = Bench()
    bench.clock.advance(3.0)
    bench.start()
    (space,) = (o for path, o in bench.kube.api.objects.items() if path.endswith("/stressor-r1"))
    assert space["metadata"]["annotations"] == {
        "stressor.dev/owner": "ann@desk:7",
        "stressor.dev/run": "r1",
        "stressor.dev/end": "2023-11-14T22:20:00Z",
        "stressor.dev/abort-command": "stressor abort --run r1",
    }


def test_a_machine_without_a_thread_left_starts_nothing_and_says_so() -> None:
    bench = Bench()
    with no_threads():
        event = bench.start()
    assert isinstance(event, ev.StartDropped)
    assert (event.reason, event.created, bench.jobs()) == (NO_THREAD, 0, 0)
