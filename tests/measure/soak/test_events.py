"""A soak's polls, from an imitated API server and imitated hosts to the verdict."""

import json
import subprocess
import threading
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from stressor.access.ssh.base import Completed
from stressor.base.common.soak_results import EventKind
from stressor.base.model.hosts import Host, Role
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.model.plans import StepPart
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.engine.journal.writer import encode_value
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.registry import SOAK_KINDS, evaluate_phase
from stressor.measure.soak import events_collector
from stressor.measure.soak.events import evaluate_events
from stressor.measure.soak.events_hosts import HostPoller
from stressor.measure.workloads.base.analysis import StepFact, TimeWindow
from stressor.measure.workloads.base.collector_threads import start_collector, wait_for_collectors
from tests.measure.soak.test_analysis import build_ready_series, build_soak, replace_step
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_kube import FakeKube
from tests.support.phase_evidence import build_series

START_S, UPTIME_S, HOUR_S = 25, 1000, 3600
LOW_MEMORY = "The node was low on resource: memory. Threshold quantity: 100Mi."
POD_LIMIT, ALL_PODS_LIMIT = "/kubepods/pod12345678-1", "/kubepods"
LIST_EVENTS = ("list", "events")
HOSTS = {
    **{name: Host(name, (), frozenset({Role.WORKER})) for name in ("n1", "n2", "idle")},
    "cp": Host("cp", (), frozenset({Role.CONTROL_PLANE}), apiserver_url="https://127.0.0.1:1"),
    "etcd": Host("etcd", (), frozenset({Role.ETCD})),
}
HOSTNAMES = {name: f"node-{name}" for name in ("n1", "n2", "idle", "cp")}


class Soak:
    """A soak on n1 and n2. It is also the collector's clock."""

    def __init__(self):
        self.at_s, self.facts, self.logins, self.parts = START_S, [], [], ()
        self.kube, self.silent, self.api_server = FakeKube(), set(), "7 100"
        self.hold_s = 30.0
        self.kill_counts, self.logs = dict.fromkeys(HOSTS, 0), {name: [] for name in HOSTS}
        for name, label in HOSTNAMES.items():
            self.kube.api.add_node(label, control_plane=name == "cp")
        self.story = ControllerScenario(make_plan(make_step(kind="soak", nodes=("n1", "n2")))).advance_to_loading()
        self.collector = events_collector.SoakEventCollector(
            HOSTS, HOSTNAMES, self.kube, self.connect, self, self.record_fact, SOAK_KINDS
        )

    def now_s(self):
        return self.at_s

    unix_s = now_s

    def record_fact(self, step, topic, data):
        self.facts.append(StepFact(self.at_s, topic, json.loads(json.dumps(encode_value(data)))))

    def connect(self, host):
        self.logins.append(host.name)
        lines = ["stressor-facts soak", f"uptime={UPTIME_S + self.at_s}", f"kills={self.kill_counts[host.name]}"]
        lines += self.logs[host.name]
        if host.apiserver_url and self.api_server:
            lines.append(f"apiserver={self.api_server}")
        output = "" if host.name in self.silent else "\n".join([*lines, "end soak\n"])
        return SimpleNamespace(run=lambda *_, **__: Completed(0, output.encode(), b"", 0.1), close=lambda: None)

    def observe(self, state):
        self.collector.observe_event(state, ev.Tick(self.at_s, 0.0), ())

    def run_until(self, end_s):
        state = self.story.state
        step = replace(state.step, parts=self.parts, hold_s=self.hold_s)
        plan = replace(state.plan, guarded=tuple(HOSTS))
        for at_s in range(self.at_s, end_s + 1, 5):
            self.at_s = at_s
            self.observe(SimpleNamespace(stop=None, stage=state.stage, step=step, plan=plan))

    def finish(self, end_s=210):
        self.run_until(end_s)
        self.observe(self.story.report_finished("n1").report_finished("n2").state)
        return self.build_evidence()

    def build_evidence(self, **changes):
        return replace_step(build_soak(facts=self.facts, held=TimeWindow(30.0, self.at_s)), **changes)

    def add_event(self, node, reason="Evicted", message=LOW_MEMORY):
        pod = {"kind": "Pod", "namespace": "shop", "name": "web"}
        event = {
            "kind": "Event",
            "metadata": {"name": f"event-{len(self.kube.api.objects)}"},
            "involvedObject": pod if reason == "Evicted" else {"kind": "Node", "name": node},
            "source": {"host": node},
            "reason": reason,
            "message": message,
            "lastTimestamp": datetime.fromtimestamp(self.at_s, UTC).isoformat(),
        }
        self.kube.api.add_object("/api/v1/namespaces/default/events", event)

    def expire_events(self):
        for key, resource in list(self.kube.api.objects.items()):
            if resource.get("kind") == "Event":
                del self.kube.api.objects[key]

    def get_node_status(self, name):
        return next(node for node in self.kube.api.objects.values() if node["metadata"]["name"] == name)["status"]

    def kill(self, host, cgroup, *programs):
        prefix = f"kill=[ {UPTIME_S + self.at_s}.000000]"
        self.logs[host].append(f"{prefix} oom-kill:constraint=CONSTRAINT_MEMCG,oom_memcg={cgroup},task=x,pid=7,uid=0")
        for pid, program in enumerate(programs, 7):
            self.logs[host].append(f"{prefix} Memory cgroup out of memory: Killed process {pid} ({program}) total-vm:1")
        self.kill_counts[host] += len(programs)


def find_text(result, code):
    (text,) = [finding.text for finding in result.findings if finding.code == code]
    return text


def test_events_from_before_the_load_do_not_count(soak):
    soak.at_s = 10
    soak.add_event("node-n1")
    soak.kill("n1", ALL_PODS_LIMIT, "java")
    soak.get_node_status("node-cp")["conditions"][0]["status"] = "True"
    soak.at_s = START_S
    result = evaluate_phase(soak.finish())
    assert result.verdict is Verdict.PASS
    assert [(event.host, event.is_context) for event in result.events] == [("cp", True)]


def test_i10_a_day_costs_one_login_and_two_records_every_five_minutes(soak):
    result = evaluate_events(soak.finish(24 * HOUR_S))
    assert (result.findings, result.timeline) == ((), ())
    assert (soak.logins.count("cp"), soak.logins.count("idle"), len(soak.facts)) == (289, 0, 2 * 289 + 2)


@pytest.mark.parametrize(("last_host", "verdict"), [("etcd", Verdict.PASS), ("n1", Verdict.FAIL)])
def test_flood_of_kills_on_a_bystander_hides_none_that_counts(soak, last_host, verdict):
    soak.run_until(100)
    soak.kill("etcd", ALL_PODS_LIMIT, *["java"] * events_collector.MAX_EVENTS_PER_CAUSE)
    soak.run_until(110)
    soak.kill(last_host, ALL_PODS_LIMIT, "java")
    assert evaluate_phase(replace(soak.finish(), context_hosts=frozenset({"etcd"}))).verdict is verdict


@pytest.mark.parametrize("has_answered", [True, False])
def test_last_poll_waits_until_a_tolerated_gap_ends_or_cleanup_starts(soak, has_answered):
    soak.run_until(210)
    state = soak.story.report_finished("n1").report_finished("n2").state
    state = state.with_changes(plan=replace(state.plan, tolerate_silence_s=15.0))
    soak.logins.clear()
    soak.observe(state)
    assert soak.logins == []
    if has_answered:
        for host in state.plan.guarded:
            state = state.with_changes(last_ack_s=state.last_ack_s.with_value(host, soak.at_s))
    else:
        state = state.with_changes(stage=Stage.CLEANING)
    soak.observe(state)
    assert "cp" in soak.logins


def test_eviction_fails_the_soak_after_its_event_expired(soak):
    soak.run_until(100)
    soak.add_event("node-n1")
    soak.run_until(HOUR_S)
    soak.expire_events()
    result = evaluate_phase(soak.finish(2 * HOUR_S))
    assert result.verdict is Verdict.FAIL
    assert "at 00:01:40 UTC on n1, pod shop/web was evicted" in find_text(result, "node-out-of-memory")
    assert [(event.at_unix_s, event.kind) for event in result.events] == [(100, EventKind.EVICTION)]
    assert "eviction-events-expired" not in [finding.code for finding in result.findings]


@pytest.mark.parametrize(
    ("node", "verdict"),
    [
        ("node-n2", Verdict.FAIL),
        ("node-cp", Verdict.FAIL),
        ("cp-outside-the-inventory", Verdict.FAIL),
        ("node-idle", Verdict.PASS),
        ("scaled-away", Verdict.PASS),
        ("", Verdict.UNKNOWN),
    ],
)
def test_node_of_an_eviction_decides_whether_it_counts(soak, node, verdict):
    soak.kube.api.add_node("cp-outside-the-inventory", control_plane=True)
    soak.run_until(100)
    soak.add_event(node)
    result = evaluate_phase(soak.finish())
    assert (result.verdict, [event.is_context for event in result.events]) == (verdict, [verdict is Verdict.PASS])


def test_event_on_the_node_of_a_part_counts(soak):
    soak.parts = (StepPart("density", ("idle",), {}, 180.0),)
    soak.run_until(100)
    soak.add_event("node-idle")
    assert evaluate_phase(soak.finish()).verdict is Verdict.FAIL


@pytest.mark.parametrize(
    ("reason", "message", "code"),
    [
        ("Evicted", "The node had condition: [MemoryPressure]. ", "node-out-of-memory"),
        ("Evicted", "The node was low on resource: ephemeral-storage. Container memory-cache", "node-pressure"),
        ("Evicted", 'Usage of EmptyDir volume "memory" exceeds the limit "1Gi". ', "soak-events-context"),
        ("SystemOOM", "System OOM encountered, victim process: java, pid: 7", "node-out-of-memory"),
        ("OOMKilling", "Memory cgroup out of memory: Killed process 7 (java)", "soak-events-context"),
        ("NodeNotReady", "", "node-not-ready"),
    ],
)
def test_finding_names_the_cause_of_an_event(soak, reason, message, code):
    soak.run_until(100)
    soak.add_event("node-n1", reason, message)
    assert [finding.code for finding in evaluate_events(soak.finish()).findings] == [code]


@pytest.mark.parametrize("has_event", [True, False])
@pytest.mark.parametrize(
    ("node", "code"), [("node-cp", "node-not-ready"), ("node-idle", "soak-fault-on-unloaded-worker")]
)
def test_not_ready_node_is_reported_once_and_not_as_memory_exhaustion(soak, node, code, has_event):
    soak.run_until(100)
    soak.get_node_status(node)["conditions"][1]["status"] = "Unknown"
    if has_event:
        soak.add_event(node, "NodeNotReady")
    result = evaluate_events(soak.finish(1000))
    assert ([finding.code for finding in result.findings], len(result.timeline)) == ([code], 1)


@pytest.mark.parametrize(
    ("host", "cgroup", "programs", "verdict"),
    [
        ("n1", ALL_PODS_LIMIT, ["java"], Verdict.FAIL),
        ("n1", POD_LIMIT, ["java", "sh", "tini"], Verdict.PASS),
        ("etcd", "/system.slice/etcd.service", ["etcd"], Verdict.FAIL),
        ("cp", POD_LIMIT, ["kube-scheduler"], Verdict.FAIL),
        pytest.param("cp", POD_LIMIT, ["kube-controller"], Verdict.PASS, id="Calico on the control plane"),
        pytest.param("n1", POD_LIMIT, ["etcd", "kube-controller"], Verdict.PASS, id="applications on a worker"),
    ],
)
def test_oom_kills_have_times_and_victims(soak, host, cgroup, programs, verdict):
    soak.run_until(100)
    soak.kill(host, cgroup, *programs)
    result = evaluate_phase(soak.finish())
    assert result.verdict is verdict
    victims = [(event.at_unix_s, event.host, event.text.partition("[")[0]) for event in result.events]
    assert victims == [(100, host, program) for program in programs]


@pytest.mark.parametrize(
    ("node", "code"), [("node-idle", "soak-fault-on-unloaded-worker"), ("node-removed", "soak-events-context")]
)
def test_not_ready_worker_without_load_is_reported_and_the_soak_passes(soak, node, code):
    soak.run_until(100)
    soak.add_event(node, "NodeNotReady")
    result = evaluate_phase(soak.finish())
    assert (result.verdict, result.has_finding(code)) == (Verdict.PASS, True)


def test_i4_kill_that_the_log_lacks_is_unknown(soak):
    soak.run_until(100)
    soak.kill_counts["n1"] += 1
    result = evaluate_phase(soak.finish())
    assert (result.verdict, result.has_finding("oom-kill-unidentified")) == (Verdict.UNKNOWN, True)


def test_old_kill_is_not_new_after_the_log_was_unreadable(soak):
    soak.at_s = 10
    soak.kill("n1", ALL_PODS_LIMIT, "java")
    log, soak.logs["n1"], soak.at_s = soak.logs["n1"], [], START_S
    soak.run_until(100)
    soak.logs["n1"] = log
    assert evaluate_events(soak.finish()).timeline == ()


def test_each_api_server_restart_has_its_time(soak):
    for at_s in (100, 700):
        soak.run_until(at_s)
        soak.api_server = f"9 {(UPTIME_S + at_s) * 100}"
    result = evaluate_events(soak.finish(2000))
    assert [event.at_unix_s for event in result.timeline] == [100, 700]
    assert "at 00:11:40 UTC on cp" in find_text(result, "apiserver-restarted")


@pytest.mark.parametrize(("process", "verdict"), [("7 100", Verdict.PASS), ("", Verdict.UNKNOWN)])
def test_i4_readiness_gap_is_unknown_unless_a_restart_would_be_seen(soak, process, verdict):
    soak.api_server = process
    soak.finish()
    assert evaluate_phase(build_soak(build_ready_series("n1", 100.0, value=None), facts=soak.facts)).verdict is verdict


@pytest.mark.parametrize("from_s", [0, 100], ids=["first-poll", "later-poll"])
def test_later_poll_covers_failed_ones(soak, from_s):
    soak.run_until(from_s)
    soak.kube.api.denied.add(LIST_EVENTS)
    soak.silent.add("cp")
    soak.run_until(1000)
    soak.add_event("node-n1")
    soak.kill("cp", ALL_PODS_LIMIT, "java")
    soak.api_server = f"9 {(UPTIME_S + 1000) * 100}"
    soak.kube.api.denied.clear()
    soak.silent.clear()
    result = evaluate_events(soak.finish(2000))
    assert (result.reasons, [event.at_unix_s for event in result.timeline]) == ((), [1000] * 3)


def test_i4_events_that_expired_between_polls_are_unknown(soak):
    soak.run_until(400)
    soak.kube.api.denied.add(LIST_EVENTS)
    soak.run_until(2 * HOUR_S)
    soak.kube.api.denied.clear()
    (reason,) = evaluate_events(soak.finish(3 * HOUR_S)).reasons
    assert reason.startswith("evictions are unknown from 00:05:25 UTC to 01:00:25 UTC")


@pytest.mark.parametrize("fault", ["events", "nodes", "host", "no-last-poll", "damaged-record"])
def test_i4_uncovered_time_of_a_completed_soak_is_unknown(soak, fault):
    soak.run_until(210)
    soak.kube.api.denied.add(("list", fault))
    if fault == "host":
        soak.silent.add("etcd")
    if fault == "damaged-record":
        soak.record_fact(0, "soak_api_poll", {"events": 1})
    result = evaluate_phase(soak.build_evidence() if fault == "no-last-poll" else soak.finish())
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, (find_text(result, "soak-events-unknown"),))


def test_stopped_soak_keeps_its_events_and_notes_only_its_last_moments(soak):
    soak.run_until(100)
    soak.add_event("node-n1")
    soak.run_until(500)
    result = evaluate_events(soak.build_evidence(stopped=True))
    assert (result.reasons, len(result.timeline)) == ((), 1)
    assert "from 00:05:25 UTC to 00:08:20 UTC" in find_text(result, "soak-events-before-stop")
    soak.silent.add("n1")
    soak.run_until(1000)
    (reason,) = evaluate_events(soak.build_evidence(stopped=True)).reasons
    assert "on n1 are unknown from 00:05:25 UTC" in reason


@pytest.mark.parametrize(
    ("reason", "topic"), [(StopReason.STALE, "soak_host_poll"), (StopReason.OPERATOR, "soak_api_poll")]
)
def test_stopped_soak_polls_once_and_only_after_the_kill(soak, reason, topic):
    soak.run_until(100)
    soak.facts.clear()
    soak.at_s = 1000
    soak.observe(soak.story.request_stop(reason).state)
    assert not soak.facts
    for state in [soak.story.report_proofs().tick().state] * 2:
        soak.observe(state)
    assert [fact.topic for fact in soak.facts] == [topic]


def test_hung_host_neither_blocks_the_controller_nor_piles_up_polls(soak, monkeypatch):
    monkeypatch.setattr(events_collector, "start_collector", start_collector)
    entered, released = threading.Event(), threading.Event()

    def connect(host):
        entered.set()
        assert released.wait(30)
        return soak.connect(host)

    soak.collector.connect = connect
    soak.run_until(START_S)
    assert entered.wait(30)
    soak.run_until(1000)
    released.set()
    assert wait_for_collectors(30)
    assert soak.logins.count("n1") == 1


def test_flood_of_context_is_bounded_and_hides_no_failure(soak):
    soak.run_until(100)
    for reason in ("Evicted", "SystemOOM", "NodeNotReady") * 400:
        soak.add_event("node-idle", reason)
    soak.run_until(200)
    soak.add_event("node-n1")
    result = evaluate_phase(soak.finish())
    assert (result.verdict, len(result.events), result.events[-1].host) == (Verdict.FAIL, 100, "n1")
    assert "leaves out 1101" in find_text(result, "soak-events-left-out")
    assert len(json.dumps([fact.data for fact in soak.facts])) < 30_000


def test_timeline_has_one_event_per_election_and_flap():
    times = list(map(float, range(240)))
    evidence = build_soak(
        build_series("etcd_is_leader", "n1", {at: float(at < 100) for at in times}),
        build_series("etcd_is_leader", "n2", {at: float(at > 100) for at in times}),
        build_series("etcd_leader_changes_count", "n1", {at: float(at == 102) for at in times}),
        build_ready_series("n1", 50.0, 150.0, 151.0, 152.0),
    )
    events = evaluate_phase(replace(evidence, anchor_unix_s=1000.0)).events
    assert [(event.at_unix_s, event.kind, event.host, event.is_context) for event in events] == [
        (1050, EventKind.API_UNREADY, "n1", True),
        (1101, EventKind.LEADER_CHANGE, "n2", False),
        (1150, EventKind.API_UNREADY, "n1", False),
    ]


@pytest.mark.parametrize(
    ("host", "code"),
    [("idle", "pressure-rise-context"), ("cp", "pressure-rising")],
)
def test_rising_pressure_is_context_only_on_an_unloaded_worker(soak, host, code):
    rising = build_series("psi_cpu_some_ratio", host, {float(at): at / 4000 for at in range(2000)})
    evidence = replace(soak.finish(2000), series={(rising.signal, host): rising})
    assert [finding.code for finding in evaluate_phase(evidence).findings if "tasks on" in finding.text] == [code]


def test_host_script_reads_the_local_kernel(soak):
    def run(argv, deadline_s):
        return Completed(0, subprocess.run(argv, capture_output=True, check=True).stdout, b"", 0.1)

    poller = HostPoller([HOSTS["cp"]], lambda _: SimpleNamespace(run=run, close=lambda: None), soak, START_S)
    assert poller.poll(lambda: False).pending == ()


@pytest.mark.parametrize(
    ("params", "more_workers", "shares"),
    [
        ({"load": "20%", "bytes": "128MiB"}, 0, "11% of the nodes' CPU and 3.1% of their memory"),
        ({"load": "100%", "bytes": "2GiB"}, 198, "on 2 of 200 nodes"),
        ({"load": "100%", "bytes": "128MiB"}, 0, None),
        ({"load": "20%", "bytes": "2GiB"}, 0, None),
    ],
)
def test_load_is_light_if_both_its_shares_of_the_usable_workers_are_small(soak, params, more_workers, shares):
    soak.get_node_status("node-idle")["conditions"][1]["status"] = "False"
    for index in range(more_workers):
        soak.kube.api.add_node(f"worker-{index}")
    result = evaluate_phase(replace_step(soak.finish(), params=params))
    assert (result.verdict, "light load" in result.measured) == (Verdict.PASS, shares is not None)
    assert shares is None or shares in find_text(result, "soak-light-load")


def test_i4_unknown_node_size_is_reported_as_unknown(soak):
    del soak.get_node_status("node-n1")["allocatable"]
    assert evaluate_phase(soak.finish()).measured.startswith("stable over 180 s, node sizes unknown")
