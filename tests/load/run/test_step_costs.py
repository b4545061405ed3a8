"""When a run reads the counters of processes and profiles them, and what it stores. The hosts are imitations."""

import threading
from dataclasses import replace

import pytest

from stressor.access.ssh.base import Completed
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.load.run import step_profiler
from stressor.load.run.counter_collector import CounterCollector
from stressor.load.run.step_profiler import StepProfiler
from stressor.measure.profiling import store
from stressor.measure.profiling.collector import RawProfile
from stressor.measure.profiling.model import KubeComponent, ProfileProblem, RecordingState
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.workloads.base.collector_threads import wait_for_collectors
from tests.measure.workloads.base.test_process_counters import build_line, build_output
from tests.support.fake_ssh import FakeHost, FakeRemote
from tests.support.paced_cluster import plan_paced_phase
from tests.support.pprof_builder import build_profile_bytes

ROLES = {"cp": Role.CONTROL_PLANE, "member": Role.ETCD, "other": Role.BYSTANDER, "n1": Role.WORKER, "n2": Role.WORKER}
INVENTORY = Inventory("c", tuple(Host(name, (), frozenset({role})) for name, role in ROLES.items()))
FILL = plan_paced_phase("pod_rate", nodes=("n1",), params={"fill_pods": 20, "cpu_profile": True})
API = plan_paced_phase("api", nodes=("cp",), hold_s=45.0, params={"measure_cpu": True, "cpu_profile": True})


def observe(observer, plan, stage, at_s=0.0, **changes):
    state = replace(RunState(plan, stage, 0.0, traits=TRAITS_BY_KIND), **changes)
    observer.observe_event(state, ev.Tick(at_s, 0.0), ())
    assert wait_for_collectors(10.0)


def build_collector(plan):
    readings = []
    answer = Completed(0, build_output(build_line("kubelet")).encode(), b"", 0.0)

    is_built = False

    def connect(host):
        assert not is_built, "connecting reads known_hosts, which the event loop must not do"
        return FakeRemote(FakeHost(host, {("sh",): lambda *_: answer, ("true",): lambda *_: answer}))

    def record_fact(_step, _topic, data):
        readings.append((data["host"], data["point"], data["counters"] is not None))

    collector, is_built = CounterCollector(plan, INVENTORY, connect, record_fact, pytest.fail), True
    return collector, readings


def test_a_fill_is_read_on_its_node_before_its_first_pod_and_when_it_is_full():
    collector, readings = build_collector(FILL)
    observe(collector, FILL, Stage.STARTING)
    observe(collector, FILL, Stage.LOADING, 500.0)
    assert readings == [("n1", "before", True)]
    for _ in range(2):
        observe(collector, FILL, Stage.LOADING, 501.0, filled_s=501.0)
    assert readings[1:] == [("n1", "after", True)]


def test_api_load_is_read_on_the_control_plane_and_etcd_but_never_on_a_bystander():
    collector, readings = build_collector(API)
    for at_s in (0.0, 20.0, 44.0):
        observe(collector, API, Stage.LOADING, at_s)
    assert sorted(readings) == [(host, point, True) for host in ("cp", "member") for point in ("after", "before")]


def test_nothing_is_read_after_a_stop_or_for_other_load():
    collector, readings = build_collector(FILL)
    observe(collector, FILL, Stage.LOADING, filled_s=0.0, stop=object())
    observe(collector, plan_paced_phase("pods_held"), Stage.STARTING)
    assert not readings


@pytest.fixture
def profile_step(monkeypatch, tmp_path):
    """Return the requested profiles, and the outcomes that were recorded."""

    def run(plan, result, first_half_s=30.0, is_halted=False):
        requests, outcomes, halted = [], [], threading.Event()

        def record_profile(target, seconds, _servers, _kube, _kind):
            requests.append((target.component, target.host.name, seconds))
            return target, result

        monkeypatch.setattr(step_profiler, "record_step_profile", record_profile)
        profiler = StepProfiler(plan, INVENTORY, None, None, halted)
        if is_halted:
            halted.set()
        for _ in range(2):
            observe(profiler, plan, Stage.LOADING)
        if plan is FILL:
            profiler.profile_second_half(plan.steps[0], first_half_s)
        journal = tmp_path / "journal.jsonl"
        profiler.store_profiles(journal, lambda _step, _topic, data: outcomes.append(data), is_stopped=False)
        return requests, outcomes

    return run


def build_raw_profile(samples):
    return RawProfile(build_profile_bytes({("main.main", "main.work"): samples}), "v1.34.3")


@pytest.mark.slow
@pytest.mark.parametrize(("first_half_s", "seconds"), [(3.0, 10), (27.4, 27), (200.0, 60)])
def test_the_kubelet_is_profiled_for_as_long_as_the_first_half_took(profile_step, tmp_path, first_half_s, seconds):
    requests, outcomes = profile_step(FILL, build_raw_profile(600), first_half_s)
    assert (requests, outcomes[0]["problem"]) == ([(KubeComponent.KUBELET, "n1", seconds)], "")
    folder = tmp_path / "profiles" / "p"
    (recording,) = store.load_collection(folder).recordings
    assert (recording.state, recording.version) == (RecordingState.RECORDED, "v1.34.3")
    assert store.read_profile(folder / recording.file).stacks


@pytest.mark.slow
@pytest.mark.parametrize(
    ("result", "problem"),
    [(ProfileProblem("forbidden", "a role"), "forbidden"), (build_raw_profile(40), "only 40 samples")],
)
def test_i12_one_api_server_is_profiled_and_a_useless_profile_is_a_problem(profile_step, result, problem):
    requests, (outcome,) = profile_step(API, result)
    assert requests == [(KubeComponent.API_SERVER, "cp", 43)]
    assert problem in outcome["problem"]


@pytest.mark.slow
def test_i12_a_profile_that_cannot_be_written_is_a_problem(profile_step, tmp_path):
    (tmp_path / "profiles").write_text("not a directory")
    _, (outcome,) = profile_step(FILL, build_raw_profile(600))
    assert "the profile was not stored" in outcome["problem"]
    assert "cannot be written" in outcome["problem"]


def test_no_profile_starts_after_a_stop(profile_step):
    assert profile_step(FILL, build_raw_profile(600), is_halted=True) == ([], [])
