"""Start a step's load: sync the journal, confirm that every guard answers, and only then call the API.

Each start runs in a thread and produces one event: LoadCreated, or StartDropped with the number of Jobs that may exist.
A stop takes effect before the next batch; Jobs already in flight are handled by late-load killing and cleanup. If the
load has a server, its Job starts first and the clients wait for its address. A step's parts start before its
own load. A step with paced pods is only prepared here; `run.pacing.pod_pacer` creates its Jobs as they are granted.
Of a step with a fill, only that is prepared. The controller starts the rest when the fill is done.
"""

import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus
from typing import Protocol

from stressor.access.kube.api import NO_DRY_RUN
from stressor.access.kube.job import (
    NEIGHBOURS,
    PEER,
    SERVICE,
    LoadRequirements,
    Manifest,
    build_job_manifest,
    build_job_name,
    build_namespace_manifests,
    build_run_annotations,
    build_service_manifest,
)
from stressor.access.kube.metadata import describe_rejection_remedy
from stressor.access.kube.model import Kube, KubeRefused, PodFacts
from stressor.access.kube.pod_admission import PodAdmission
from stressor.access.kube.pull_secret import PullSecret
from stressor.access.kube.taints import list_tolerations
from stressor.access.kube.throttling import get_poll_delay_s, repeat_while_throttled
from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.base.common.clock import Clock
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Taint
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.parts import expand_parts, find_fill_part, find_paced_part, list_part_steps
from stressor.engine.controller.rate_limit import is_gateway_client
from stressor.engine.controller.schedule import START_MARGIN_S, compute_load_bounds_unix_s
from stressor.load.run.load_creation import CreationAttempts, PacedOrder, format_neighbours, split_batches, split_waves
from stressor.measure.registry import (
    TRAITS_BY_KIND,
    count_step_jobs,
    count_step_pods,
    get_workload,
    is_podless_step,
    size_pod,
)
from stressor.measure.workloads.base.need_params import get_node_params

START_AGE_LIMIT_S = 2.0
"""An older start effect is dropped, because the state that it was based on may have changed."""
API_DEADLINE_S = 5.0
THROTTLED_LIMIT_S = 40.0
"""From the start request: how long throttled requests are repeated. It covers the longest Retry-After, and is below the
controller's limit for a start."""
PEER_LIMIT_S = 30.0
"""Time for the server pod to run and get an address. A slow kubelet has taken this long."""
NEIGHBOURS_LIMIT_S = 30.0
"""From the start request: how long the launcher waits for the neighbours. The other loads must still start."""
PEER_PERIOD_S = 1.0
PEER_DEADLINE_S = 2.0
PART_BURST_LIMIT_S, PARTS_LIMIT_S = 20.0, 40.0
"""From the start request: how long the launcher waits for a part's burst of pods, and for all pods of a step with
parts. Both are below the controller's limit for a start. Later pods may still start."""
JOB_EXIT_MARGIN_S = 10.0
"""Time for the last pod to exit and for the Job controller to notice."""


class SyncableJournal(Protocol):
    def sync(self, timeout_s: float) -> bool: ...


class GuardPinger(Protocol):
    """Sends a request to guards and waits for their answers."""

    def find_unresponsive_hosts(self, hosts: tuple[str, ...], deadline_s: float) -> tuple[str, ...]: ...


class HostLoadStarter(Protocol):
    """Starts load that does not run in a pod. Returns an error message, or None."""

    def start(self, step: Step, node: str, halted: threading.Event, requested_unix_s: float) -> str | None: ...


class RequestLoadStarter(HostLoadStarter, Protocol):
    """Starts API request load, which sends nothing before it is granted."""

    def grant(self, effect: fx.GrantRequests) -> None: ...


class PacedLoadStarter(Protocol):
    """Starts a step with paced pods, which creates no Job before it is granted. Returns an error message, or None."""

    def start(self, step: Step, build_manifest: Callable[[PacedOrder], Manifest]) -> str | None: ...

    def grant(self, effect: fx.GrantRequests) -> None: ...


class StartAbandonedError(Exception): ...


@dataclass(slots=True)
class LoadLauncher:
    """Starts the steps of one plan on behalf of `owner`. The first stop sets `halted` permanently (I3).

    `host_load`, `api_load` and `etcd_write_load` are None if the plan has no such load.
    """

    plan: Plan
    clock: Clock
    events: EventQueue
    journal: SyncableJournal
    guards: GuardPinger
    kube: Kube
    hostname: Callable[[str], str]
    owner: str = "-"
    halted: threading.Event = field(default_factory=threading.Event)
    host_load: HostLoadStarter | None = None
    api_load: RequestLoadStarter | None = None
    etcd_write_load: RequestLoadStarter | None = None
    taints: Mapping[str, tuple[Taint, ...]] = field(default_factory=dict)
    """By hostname label."""
    notify: Callable[[str], None] = lambda _: None
    """Receives notes for the operator."""
    pull_secret: PullSecret | None = None
    open_watch: Callable[[Step, threading.Event], None] = lambda step, halted: None
    """Called before a step's first Job is created."""
    pod_pacer: PacedLoadStarter | None = None
    idle: threading.Event = field(default_factory=threading.Event, init=False)
    _has_namespace: bool = field(default=False, init=False)
    _service_address: str = field(default="", init=False)
    _namespace_lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _admission: PodAdmission = field(init=False)

    def __post_init__(self) -> None:
        self._admission = PodAdmission(self.kube, API_DEADLINE_S, self.notify, self.pull_secret)
        self.idle.set()

    def start(self, effect: fx.StartLoad) -> None:
        """Start the step's load in a thread."""
        self.idle.clear()
        if not try_start_thread(partial(self._launch_and_report, effect), "start"):
            self.idle.set()
            self.events.put(self._build_dropped_event(effect, NO_THREAD, ()))

    def grant(self, effect: fx.GrantRequests) -> None:
        """Forward a request grant without blocking."""
        drivers = (self.pod_pacer,) if effect.is_churn else (self.api_load, self.etcd_write_load, self.pod_pacer)
        for driver in drivers:
            if driver is not None and not self.halted.is_set():
                driver.grant(effect)

    def _launch_and_report(self, effect: fx.StartLoad) -> None:
        try:
            self.events.put(self._launch_step(effect))
        finally:
            self.idle.set()

    def _launch_step(self, effect: fx.StartLoad) -> ev.Event:
        attempts = CreationAttempts()
        try:
            self._check_preconditions(effect)
            self._repeat_while_throttled(effect, self.ensure_namespace)
            fill = find_fill_part(effect.step)
            steps = (fill,) if fill else (*_order_parts(effect.step), effect.step)
            loads = [replace(effect, step=step) for step in steps]
            for load in loads:
                self._repeat_while_throttled(effect, partial(self._dry_run_job, load))
            self._repeat_while_throttled(effect, partial(self._check_pod_priorities, steps))
            self._repeat_while_throttled(effect, partial(self._ensure_service, steps))
            self.open_watch(effect.step, self.halted)
            for load in loads:
                self._start_load(load, attempts)
            pods = 1 if fill else self._count_pods_per_node(effect)
            return ev.LoadCreated(self.clock.now_s(), effect.step.index, pods)
        except (StartAbandonedError, KubeError, RuntimeError) as error:
            # RuntimeError: no thread could be started for a request.
            return self._build_dropped_event(effect, str(error), attempts.list_nodes())

    def _start_load(self, effect: fx.StartLoad, attempts: CreationAttempts) -> None:
        """Start the step's own load or a part. Each node on which load may then exist is added to `attempts`."""
        step = effect.step
        if get_workload(step.kind).pacing is not None:
            self._start_paced_pods(effect)
            return
        is_podless = is_podless_step(step)
        if step.part and is_podless:
            # It sends nothing until it is granted.
            attempts = CreationAttempts()
        addresses: dict[str, str] = {}
        waves = split_waves(step.nodes, get_workload(step.kind).get_requirements(step.params))
        for number, wave in enumerate(waves):
            if number:
                addresses |= self._wait_for_addresses(effect, waves[number - 1])
            for nodes in ((node,) for node in wave) if is_podless else split_batches(wave):
                self._raise_if_halted()
                attempts.create_batch(nodes, partial(self._create_load, effect, addresses=addresses))
        if step.part and _count_pods(step) > 1:
            # The other parts must not queue behind this burst.
            self._wait_for_pods((step,), effect.issued_at_s + PART_BURST_LIMIT_S)
            self._verify_guards()

    def _start_paced_pods(self, effect: fx.StartLoad) -> None:
        if self.pod_pacer is None:
            raise StartAbandonedError("no driver is configured for this load")
        if error := self.pod_pacer.start(effect.step, partial(self._build_paced_manifest, effect)):
            raise StartAbandonedError(error)

    def _count_pods_per_node(self, effect: fx.StartLoad) -> int:
        """Return 1 only if no pod can start on a node after its guard has seen load.

        A guard cannot tell the parts apart, so the API must show that all their pods have started. The controller
        itself tracks until when a paced part's may start.
        """
        churn = find_paced_part(effect.step, TRAITS_BY_KIND)
        loads = [load for load in expand_parts((effect.step,)) if not is_podless_step(load) and load != churn]
        # After a fill, the guards see load at once, whether or not this step's own pods have started.
        follows_fill = any(step.index == effect.step.index and step.has_fill for step in self.plan.steps)
        if len(loads) <= 1 and not follows_fill:
            return _count_pods(effect.step)
        if self._wait_for_pods(loads, effect.issued_at_s + PARTS_LIMIT_S):
            return 1
        return sum(map(_count_pods, loads))

    def _wait_for_pods(self, loads: Sequence[Step], until_s: float) -> bool:
        """Return whether the containers of all these loads started in time. Raises StartAbandonedError."""
        expected = Counter(
            {
                build_job_name(self.plan.run, load.index, self.hostname(node), load.part): _count_pods(load)
                for load in loads
                for node in load.nodes
            }
        )
        while self.clock.now_s() < until_s:
            pods = (pod for pod in self._list_pods(until_s) if pod.is_owned_by_job)
            if Counter(pod.job for pod in pods if pod.container_state == "running") >= expected:
                return True
            self.halted.wait(PEER_PERIOD_S)
            self._raise_if_halted()
        return False

    def _build_dropped_event(self, effect: fx.StartLoad, reason: str, nodes: tuple[str, ...]) -> ev.StartDropped:
        others = () if nodes == effect.step.nodes[: len(nodes)] else nodes
        return ev.StartDropped(self.clock.now_s(), effect.step.index, reason, len(nodes), others)

    def _check_preconditions(self, effect: fx.StartLoad) -> None:
        if not self.journal.sync(START_AGE_LIMIT_S):
            raise StartAbandonedError("the journal could not be synced to disk")
        self._verify_guards()
        age_s = self.clock.now_s() - effect.issued_at_s
        if age_s > START_AGE_LIMIT_S:
            raise StartAbandonedError(f"the start request is {age_s:.1f} s old (limit {START_AGE_LIMIT_S:g} s)")
        self._raise_if_halted()

    def _verify_guards(self) -> None:
        silent = self.guards.find_unresponsive_hosts(self.plan.guarded, START_AGE_LIMIT_S)
        if silent:
            raise StartAbandonedError(f"the guard of {', '.join(silent)} did not answer")

    def _raise_if_halted(self) -> None:
        if self.halted.is_set():
            raise StartAbandonedError("the run was stopped")

    def _repeat_while_throttled(self, effect: fx.StartLoad, request: Callable[[], object]) -> None:
        remaining_s = effect.issued_at_s + THROTTLED_LIMIT_S - self.clock.now_s()
        repeat_while_throttled(request, remaining_s, self._wait_for_repeat)

    def _wait_for_repeat(self, wait_s: float) -> None:
        """Wait, and then check again that load may start (I1, I3)."""
        due_s = self.clock.now_s() + wait_s
        self.halted.wait(wait_s)
        try:
            self._raise_if_halted()
            self._verify_guards()
            # A process that was suspended meanwhile may not have noticed an abort yet.
            late_s = self.clock.now_s() - due_s
            if late_s > START_AGE_LIMIT_S:
                raise StartAbandonedError(f"the wait ended {late_s:.1f} s late (limit {START_AGE_LIMIT_S:g} s)")
            self._raise_if_halted()
        except StartAbandonedError as error:
            # It stays a refusal, which tells the controller that the Job does not exist.
            message = f"a throttled request was not repeated: {error}"
            raise KubeRefused(message, HTTPStatus.TOO_MANY_REQUESTS) from error

    def ensure_namespace(self) -> None:
        """Create the namespace before the first load or probe request. Thread-safe. Raises KubeError."""
        with self._namespace_lock:
            if not self._has_namespace:
                self._create_namespace()

    def _create_namespace(self) -> None:
        steps = expand_parts(self.plan.steps)
        needs = [get_workload(s.kind).get_requirements(s.params) for s in steps]
        manifests = build_namespace_manifests(
            run=self.plan.run,
            namespace=self.plan.namespace,
            jobs=count_step_jobs(steps),
            host_path=any(need.host_path for need in needs),
            host_network=any(need.host_network for need in needs),
            pods=count_step_pods(steps),
            services=int(any(need.has_service for need in needs)),
            annotations=self._build_annotations(),
        )
        manifests += self._admission.build_bindings(self.plan.run, self.plan.namespace, needs)
        self.kube.apply_namespace(manifests, deadline_s=API_DEADLINE_S)
        # The Secret is the last request. A repeat could not adopt it, because the run's role may not read it.
        if secrets := self._admission.build_secrets(self.plan.run, self.plan.namespace):
            self.kube.apply_namespace(secrets, deadline_s=API_DEADLINE_S)
        self._has_namespace = True

    def _ensure_service(self, loads: Sequence[Step]) -> None:
        """Create the run's Service before the first load that calls it. Raises KubeError."""
        is_needed = any(get_workload(load.kind).get_requirements(load.params).has_service for load in loads)
        if is_needed and not self._service_address:
            manifest = build_service_manifest(self.plan.run, self.plan.namespace)
            self._service_address = self.kube.create_service(manifest, deadline_s=API_DEADLINE_S)

    def _build_annotations(self) -> Mapping[str, str]:
        end_unix_s = self.clock.unix_s() + self.plan.deadline_s - self.clock.now_s()
        return build_run_annotations(
            run=self.plan.run,
            owner=self.owner,
            end=time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(end_unix_s)),
            abort_command=f"stressor abort --run {self.plan.run}",
        )

    def _wait_for_addresses(self, effect: fx.StartLoad, nodes: Sequence[str]) -> dict[str, str]:
        """Return the addresses of the running pods on `nodes`. Only the server's is required: without a neighbour's,
        one link goes untested.

        Checks the guards again, because more load starts with the next pod (I1). Raises StartAbandonedError.
        """
        step, addresses = effect.step, dict[str, str]()
        is_server = step.nodes[0] in nodes
        nodes_by_job = {build_job_name(self.plan.run, step.index, self.hostname(n), step.part): n for n in nodes}
        end_s = self.clock.now_s() + PEER_LIMIT_S if is_server else effect.issued_at_s + NEIGHBOURS_LIMIT_S
        while self.clock.now_s() < end_s:
            for pod in self._list_pods(end_s):
                if pod.job in nodes_by_job and is_server and pod.has_load_ended:
                    raise StartAbandonedError(f"the server pod on {nodes[0]} has exited")
                if pod.job in nodes_by_job and pod.container_state == "running" and pod.ip:
                    addresses[nodes_by_job[pod.job]] = pod.ip
            if len(addresses) == len(nodes):
                break
            self.halted.wait(PEER_PERIOD_S)
            self._raise_if_halted()
        if is_server and not addresses:
            raise StartAbandonedError(f"the server pod on {nodes[0]} had no address within {PEER_LIMIT_S:g} s")
        self._verify_guards()
        return addresses

    def _list_pods(self, until_s: float) -> tuple[PodFacts, ...]:
        """Return no pods if the API fails; the caller retries until `until_s`."""
        try:
            return self.kube.list_pods(self.plan.run, self.plan.namespace, deadline_s=PEER_DEADLINE_S)
        except KubeError as error:
            self.halted.wait(min(get_poll_delay_s(error), until_s - self.clock.now_s()))
            return ()

    def _dry_run_job(self, effect: fx.StartLoad) -> None:
        """Dry-run the step's first Job and its pod. Load whose marks admission removes could not be found again.

        If a webhook does not support dry runs, only the stored Job can be checked. Raises StartAbandonedError.
        """
        if is_podless_step(effect.step):
            return
        first = self._build_manifest(effect, effect.step.nodes[0], {})
        (dry_run,) = self.kube.dry_run((first,), deadline_s=API_DEADLINE_S)
        dry_run.raise_if_throttled()
        if dry_run.accepted is False and not dry_run.is_rewritten:
            remedy = describe_rejection_remedy("Job")
            raise StartAbandonedError(f"the dry run of the load's Job was rejected: {dry_run.message}: {remedy}")
        if not dry_run.accepted and NO_DRY_RUN not in dry_run.message:
            raise StartAbandonedError(dry_run.message)
        self._admission.report_unknown_fields(dry_run)
        needs = get_workload(effect.step.kind).get_requirements(effect.step.params)
        self._admission.dry_run_pod(first, may_wait=needs.may_wait)
        self._admission.report_network_policies(self.plan.namespace, needs)

    def _check_pod_priorities(self, loads: Sequence[Step]) -> None:
        """Pods come and go, so this repeats preflight's check before each step (I13). Raises StartAbandonedError."""
        hostnames = [self.hostname(node) for load in loads if not is_podless_step(load) for node in load.nodes]
        if not hostnames:
            return
        refusals = self._admission.find_refused_nodes()
        for hostname in hostnames:
            if hostname in refusals:
                raise StartAbandonedError(refusals[hostname])

    def _create_load(self, effect: fx.StartLoad, node: str, addresses: Mapping[str, str]) -> None:
        if is_podless_step(effect.step):
            self._start_on_host(effect.step, node, self._get_requested_unix_s(effect))
        else:
            job = self._build_manifest(effect, node, addresses)
            self._repeat_while_throttled(effect, partial(self.kube.create_job, job, deadline_s=API_DEADLINE_S))

    def _get_requested_unix_s(self, effect: fx.StartLoad) -> float:
        return self.clock.unix_s() - self.clock.now_s() + effect.issued_at_s

    def _build_manifest(self, effect: fx.StartLoad, node: str, addresses: Mapping[str, str]) -> Manifest:
        step = replace(effect.step, params=get_node_params(effect.step.params, node))
        needs = size_pod(step)
        start_by, end_by = compute_load_bounds_unix_s(self._get_requested_unix_s(effect), step.deadline_s)
        job = build_job_manifest(
            run=self.plan.run,
            namespace=self.plan.namespace,
            image=self.plan.image,
            step=step,
            node=self.hostname(node),
            argv=_build_pod_command(step, node, addresses, self._service_address),
            start_by_unix_s=start_by,
            end_by_unix_s=end_by,
            deadline_s=_compute_job_deadline_s(step, needs),
            needs=needs,
            tolerations=list_tolerations(step, node, self.taints.get(self.hostname(node))),
            is_endpoint=needs.has_service and node == step.nodes[0],
        )
        return self._admission.adapt_job(job)

    def _build_paced_manifest(self, effect: fx.StartLoad, order: PacedOrder) -> Manifest:
        step, workload = effect.step, get_workload(effect.step.kind)
        anchor_unix_s = self.clock.unix_s() - self.clock.now_s()
        # No Job outlives its step's deadline (I2).
        end_by_s = min(order.end_by_s, effect.issued_at_s + step.deadline_s)
        end_by = int(anchor_unix_s + end_by_s)
        job = build_job_manifest(
            run=self.plan.run,
            namespace=self.plan.namespace,
            image=self.plan.image,
            step=step,
            node=self.hostname(order.node),
            argv=workload.build_command(step.params, order.run_s),
            start_by_unix_s=min(int(anchor_unix_s + order.start_by_s), end_by - 1),
            end_by_unix_s=end_by,
            deadline_s=max(1.0, end_by_s - self.clock.now_s()),
            needs=replace(size_pod(step, order.requests), pods=order.pods),
            tolerations=list_tolerations(step, order.node, self.taints.get(self.hostname(order.node))),
            number=order.number,
        )
        return self._admission.adapt_job(job)

    def _start_on_host(self, step: Step, node: str, requested_unix_s: float) -> None:
        reason = "no driver is configured for this load"
        is_local = get_workload(step.kind).get_requirements(step.params).from_here
        request_driver = self.etcd_write_load if is_gateway_client(step.params) else self.api_load
        driver = request_driver if is_local else self.host_load
        if driver is not None:
            reason = driver.start(step, node, self.halted, requested_unix_s) or ""
        if reason:
            raise StartAbandonedError(reason)


def _count_pods(step: Step) -> int:
    return get_workload(step.kind).get_requirements(step.params).pods


def _order_parts(step: Step) -> list[Step]:
    """API load comes first, because it sends nothing until it is granted. Then come the slowest to start."""
    return sorted(list_part_steps(step), key=lambda part: (not is_podless_step(part), -_count_pods(part)))


def _build_pod_command(step: Step, node: str, addresses: Mapping[str, str], service: str) -> tuple[str, ...]:
    """Return the command of the step's pod on `node`. `addresses` are those of the pods that started earlier."""
    kind = get_workload(step.kind)
    server, peer = kind.get_requirements(step.params).server, addresses.get(step.nodes[0], "")
    if server and not peer:
        return server
    values = {PEER: peer, SERVICE: service, NEIGHBOURS: format_neighbours(step.nodes, node, addresses)}
    argv = kind.build_command(step.params, step.warm_up_s + step.hold_s)
    return tuple(values.get(argument, argument) for argument in argv)


def _compute_job_deadline_s(step: Step, needs: LoadRequirements) -> float:
    """With several pods, some may wait for capacity. End the Job once none can start any more, before the step's
    deadline."""
    if needs.pods == 1:
        return step.deadline_s
    longest_s = START_MARGIN_S + step.warm_up_s + step.hold_s + JOB_EXIT_MARGIN_S
    return min(step.deadline_s, longest_s)
