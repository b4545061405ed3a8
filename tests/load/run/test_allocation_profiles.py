"""When a run fetches allocation profiles, and what the history makes of those that it stored."""

import threading
from dataclasses import replace

import pytest

from stressor.engine.controller.state import Stage
from stressor.engine.journal.reader import read_journal
from stressor.load.run import step_profiler
from stressor.load.run.step_profiler import StepProfiler
from stressor.measure.profiling.collector import RawProfile
from stressor.measure.profiling.model import KubeComponent, ProfileKind, ProfileProblem
from stressor.measure.profiling.shares import find_growth
from stressor.track.history.ingest import list_profiled_phases
from stressor.track.history.run_profiles import ALLOCATIONS_SUFFIX, add_run_profiles
from tests.load.run.test_step_costs import API, FILL, INVENTORY, build_raw_profile, observe
from tests.support.journals import encode_journal
from tests.support.paced_cluster import plan_paced_phase
from tests.support.pprof_fixtures import FIXTURES
from tests.support.stored_runs import build_phase, build_run

COUNTED_FILL = plan_paced_phase("pod_rate", nodes=("n1",), params={"fill_pods": 20, "count_work": True})
COUNTED_API = replace(API, steps=(replace(API.steps[0], params={**API.steps[0].params, "count_work": True}),))
KUBELET, API_SERVER = (KubeComponent.KUBELET, "n1"), (KubeComponent.API_SERVER, "cp")


def load_pair(name):
    return [RawProfile((FIXTURES / f"allocs-{name}-{point}.pb.gz").read_bytes()) for point in ("before", "after")]


class ProfiledRun:
    """A profiler whose requests for allocation profiles get `answers` in turn."""

    def __init__(self, monkeypatch, plan, answers=None):
        self.plan, self.answers, self.requests, self.facts = plan, answers or load_pair("extra"), [], []
        self.profiler = StepProfiler(plan, INVENTORY, None, None, threading.Event())
        monkeypatch.setattr(step_profiler, "record_step_profile", self.record_profile)
        monkeypatch.setattr(step_profiler, "try_start_thread", lambda work, _name: work() or True)

    def record_profile(self, target, _seconds, _servers, _kube, kind):
        if kind is ProfileKind.CPU:
            return target, build_raw_profile(600)
        self.requests.append((target.component, target.host.name))
        return target, self.answers[len(self.requests) - 1]

    def observe(self, stage, at_s=0.0, **changes):
        observe(self.profiler, self.plan, stage, at_s, **changes)
        return self.requests

    def finish(self, folder, invalid_reason=""):
        """Run the load, store the profiles, and return those that the history reads."""
        self.observe(Stage.LOADING)
        self.observe(Stage.LOADING, filled_s=1.0 if self.plan is COUNTED_FILL else None)
        self.observe(Stage.ENDING)
        journal = folder / "journal.jsonl"
        folder.mkdir(exist_ok=True)
        journal.write_bytes(encode_journal([(0.0, "note.Plan", self.plan)]))
        self.profiler.store_profiles(journal, lambda _step, _topic, data: self.facts.append(data), is_stopped=False)
        run = build_run(1, replace(build_phase(), phase="p", invalid_reason=invalid_reason))
        return add_run_profiles(run, journal, list_profiled_phases(read_journal(journal))).phases[0].profiles


def test_fill_is_profiled_just_before_its_load_and_when_it_is_full(monkeypatch):
    run = ProfiledRun(monkeypatch, replace(COUNTED_FILL, baseline_s=60.0))
    assert run.observe(Stage.BASELINE, 50.0) == []
    assert run.observe(Stage.BASELINE, 58.0) == [KUBELET]
    assert run.observe(Stage.LOADING, 90.0) == [KUBELET]
    for _ in range(2):
        assert run.observe(Stage.LOADING, 91.0, filled_s=91.0) == [KUBELET] * 2


def test_api_server_is_profiled_in_the_pause_before_its_load_and_after_it(monkeypatch):
    steps = (replace(FILL.steps[0], cool_down_s=10.0), replace(COUNTED_API.steps[0], index=1))
    run = ProfiledRun(monkeypatch, replace(FILL, steps=steps))
    assert run.observe(Stage.COOLING, 1.0) == []
    assert run.observe(Stage.COOLING, 8.0) == [API_SERVER]
    assert run.observe(Stage.LOADING, 44.5, step_index=1) == [API_SERVER]
    assert run.observe(Stage.ENDING, step_index=1) == [API_SERVER] * 2


def test_nothing_is_fetched_after_a_stop_or_without_the_parameter(monkeypatch):
    assert ProfiledRun(monkeypatch, FILL).observe(Stage.STARTING) == []
    run = ProfiledRun(monkeypatch, COUNTED_FILL)
    assert run.observe(Stage.STARTING, stop=object()) == []
    run.profiler.halted.set()
    assert run.observe(Stage.STARTING) == []


@pytest.mark.slow
def test_stored_profiles_name_the_function_that_allocates_more(monkeypatch, tmp_path):
    (healthy,) = ProfiledRun(monkeypatch, COUNTED_FILL, load_pair("healthy")).finish(tmp_path / "a")
    (worse,) = ProfiledRun(monkeypatch, COUNTED_FILL).finish(tmp_path / "b")
    assert worse.component == f"kubelet{ALLOCATIONS_SUFFIX}"
    assert worse.shares.samples == pytest.approx(400_905_464 / 2**19, rel=0.01)
    assert [item.function for item in find_growth([healthy.shares], worse.shares).functions] == [
        "main.getAllocatedPods"
    ]
    assert not find_growth([worse.shares], healthy.shares).functions


@pytest.mark.slow
def test_api_load_has_a_cpu_and_an_allocation_profile(monkeypatch, tmp_path):
    cpu, allocated = ProfiledRun(monkeypatch, COUNTED_API).finish(tmp_path)
    assert (cpu.component, cpu.shares.samples) == ("kube-apiserver", 600)
    assert (allocated.component, allocated.reason) == ("kube-apiserver allocations", "")


@pytest.mark.slow
def test_forbidden_profile_is_requested_once_and_leaves_only_a_reason_in_the_history(monkeypatch, tmp_path):
    run = ProfiledRun(monkeypatch, COUNTED_FILL, [ProfileProblem("forbidden", "a role")])
    (profile,) = run.finish(tmp_path)
    assert (run.requests, run.facts) == ([KUBELET], [])
    assert (profile.component, profile.shares) == ("kubelet allocations", None)
    assert profile.reason == "no profile from n1: forbidden -> a role"


@pytest.mark.slow
@pytest.mark.parametrize(("invalid_reason", "reason"), [("", "restarted"), ("it was stopped", "it was stopped")])
def test_i4_restart_or_invalid_phase_gives_a_reason(monkeypatch, tmp_path, invalid_reason, reason):
    (profile,) = ProfiledRun(monkeypatch, COUNTED_FILL, load_pair("extra")[::-1]).finish(tmp_path, invalid_reason)
    assert (profile.component, profile.shares) == ("kubelet allocations", None)
    assert reason in profile.reason
