"""The real controller, launcher, pacer and job watcher in virtual time, on a fake API with kubelets and guards."""

import math
import queue
import threading
import uuid
from dataclasses import dataclass, replace

from stressor.access.kube.capacity import FreeResources
from stressor.access.kube.parse import parse_pod
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.outcomes import HostProof, HostState
from stressor.base.model.plans import Phase, Suite
from stressor.base.model.signals import ProbeVerb, ProbeWindow, Sample, SignalSpec, SignalSubject
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import handle_event, start_run
from stressor.engine.controller.schedule import build_plan
from stressor.lab.simulation.scenarios import FSYNC_GATE
from stressor.load.plan.levels import resolve_levels
from stressor.load.run.job_watcher import JobWatcher
from stressor.load.run.launcher import LoadLauncher
from stressor.load.run.pacing.paced_step import PacerContext
from stressor.load.run.pacing.pod_pacer import PodPacer
from stressor.measure.pod_startup import PodStartupRecorder
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.results.phases import evaluate_phases
from stressor.measure.workloads.base.scaling import UsableResources
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.support.journals import build_effect_item, build_event_item, build_journal

NODES = ("n1", "n2")
TICK_S = 0.25
NO_ADDRESS = "failed to setup network for sandbox: no IP addresses available in range set"
NO_ADDRESS_EVENT = "Failed to create pod sandbox: rpc error: code = Unknown desc = " + NO_ADDRESS.replace(
    "sandbox", f'sandbox "{"9a" * 32}"'
)


@dataclass
class ClusterModel:
    """`setups_per_s` and `addresses` are the network plug-in's, per node. `creations_per_s` is the Job controller's.

    `bindings_per_s` is the scheduler's.
    Without `has_guard_view`, no scan finds a pod. Admission removes the marks of pods after the first `marked_pods`.
    For `teardown_s` after a pod's process has ended, the API shows it as running, even if its Job is deleted.
    """

    setups_per_s: float = math.inf
    addresses: float = math.inf
    creations_per_s: float = math.inf
    bindings_per_s: float = math.inf
    start_s: float = 1.0
    slots: int = 110
    has_guard_view: bool = True
    marked_pods: float = math.inf
    teardown_s: float = 0.0


@dataclass
class SimPod:
    job: dict
    name: str
    node: str
    create_s: float
    api_object: dict | None = None
    bind_s: float = 0.0
    start_s: float | None = None
    end_s: float = math.inf
    is_running: bool = False
    has_address: bool = False


class KubeletApi(MemoryApi):
    """Pods are created, set up, started and ended over time, and obey the entry point's two deadlines."""

    def __init__(self, clock, model, nodes):
        super().__init__()
        self.clock, self.model, self.nodes = clock, model, nodes
        self.pods, self.changed, self.starts_s, self.created_jobs = [], [], [], []
        self._terminating, self.ends_s = [], []
        self.created_pods = self.most_on_a_node = 0
        self._scheduler_free_s = 0.0
        self._creator_free_s, self._plugin_free_s = 0.0, dict.fromkeys(nodes, 0.0)
        for node in self.nodes:
            self.add_node(node)
            self.objects[f"/api/v1/nodes/{node}"]["status"]["allocatable"]["pods"] = str(model.slots)

    def _start_pod(self, job, name):
        if name in ("pod", "0"):
            self.created_jobs.append((self.clock.now_s(), job))
        job["status"] = {}
        if self.model.creations_per_s:
            self._creator_free_s = max(self._creator_free_s, self.clock.now_s()) + 1 / self.model.creations_per_s
            node = job["spec"]["template"]["spec"]["nodeSelector"]["kubernetes.io/hostname"]
            self.pods.append(SimPod(job, name, node, self._creator_free_s))

    def _remove_pods(self, job_name):
        for pod in list(self.pods):
            if pod.is_running and pod.job["metadata"]["name"] == job_name:
                self.end_pod(pod, 143)
        super()._remove_pods(job_name)
        for _, path, api_object in self._terminating:
            self.objects[path] = api_object
        self.pods = [pod for pod in self.pods if pod.job["metadata"]["name"] != job_name]

    def advance(self):
        now_s = self.clock.now_s()
        for pod in list(self.pods):
            if pod.api_object is None and now_s >= pod.create_s:
                self._create(pod)
            if pod.api_object is not None and pod.start_s is None and now_s >= pod.bind_s:
                self._set_up(pod)
            if pod.start_s is not None and not pod.is_running and now_s >= pod.start_s:
                self._run_entry_point(pod)
            if pod.is_running and now_s >= pod.end_s:
                self.end_pod(pod, 0)
        while self._terminating and self._terminating[0][0] <= now_s:
            self.objects.pop(self._terminating.pop(0)[1])
        for node in self.nodes:
            self.most_on_a_node = max(self.most_on_a_node, sum(pod.node == node for pod in self.pods))

    def _create(self, pod):
        super()._start_pod(pod.job, pod.name)
        meta = pod.job["metadata"]
        pod.api_object = self.objects[f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}-{pod.name}"]
        self.created_pods += 1
        pod.api_object["metadata"]["uid"] = str(uuid.UUID(int=self.created_pods))
        pod.job["status"] = {"active": 1}
        if self.created_pods > self.model.marked_pods:
            pod.api_object["spec"]["containers"] = [{"name": "load"}]
        pod.bind_s = self._scheduler_free_s = max(self._scheduler_free_s, pod.create_s) + 1 / self.model.bindings_per_s
        if pod.bind_s > self.clock.now_s():
            del pod.api_object["spec"]["nodeName"]
        self._set_status(pod, "Pending", {"waiting": {"reason": "ContainerCreating"}})

    def _set_up(self, pod):
        if "nodeName" not in pod.api_object["spec"]:
            pod.api_object["spec"]["nodeName"] = pod.node
            self.changed.append(pod.api_object)
        meta = pod.api_object["metadata"]
        if sum(other.has_address and other.node == pod.node for other in self.pods) >= self.model.addresses:
            involved = {"kind": "Pod", "name": meta["name"]}
            event = {"reason": "FailedCreatePodSandBox", "message": NO_ADDRESS_EVENT, "involvedObject": involved}
            path = f"/api/v1/namespaces/{meta['namespace']}/events"
            self.add_object(path, {"kind": "Event", "metadata": {"name": meta["name"]}, **event})
            return
        begin_s = max(self._plugin_free_s[pod.node], pod.bind_s)
        self._plugin_free_s[pod.node] = begin_s + 1 / self.model.setups_per_s
        pod.has_address, pod.start_s = True, self._plugin_free_s[pod.node] + self.model.start_s

    def _run_entry_point(self, pod):
        (container,) = pod.job["spec"]["template"]["spec"]["containers"]
        env = {variable["name"]: variable["value"] for variable in container["env"]}
        if int(self.clock.unix_s()) > int(env["STRESSOR_START_BY"]):
            self.end_pod(pod, 78)
            return
        end_by_s = int(env["STRESSOR_END_BY"]) - self.clock.epoch_s
        command = container["command"]
        run_s = command[command.index("--timeout") + 1].rstrip("s") if "--timeout" in command else command[-1]
        pod.is_running, pod.end_s = True, min(self.clock.now_s() + int(run_s), end_by_s)
        self.starts_s.append(self.clock.now_s())
        self._set_status(pod, "Running", {"running": {}})

    def end_pod(self, pod, exit_code, **status):
        self.pods.remove(pod)
        self.ends_s.append(self.clock.now_s())
        if self.model.teardown_s:
            meta = pod.api_object["metadata"]
            path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}"
            self._terminating.append((self.clock.now_s() + self.model.teardown_s, path, pod.api_object))
            return
        self._set_status(pod, "Failed" if exit_code else "Succeeded", {"terminated": {"exitCode": exit_code}}, **status)

    def _set_status(self, pod, phase, state, **status):
        ready = {"type": "Ready", "status": str(phase == "Running")}
        containers = [{"name": "load", "state": state}]
        pod.api_object["status"] = {"phase": phase, "conditions": [ready], "containerStatuses": containers, **status}
        self.changed.append(pod.api_object)

    def list_running(self, node):
        return [pod for pod in self.pods if pod.is_running and pod.node == node and self.model.has_guard_view]


class VirtualHalt(threading.Event):
    """Waiting lets a step that is over delete its last Jobs, as its thread would. Otherwise it only takes time."""

    def __init__(self, clock, steps):
        super().__init__()
        self.clock, self.steps = clock, steps

    def wait(self, timeout=None):
        if self.steps and self.steps[-1].is_closed and not self.steps[-1].is_done:
            self.steps[-1].advance()
        else:
            self.clock.advance(timeout)
        return self.is_set()


def plan_paced_phase(kind, slots=110, **changes):
    return plan_paced_phases((replace(Phase("p", kind, NODES, 20.0, 140.0), **changes),), slots)


def plan_paced_phases(phases, slots=110):
    usable = dict.fromkeys(NODES, UsableResources(free=FreeResources(1.9, 4 * 2**30, slots)))
    cp = Host("cp", (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url="simulated", apiserver_url="simulated")
    inventory = Inventory("c", (cp, *(Host(node, (), frozenset({Role.WORKER})) for node in NODES)))
    signals = (SignalSpec(FSYNC_GATE.signal, SignalSubject.ETCD, 1.0, "fsync latency"),)
    suite = Suite("s", 2.0, tuple(resolve_levels(phase, usable) for phase in phases))
    plan = build_plan(suite, inventory, run="r1", image="load:1", signals=signals, safety_gates=(FSYNC_GATE,))
    return replace(plan, probe_rate_per_s=10.0, probe_write_phases=tuple(plan.ramps)) if plan.ramps else plan


class PacedRun:
    """With `is_hung`, the controller handles nothing. With `holds_requests`, the pacer's requests wait in `held`."""

    UNRECORDED_EVENTS = (ev.Tick, ev.GuardAcknowledged, ev.SampleTaken)

    def __init__(self, kind, model=None, **changes):
        model = model or ClusterModel()
        self._start_plan(plan_paced_phase(kind, model.slots, **changes), model, NODES)

    def _start_plan(self, plan, model, nodes):
        self.plan, self.clock = plan, ManualClock()
        self.api, self.events = KubeletApi(self.clock, model, nodes), queue.SimpleQueue()
        self.items, self.effects, self.handled = [(0.0, "note.Plan", self.plan)], [], []
        self.steps, self.held, self.finish = [], [], None
        self.is_hung = self.holds_requests = False
        self.has_watch = self.has_lists = True
        self.fsync_s, self.writes_s = 0.005, [0.015] * 6
        shared = (self.plan, self.clock, self.events)
        kube, halted = FakeKube(self.api), VirtualHalt(self.clock, self.steps)
        self.pacer = PodPacer(PacerContext(*shared, kube, str, self.record_fact, halted, self.start_thread))
        self.launcher = LoadLauncher(*shared, self, self, kube, str, halted=halted, pod_pacer=self.pacer)
        observers = (self.pacer.add_list, self.pacer.add_watched_pod)
        self.watcher = JobWatcher(*shared, kube, str, lambda *_: None, self.record_fact, *observers)
        self._expected = self.watcher.list_expected_jobs()
        self._startups = PodStartupRecorder(self.plan, kube, str, self.record_fact)
        self.state, effects = start_run(self.plan, TRAITS_BY_KIND)
        self._execute(effects)

    def sync(self, timeout_s):
        return True

    def find_unresponsive_hosts(self, hosts, deadline_s):
        return ()

    def record_fact(self, step, topic, data):
        self.items.append((self.clock.now_s(), "note.Fact", {"step": step, "topic": topic, "data": data}))

    def start_thread(self, work, name):
        if name == "pods":
            self.steps.append(work.args[0])
        elif self.holds_requests or name == "pod-watch":
            self.held.append(work)
        else:
            work()
        return True

    def run_for(self, span_s):
        until_s = self.clock.now_s() + span_s
        return self.run_until(lambda: self.clock.now_s() >= until_s)

    def run_to_end(self):
        return self.run_until(lambda: False)

    def run_until(self, is_reached):
        while self.finish is None and not is_reached():
            assert self.clock.now_s() < self.plan.deadline_s
            self._tick()
        return self

    def list_effects(self, kind):
        return [(at_s, effect) for at_s, effect in self.effects if isinstance(effect, kind)]

    def list_events(self, kind):
        return [event for event in self.handled if isinstance(event, kind)]

    def list_objects(self, kind):
        return [api_object for api_object in self.api.objects.values() if api_object["kind"] == kind]

    def evaluate(self):
        (result,) = evaluate_phases(build_journal(self.items))
        return result

    def _tick(self):
        self.clock.advance(TICK_S)
        now_s = self.clock.now_s()
        if not self.is_hung:
            self.events.put(ev.Tick(now_s, 0.0))
        if now_s % 1 == 0:
            self._report_health(now_s)
        self._handle_events()
        self._advance_steps()
        self.api.advance()
        for pod in self.api.changed if self.has_watch and self.steps and self.steps[-1].pacing.needs_watch else ():
            self.steps[-1].add_watched_pod(now_s, parse_pod(pod))
        self.api.changed.clear()
        if now_s % 1 == 0 and self.has_lists:
            self.watcher.poll_pods(self._expected, self._startups)
        self._advance_steps()
        self._handle_events()

    def _advance_steps(self):
        for step in self.steps:
            if not step.is_done:
                step.advance()

    def _report_health(self, now_s):
        for host in self.plan.guarded:
            self.events.put(ev.GuardAcknowledged(now_s, host, "beat", 0.01))
        self.events.put(ev.SampleTaken(now_s, Sample(now_s, FSYNC_GATE.signal, "cp", self.fsync_s)))
        if self.plan.probe_rate_per_s:
            window = ProbeWindow("cp", ProbeVerb.WRITE, now_s - 1, now_s, count_by_bucket(self.writes_s))
            self.events.put(ev.ProbeMeasured(now_s, (window,)))

    def _handle_events(self):
        while not self.is_hung and not self.events.empty():
            event = self.events.get()
            self.state, effects = handle_event(self.state, event)
            if not isinstance(event, self.UNRECORDED_EVENTS):
                self.handled.append(event)
                self.items.append(build_event_item(event))
            self.watcher.monitor.observe_event(self.state, event, effects)
            self._execute(effects)

    def _execute(self, effects):
        now_s = self.clock.now_s()
        for effect in effects:
            if not isinstance(effect, fx.SendHeartbeat | fx.GrantProbe):
                self.effects.append((now_s, effect))
                self.items.append(build_effect_item(now_s, effect))
                self._execute_one(effect, now_s)

    def _execute_one(self, effect, now_s):
        match effect:
            case fx.ArmGuards():
                for host in effect.hosts:
                    self.events.put(ev.GuardArmed(now_s, host, ()))
            case fx.StartLoad():
                self.launcher.start(effect)
                assert self.launcher.idle.wait(10.0)
            case fx.GrantRequests():
                self.launcher.grant(effect)
            case fx.WatchLoad():
                for host in effect.hosts:
                    self.events.put(ev.LoadSeen(now_s, host, len(self.api.list_running(host)), ()))
            case fx.StopLoad():
                self.launcher.halted.set()
                self._prove(self.plan.guarded, kills=True)
            case fx.EndStep() | fx.ProveClean():
                self._prove(effect.hosts, kills=isinstance(effect, fx.EndStep))
            case fx.KillOverSsh():
                self._prove((effect.host,), kills=True)
            case fx.CleanUp():
                # The API fails to suspend anything, so that only the deadlines bound late pods.
                self.events.put(ev.CleanupDone(now_s, False, ""))
            case fx.Finish():
                self.finish = effect

    def _prove(self, hosts, *, kills):
        for host in hosts:
            running = self.api.list_running(host)
            proof = HostProof(host, HostState.SURVIVORS if running else HostState.CLEAN, took_s=0.0)
            if kills and running:
                proof = replace(proof, state=HostState.STOPPED, stopped=len(running))
                for pod in running:
                    self.api.end_pod(pod, 137)
            self.events.put(ev.HostProven(self.clock.now_s(), proof))
