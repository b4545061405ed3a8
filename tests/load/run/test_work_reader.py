"""When a run reads counts of work, and what it makes of pages that were recorded from real programs."""

import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor.access.kube.model import KubeRefused
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host
from stressor.engine.controller.state import Stage
from stressor.load.run.counter_collector import CounterCollector
from stressor.load.run.work_reader import WorkReader, build_work_reader
from stressor.measure.workloads.base.process_costs import ReadingPoint
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.work_counts import COUNTERS, WORK_TOPIC, Window
from stressor.safety.kubelet.metrics import MetricsUnavailable
from tests.load.run.test_step_costs import INVENTORY, observe
from tests.support.fake_ssh import FakeHost, FakeRemote
from tests.support.paced_cluster import plan_paced_phase
from tests.support.paths import FIXTURE_DIR

FILL = plan_paced_phase("pod_rate", nodes=("n1",), params={"fill_pods": 20, "count_work": True})
API = plan_paced_phase("api", nodes=("cp",), hold_s=45.0, params={"measure_cpu": True, "count_work": True})


def read_page(program):
    return (FIXTURE_DIR / "work_counts" / f"{program}.txt").read_bytes()


def build_reader(program, host="n1", fetch_page=None):
    return WorkReader(program, host, fetch_page or (lambda: read_page(program)), lambda: 1.0, threading.Event())


def read(reader):
    return reader.read_work(Window.LOAD, ReadingPoint.BEFORE)


@pytest.mark.parametrize(
    ("program", "totals"),
    [
        (Program.KUBELET, [95873392, 191]),
        (Program.API_SERVER, [1732179080, 505]),
        (Program.ETCD, [524752328, 14.4511174, 4504]),
    ],
)
def test_each_counter_is_summed_over_its_labels(program, totals):
    reading = read(build_reader(program))
    assert [reading.totals[name] for name in COUNTERS[program]] == pytest.approx(totals)


def test_i4_a_page_without_a_counter_gives_no_totals():
    reading = read(build_reader(Program.KUBELET, fetch_page=lambda: read_page(Program.ETCD)))
    assert (reading.totals, reading.problem) == ({}, "its metrics have no rest_client_requests_total")


@pytest.mark.parametrize(("error", "attempts"), [(MetricsUnavailable("denied", "ask"), 1), (RemoteError("silent"), 2)])
def test_only_a_failure_that_may_pass_is_tried_again(error, attempts):
    calls = []

    def fail():
        calls.append(error)
        raise error

    reader = build_reader(Program.KUBELET, fetch_page=fail)
    assert [read(reader).is_unavailable for _ in range(2)] == [attempts == 1] * 2
    assert len(calls) == attempts


def test_i3_nothing_is_fetched_after_a_stop():
    reader = build_reader(Program.KUBELET, fetch_page=pytest.fail)
    reader.halted.set()
    assert read(reader).problem == "the run was stopped"


@pytest.mark.parametrize(
    ("program", "host", "status", "is_unavailable"),
    [
        (Program.API_SERVER, "cp", 403, True),
        (Program.API_SERVER, "cp", 429, False),
        (Program.API_SERVER, "without-url", 429, True),
        (Program.ETCD, "without-url", 429, True),
    ],
)
def test_i11_only_a_denial_or_a_missing_url_leaves_a_count_unplanned(program, host, status, is_unavailable):
    def refuse(_deadline_s):
        raise KubeRefused("refused", status)

    access = SimpleNamespace(probe=SimpleNamespace(stream_metrics=refuse))
    servers, remote = (
        SimpleNamespace(sources=("cp",), select_access=lambda _: access),
        FakeRemote(FakeHost(Host(host, ()))),
    )
    reading = read(build_work_reader(servers, None, lambda: 1.0, threading.Event(), program, remote))
    assert (reading.totals, reading.is_unavailable) == ({}, is_unavailable)


def build_collector(plan):
    facts = []

    def record_fact(_step, topic, data):
        if topic == WORK_TOPIC:
            facts.append(" ".join(data[key] for key in ("program", "host", "window", "point")))

    def build(program, remote):
        return build_reader(program, remote.host.name)

    return CounterCollector(plan, INVENTORY, lambda host: FakeRemote(FakeHost(host)), record_fact, build), facts


def test_the_kubelet_is_read_while_idle_and_around_the_fill_and_recorded_only_after_the_start():
    collector, facts = build_collector(FILL)
    for at_s in (0.0, 0.5, 20.0, 24.0):
        observe(collector, replace(FILL, baseline_s=25.0), Stage.BASELINE, at_s)
    assert not facts
    observe(collector, FILL, Stage.STARTING)
    observe(collector, FILL, Stage.LOADING, 30.0, filled_s=30.0)
    assert sorted(facts) == sorted(f"kubelet n1 {window} {point}" for window in Window for point in ReadingPoint)


@pytest.mark.parametrize(("node", "times_s"), [("cp", [25, 45]), ("n1", [])])
def test_the_idle_kubelet_is_read_during_the_step_before_unless_that_loads_its_node(node, times_s):
    steps = (replace(API.steps[0], nodes=(node,), params={}, cool_down_s=5.0), replace(FILL.steps[0], index=1))
    plan, fetched_s = replace(FILL, steps=steps), []

    def build(program, _remote):
        return build_reader(program, fetch_page=lambda: fetched_s.append(at_s) or read_page(program))

    collector = CounterCollector(plan, INVENTORY, lambda host: FakeRemote(FakeHost(host)), pytest.fail, build)
    for at_s in range(47):
        observe(collector, plan, Stage.LOADING, at_s)
    assert fetched_s == times_s


def test_api_load_is_counted_on_the_servers_and_members_but_never_on_a_bystander():
    collector, facts = build_collector(API)
    observe(collector, API, Stage.BASELINE)
    for at_s in (0.0, 20.0, 44.0):
        observe(collector, API, Stage.LOADING, at_s)
    expected = [f"{target} load {point}" for target in ("apiserver cp", "etcd member") for point in ReadingPoint]
    assert sorted(facts) == sorted(expected)
