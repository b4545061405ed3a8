"""Starting load: nothing is created unless the journal is on disk and every guard answers."""

import queue
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

import pytest

from stressor.access.kube.job import NODE_ANNOTATION
from stressor.access.kube.model import JobFacts, KubeRefused
from stressor.access.kube.pull_secret import PullSecret
from stressor.access.ssh.dialer import NO_THREAD
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller import pod_coverage
from stressor.engine.controller.machine import start_run
from stressor.engine.controller.schedule import START_MARGIN_S
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from stressor.load.run.launcher import JOB_EXIT_MARGIN_S, LoadLauncher
from stressor.load.run.load_creation import MAX_CONCURRENT_CREATES
from stressor.measure.registry import TRAITS_BY_KIND
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import ApiFault, FakeKube, make_quota_conflict
from tests.support.thread_limits import exhaust_threads

STEP = make_step(params={"workers": 1, "load": "10%"}, kind="cpu")


@dataclass(slots=True)
class FakeHostLoad:
    """Records started load, and fails with `error` if it is set."""

    error: str | None = None
    started: list[tuple[Step, str]] = field(default_factory=list)

    def start(self, step: Step, node: str, halted: threading.Event, requested_unix_s: float) -> str | None:
        assert not halted.is_set()
        self.started.append((step, node))
        return self.error


@dataclass(slots=True)
class LauncherHarness:
    """A launcher over an in-memory API. `silent` guards do not answer, `slow_s` is the round trip's duration, and
    `synced` is whether the journal reaches the disk."""

    synced: bool = True
    silent: tuple[str, ...] = ()
    slow_s: float = 0.0
    plan: Plan = field(default_factory=lambda: make_plan(STEP))
    kube: FakeKube = field(default_factory=FakeKube)
    clock: ManualClock = field(default_factory=ManualClock)
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    halted: threading.Event = field(default_factory=threading.Event)
    host_load: FakeHostLoad = field(default_factory=FakeHostLoad)
    pull_secret: PullSecret | None = None
    notes: list[str] = field(default_factory=list)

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
        args = (self.plan, self.clock, self.events, self, self, api, str, owner)
        launcher = LoadLauncher(
            *args, halted=self.halted, host_load=self.host_load, pull_secret=self.pull_secret, notify=self.notes.append
        )
        if halted:
            self.halted.set()
        launcher.start(fx.StartLoad(self.plan.steps[0], self.clock.now_s()))
        event = self.events.get(timeout=5.0)
        assert launcher.idle.wait(5.0)
        return event

    def count_jobs(self) -> int:
        return len(self.kube.list_jobs(self.plan.run, self.plan.namespace, deadline_s=1.0))


def test_one_job_is_created_per_node() -> None:
    bench = LauncherHarness()
    assert bench.start() == ev.LoadCreated(0.0, 0)
    assert bench.count_jobs() == len(NODES)


def test_several_pods_share_one_job_with_a_shorter_deadline() -> None:
    burst = replace(STEP, kind="density", params={"pods": 4}, hold_s=20.0, deadline_s=300.0)
    bench = LauncherHarness(plan=make_plan(burst))
    assert bench.start() == ev.LoadCreated(0.0, 0, 4)
    assert bench.count_jobs() == len(NODES)
    pods = bench.kube.list_pods(bench.plan.run, bench.plan.namespace, deadline_s=1.0)
    assert len(pods) == 4 * len(NODES)
    objects = bench.kube.api.objects.values()
    (quota,) = (resource for resource in objects if resource["kind"] == "ResourceQuota")
    assert quota["spec"]["hard"]["pods"] == "8"
    ends_s = {resource["spec"]["activeDeadlineSeconds"] for resource in objects if resource["kind"] == "Job"}
    assert ends_s == {START_MARGIN_S + 20.0 + JOB_EXIT_MARGIN_S}


def test_namespace_is_created_even_if_earlier_steps_were_skipped() -> None:
    """For example, after a failed leader transfer."""
    bench = LauncherHarness(plan=make_plan(STEP, replace(STEP, index=1), replace(STEP, index=2)))
    launcher = LoadLauncher(bench.plan, bench.clock, bench.events, bench, bench, bench.kube, str)
    for step in bench.plan.steps[1:]:
        launcher.start(fx.StartLoad(step, 0.0))
        assert bench.events.get(timeout=5.0) == ev.LoadCreated(0.0, step.index)


def test_i8_no_job_before_the_journal_is_on_disk() -> None:
    bench = LauncherHarness(synced=False)
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (dropped.created, bench.count_jobs()) == (0, 0)


def test_i1_no_job_when_a_guard_does_not_answer_complaint_41() -> None:
    bench = LauncherHarness(silent=("n1",))
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert "n1" in dropped.reason
    assert (dropped.created, bench.count_jobs()) == (0, 0)


def test_start_request_older_than_two_seconds_is_dropped() -> None:
    bench = LauncherHarness(slow_s=2.1)
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (dropped.created, bench.count_jobs()) == (0, 0)


def test_i3_a_stopped_run_creates_nothing() -> None:
    bench = LauncherHarness()
    assert isinstance(dropped := bench.start(halted=True), ev.StartDropped)
    assert (dropped.created, bench.count_jobs()) == (0, 0)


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
    bench = LauncherHarness(kube=StoppingKube(halted), halted=halted)
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert len(NODES) > 1
    assert (dropped.created, bench.count_jobs()) == (1, 1)


@pytest.mark.parametrize(("status", "created"), [(403, 0), (0, 1), (504, 1)])
def test_i4_a_job_that_may_exist_is_counted(status: int, created: int) -> None:
    """A refused Job does not exist. After no answer or a timeout, it may."""
    bench = LauncherHarness()
    bench.kube.api.inject_fault(ApiFault("POST", "/jobs", status, is_applied=status != 403))
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (dropped.created, bench.count_jobs()) == (created, created)


@pytest.mark.parametrize("status", [408, 499, 409], ids=["timeout", "cut-off", "exists-unreadable"])
def test_i11_job_that_was_stored_despite_a_4xx_answer_is_counted(status):
    bench = LauncherHarness()
    bench.kube.api.inject_fault(ApiFault("POST", "/jobs", status, is_applied=True))
    bench.kube.api.inject_fault(ApiFault("GET", "/jobs/", 429))
    assert (bench.start().created, bench.count_jobs()) == (1, 1)


@pytest.mark.slow
def test_job_is_sent_again_after_a_conflict_on_the_quota():
    bench = LauncherHarness()
    bench.kube.api.inject_fault(make_quota_conflict("/jobs", times=2))
    assert isinstance(bench.start(), ev.LoadCreated)
    assert bench.count_jobs() == len(bench.plan.steps[0].nodes)


def test_host_load_creates_no_job_and_has_the_same_preconditions() -> None:
    step = make_step(kind="control_plane", nodes=("n1",))
    bench = LauncherHarness(plan=make_plan(step), host_load=FakeHostLoad())
    assert bench.start() == ev.LoadCreated(0.0, 0)
    assert (bench.host_load.started, bench.count_jobs()) == ([(step, "n1")], 0)
    for changes in ({"synced": False}, {"silent": ("n1",)}, {"slow_s": 2.1}):
        bench = LauncherHarness(plan=make_plan(step), host_load=FakeHostLoad(), **changes)
        assert isinstance(bench.start(), ev.StartDropped)
        assert bench.host_load.started == []


class FakeRequestLoad(FakeHostLoad):
    """API load: started like host load, then granted its requests."""

    def __init__(self) -> None:
        super().__init__()
        self.granted: list[fx.GrantRequests] = []

    def grant(self, effect: fx.GrantRequests) -> None:
        self.granted.append(effect)


def test_i3_api_load_gets_no_grant_after_a_stop() -> None:
    step = make_step(kind="api", nodes=("n1",))
    bench, clients = LauncherHarness(plan=make_plan(step)), FakeRequestLoad()
    args = (bench.plan, bench.clock, bench.events, bench, bench, bench.kube, str)
    launcher = LoadLauncher(*args, halted=bench.halted, host_load=bench.host_load, api_load=clients)
    launcher.start(fx.StartLoad(step, 0.0))
    assert bench.events.get(timeout=5.0) == ev.LoadCreated(0.0, 0)
    assert (clients.started, bench.host_load.started, bench.count_jobs()) == ([(step, "n1")], [], 0)
    grant = fx.GrantRequests(0, 3, 1.0)
    launcher.grant(grant)
    bench.halted.set()
    launcher.grant(grant)
    assert clients.granted == [grant]


def test_host_load_error_is_the_drop_reason() -> None:
    bench = LauncherHarness(plan=make_plan(make_step(kind="control_plane")), host_load=FakeHostLoad("no etcdctl"))
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert dropped.reason == "no etcdctl"


def test_start_by_never_passes_the_end() -> None:
    """A deadline shorter than the margin: the entry point needs a start before its end."""
    bench = LauncherHarness(plan=make_plan(replace(STEP, deadline_s=40.0, hold_s=10.0)))
    assert isinstance(bench.start(), ev.LoadCreated)


def test_namespace_annotations_name_owner_end_and_abort_command() -> None:
    bench = LauncherHarness()
    bench.clock.advance(3.0)
    bench.start()
    (space,) = (o for path, o in bench.kube.api.objects.items() if path.endswith("/stressor-r1"))
    assert space["metadata"]["annotations"] == {
        "stressor.dev/owner": "ann@desk:7",
        "stressor.dev/run": "r1",
        "stressor.dev/end": "2023-11-14T22:20:00Z",
        "stressor.dev/abort-command": "stressor abort --run r1",
    }


def test_start_is_dropped_if_no_thread_is_available() -> None:
    bench = LauncherHarness()
    with exhaust_threads():
        event = bench.start()
    assert isinstance(event, ev.StartDropped)
    assert (event.reason, event.created, bench.count_jobs()) == (NO_THREAD, 0, 0)


class BatchKube(FakeKube):
    """Counts concurrent Job creations, and refuses the Job on one node."""

    def __init__(self, refused_node=""):
        super().__init__()
        self.refused_node, self.active, self.peak = refused_node, set(), 0

    def create_job(self, manifest, *, deadline_s):
        self.active.add(node := manifest["metadata"]["annotations"][NODE_ANNOTATION])
        time.sleep(0.05)
        self.peak = max(self.peak, len(self.active))
        self.active.remove(node)
        if node == self.refused_node:
            raise KubeRefused("denied", 403)
        return super().create_job(manifest, deadline_s=deadline_s)


MANY_NODES = tuple(f"w{number}" for number in range(20))


def test_jobs_are_created_several_at_a_time_within_a_bound():
    bench = LauncherHarness(plan=make_plan(replace(STEP, nodes=MANY_NODES)), kube=BatchKube())
    assert bench.start() == ev.LoadCreated(0.0, 0)
    assert bench.count_jobs() == len(MANY_NODES)
    assert 1 < bench.kube.peak <= MAX_CONCURRENT_CREATES


def test_i5_refusal_in_a_batch_names_exactly_the_nodes_with_a_job():
    bench = LauncherHarness(plan=make_plan(replace(STEP, nodes=MANY_NODES)), kube=BatchKube("w5"))
    dropped = bench.start()
    assert (dropped.created, bench.count_jobs()) == (7, 7)
    state = pod_coverage.expect_pods(start_run(bench.plan, TRAITS_BY_KIND)[0])
    assert pod_coverage.record_evidence(state, dropped).unseen == {*MANY_NODES[:8]} - {"w5"}


def test_start_is_dropped_if_a_batch_gets_no_threads():
    bench = LauncherHarness(plan=make_plan(replace(STEP, nodes=MANY_NODES)))
    launcher = LoadLauncher(bench.plan, bench.clock, bench.events, bench, bench, bench.kube, str)
    with exhaust_threads():
        launcher._launch_and_report(fx.StartLoad(bench.plan.steps[0], 0.0))
    assert "thread" in bench.events.get_nowait().reason
