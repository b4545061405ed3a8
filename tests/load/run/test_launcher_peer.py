"""Load between two nodes: the second pod needs the address of the first one."""

import threading
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from stressor.access.kube.model import PodFacts
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import ParamValue, Plan
from stressor.base.model.signals import Toleration
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.engine.controller.stop import START_BY_S
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from stressor.load.run.launcher import PEER_LIMIT_S
from stressor.measure.workloads.network.spec import SERVER_IDLE_TIMEOUT_S
from tests.load.run.test_launcher import LauncherHarness
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import ApiFault, FakeKube
from tests.support.tolerations import list_posted_tolerations


def build_network_plan(**params: ParamValue) -> Plan:
    return make_plan(make_step(kind="network", params=params))


def get_pod_spec(bench: LauncherHarness, job: int) -> Any:
    """Return the pod spec of the Job that was created as number `job`."""
    posted = [r for r in bench.kube.api.requests if r.method == "POST" and "/jobs" in r.path]
    posted = [r for r in posted if "dryRun" not in r.query]
    assert posted[job].body is not None
    body: Any = posted[job].body
    return body["spec"]["template"]["spec"]


def get_pod_command(bench: LauncherHarness, job: int) -> list[str]:
    return list(get_pod_spec(bench, job)["containers"][0]["command"])


class SlowPodKube(FakeKube):
    """Reports `changes` on each pod for a number of polls, and then that it runs."""

    def __init__(self, pending_polls: int, **changes: str) -> None:
        super().__init__()
        self.pending_polls = pending_polls
        self.changes = {"container_state": "waiting", "ip": "", "phase": "Pending", **changes}

    def list_pods(self, run: str, namespace: str, *, deadline_s: float) -> tuple[PodFacts, ...]:
        result = super().list_pods(run, namespace, deadline_s=deadline_s)
        self.pending_polls -= 1
        if self.pending_polls < 0:
            return result
        return tuple(replace(pod, **self.changes) for pod in result)  # type: ignore[arg-type]


class ClockAdvancingEvent(threading.Event):
    """Waiting advances the manual clock. The run is stopped after `stop_s`."""

    def __init__(self, clock: ManualClock, stop_s: float = float("inf")) -> None:
        super().__init__()
        self.clock, self.stop_s = clock, stop_s

    def wait(self, timeout: float | None = None) -> bool:
        self.clock.advance(timeout or 0.0)
        if self.clock.now_s() >= self.stop_s:
            self.set()
        return self.is_set()


@dataclass(slots=True)
class HarnessFactory:
    """Builds harnesses whose waits take no real time."""

    clock: ManualClock = field(default_factory=ManualClock)

    def build_harness(self, kube: FakeKube, stop_s: float = float("inf")) -> LauncherHarness:
        halted = ClockAdvancingEvent(self.clock, stop_s)
        return LauncherHarness(plan=build_network_plan(), kube=kube, clock=self.clock, halted=halted)


def test_the_second_pod_gets_the_address_of_the_first() -> None:
    bench = LauncherHarness(plan=build_network_plan())
    assert isinstance(bench.start(), ev.LoadCreated)
    (first,) = (p for p in bench.kube.list_pods("r1", "stressor-r1", deadline_s=1.0) if p.node == NODES[0])
    assert "--server" in get_pod_command(bench, 0)
    client_command = get_pod_command(bench, 1)
    assert client_command[client_command.index("--client") + 1] == first.ip
    assert "hostNetwork" not in get_pod_spec(bench, 0)


def test_host_network_needs_a_privileged_namespace() -> None:
    bench = LauncherHarness(plan=build_network_plan(path="host"))
    assert isinstance(bench.start(), ev.LoadCreated)
    assert [get_pod_spec(bench, job)["hostNetwork"] for job in (0, 1)] == [True, True]
    (space,) = (o for path, o in bench.kube.api.objects.items() if path.endswith("/stressor-r1"))
    assert space["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] == "privileged"


@pytest.mark.parametrize(("state", "ip"), [("waiting", ""), ("running", ""), ("waiting", "1::2")])
def test_the_second_pod_waits_until_the_first_runs_and_has_an_address(state: str, ip: str) -> None:
    factory = HarnessFactory()
    bench = factory.build_harness(SlowPodKube(3, container_state=state, ip=ip))
    assert isinstance(bench.start(), ev.LoadCreated)
    assert (factory.clock.now_s(), bench.count_jobs()) == (3.0, 2)


def test_i5_delayed_client_keeps_the_original_start_deadline() -> None:
    """Clean proofs are final START_BY_S after the start request, not after the last Job's creation."""
    factory = HarnessFactory()
    bench = factory.build_harness(SlowPodKube(25))
    assert isinstance(bench.start(), ev.LoadCreated)
    assert factory.clock.now_s() == 25.0
    for job in (0, 1):
        (container,) = get_pod_spec(bench, job)["containers"]
        result = {variable["name"]: variable.get("value", "") for variable in container["env"]}
        assert int(result["STRESSOR_START_BY"]) <= factory.clock.epoch_s + START_BY_S
        ends_s = factory.clock.epoch_s + bench.plan.steps[0].deadline_s
        assert int(result["STRESSOR_END_BY"]) <= ends_s


def test_i4_a_server_without_an_address_leaves_one_job_that_is_counted() -> None:
    factory = HarnessFactory()
    bench = factory.build_harness(SlowPodKube(1000))
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (factory.clock.now_s(), dropped.created, bench.count_jobs()) == (PEER_LIMIT_S, 1, 1)
    assert dropped.reason == "the server pod on n1 had no address within 30 s"


def test_a_server_that_has_ended_is_not_waited_for() -> None:
    bench = HarnessFactory().build_harness(SlowPodKube(1000, phase="Failed"))
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (dropped.created, bench.clock.now_s()) == (1, 0.0)


def test_i3_a_stop_ends_the_wait_for_an_address() -> None:
    bench = HarnessFactory().build_harness(SlowPodKube(1000), stop_s=2.0)
    assert isinstance(dropped := bench.start(), ev.StartDropped)
    assert (dropped.reason, dropped.created) == ("the run was stopped", 1)
    assert (bench.clock.now_s(), bench.count_jobs()) == (2.0, 1)


def test_refused_client_invalidates_its_step_but_not_the_run() -> None:
    """No guard ever sees the client, and the server waits until its idle timeout."""
    scenario = ControllerScenario(build_network_plan()).advance_to_starting().report_created().report_load_seen("n1")
    scenario.report_finished("n2", verdict=Verdict.UNKNOWN).run_healthy(SERVER_IDLE_TIMEOUT_S + 5.0)
    assert scenario.is_at(Stage.APPEARING)
    assert scenario.report_finished("n1", verdict=Verdict.UNKNOWN).is_at(Stage.PROVING)


class GuardSilencingKube(FakeKube):
    """Silences a guard when the server's address is requested."""

    bench: LauncherHarness

    def list_pods(self, run: str, namespace: str, *, deadline_s: float) -> tuple[PodFacts, ...]:
        self.bench.silent = ("n2",)
        return super().list_pods(run, namespace, deadline_s=deadline_s)


def test_i1_no_client_starts_after_a_guard_fell_silent() -> None:
    kube = GuardSilencingKube()
    kube.bench = HarnessFactory().build_harness(kube)
    assert isinstance(dropped := kube.bench.start(), ev.StartDropped)
    assert (dropped.reason, dropped.created) == ("the guard of n2 did not answer", 1)
    assert kube.bench.count_jobs() == 1


@pytest.mark.parametrize("status", [0, 500])
def test_failed_pod_list_is_retried(status: int) -> None:
    kube = FakeKube()
    kube.api.inject_fault(ApiFault("GET", "/pods", status, times=2))
    bench = HarnessFactory().build_harness(kube)
    assert isinstance(bench.start(), ev.LoadCreated)
    assert bench.clock.now_s() == 2.0


def test_only_the_job_on_the_control_plane_tolerates_its_taints():
    step = make_step(kind="network", tolerations=(Toleration("gpu", "Exists"),), control_plane_nodes=NODES[:1])
    bench = LauncherHarness(plan=make_plan(step))
    assert isinstance(bench.start(), ev.LoadCreated)
    server, client = list_posted_tolerations(bench.kube)
    assert client == [{"key": "gpu", "operator": "Exists"}]
    assert {"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"} in server
    assert client[0] in server
