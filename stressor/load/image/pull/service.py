"""Pull the load image onto nodes before a run, and time each pull.

One Job per node starts the image and exits. Nodes go one at a time, because a pull writes to a disk that etcd may share
and no guard can stop it.
"""

import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from stressor.access.config.load_image import select_load_image
from stressor.access.config.settings import Settings
from stressor.access.inventory.loader import open_inventory
from stressor.access.kube.job import (
    CONTAINER,
    LoadRequirements,
    Manifest,
    build_job_manifest,
    build_job_name,
    build_namespace_manifests,
)
from stressor.access.kube.job_inspector import JobInspector
from stressor.access.kube.model import Kube, PodFacts, drop_surplus_pods
from stressor.access.kube.node_tolerations import fetch_node_tolerations
from stressor.access.kube.nodes import match_nodes
from stressor.access.kube.pod_admission import PodAdmission
from stressor.access.kube.pod_causes import is_pull_failure
from stressor.access.kube.pull_events import PULLED, classify_pulled_event, parse_pull_duration_s
from stressor.access.kube.pull_secret import PullSecret
from stressor.access.kube.throttling import repeat_while_throttled
from stressor.access.state.protection import refuse_protected
from stressor.base.common.clock import BootClock, Clock
from stressor.base.common.log import Logger, NullLogger
from stressor.base.common.polling import poll_until
from stressor.base.errors import KubeError, Refused
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.outcomes import PendingPod
from stressor.base.model.plans import Step
from stressor.base.model.signals import Toleration
from stressor.engine.controller.pod_start import GRACE_S, describe_cause
from stressor.load.image.model import DEFAULT_PULL_LIMIT_S
from stressor.load.image.pull.display import PullDisplay, PullResult
from stressor.safety.cluster.connect import open_cluster
from stressor.safety.cluster.identity import verify_cluster_identity
from stressor.safety.cluster.lock import ClusterLock, get_lock_holder_id
from stressor.safety.cluster.pull_secret import load_pull_secret, override_pull_secret

API_DEADLINE_S = 10.0
DELETE_S = 60.0
POLL_INTERVAL_S = 0.5
EVENT_WAIT_S = 3.0
"""A kubelet's event may arrive after its pod has ended, or never."""
_EXIT_MARGIN_S = 10


@dataclass(frozen=True, slots=True)
class ImagePuller:
    """`run` names the objects in the cluster. `limit_s` applies per node."""

    run: str
    kube: Kube
    image: str
    limit_s: float
    clock: Clock
    pause: Callable[[float], None] = time.sleep
    pull_secret: PullSecret | None = None

    @property
    def namespace(self) -> str:
        return f"stressor-{self.run}"

    def pull_on_nodes(self, nodes: Mapping[str, str], on_status: Callable[[str, str], None]) -> Iterator[PullResult]:
        """Pull on each of `nodes` (host to hostname label). Stop after a failure, because that pull may still be
        running. `on_status` receives the host and its pod's status after every poll.

        Raises KubeError. The caller must always call `delete_objects`.
        """
        tolerations = fetch_node_tolerations(self.kube, API_DEADLINE_S)
        manifests = build_namespace_manifests(run=self.run, namespace=self.namespace, jobs=len(nodes), host_path=False)
        admission = PodAdmission(self.kube, API_DEADLINE_S, pull_secret=self.pull_secret)
        manifests += admission.build_secrets(self.run, self.namespace)
        self.kube.apply_namespace(manifests, deadline_s=API_DEADLINE_S)
        failed = ""
        for host, node in nodes.items():
            if failed:
                yield PullResult(host, f"not tried after {failed}")
                continue
            adapt = partial(admission.adapt_job, self._build_job(host, node, tolerations.get(node, ())))
            job = repeat_while_throttled(adapt, API_DEADLINE_S, self.pause)
            if refusal := admission.find_refused_nodes().get(node):
                yield PullResult(host, refusal)
                continue
            result = self._pull_on_node(host, node, job, partial(on_status, host))
            failed = host if result.problem else ""
            yield result

    def delete_objects(self) -> tuple[str, ...]:
        """Delete the namespace and wait until it is gone. Return what remains or may remain."""
        try:
            leftovers = self.kube.delete_run(self.run, deadline_s=DELETE_S).remaining
        except KubeError as error:
            return (f"unknown: {error}",)
        return tuple(f"{resource.kind} {resource.name}" for resource in leftovers)

    def _build_job(self, host: str, node: str, tolerations: tuple[Toleration, ...]) -> Manifest:
        start_by_unix_s = int(self.clock.unix_s() + self.limit_s)
        return build_job_manifest(
            run=self.run,
            namespace=self.namespace,
            image=self.image,
            step=Step(0, "pull", "pull", (host,), {}, 0.0, 0.0, 0.0, self.limit_s, ()),
            node=node,
            argv=("sleep", "0"),
            start_by_unix_s=start_by_unix_s,
            end_by_unix_s=start_by_unix_s + _EXIT_MARGIN_S,
            deadline_s=self.limit_s + _EXIT_MARGIN_S,
            needs=LoadRequirements(),
            tolerations=tolerations,
        )

    def _pull_on_node(self, host: str, node: str, manifest: Manifest, on_status: Callable[[str], None]) -> PullResult:
        create = partial(self.kube.create_job, manifest, deadline_s=API_DEADLINE_S)
        repeat_while_throttled(create, API_DEADLINE_S, self.pause)
        pod, cause = self._await_pod(host, build_job_name(self.run, 0, node), on_status)
        if cause is not None:
            timeout = "" if cause.blocked else f"not started within {self.limit_s:g} s: "
            return PullResult(host, timeout + describe_cause(cause))
        if pod is None:
            return PullResult(host, f"no pod was created within {self.limit_s:g} s")
        if pod.exit_code != 0:
            return PullResult(host, self._describe_failure(pod))
        message = self._fetch_pull_message(pod)
        return PullResult(host, "", classify_pulled_event(message), parse_pull_duration_s(message))

    def _await_pod(
        self, host: str, job: str, on_status: Callable[[str], None]
    ) -> tuple[PodFacts | None, PendingPod | None]:
        """Wait until the Job's pod has ended, cannot start, or times out. Return the pod, and the cause if it has not
        started. A failed pull gets no grace period."""
        inspector = JobInspector(self.kube, self.run, self.namespace, self.clock)
        unblocked_s = self.clock.now_s()
        end_s = unblocked_s + self.limit_s
        pod: PodFacts | None = None

        def read_status() -> PendingPod | None:
            nonlocal pod, unblocked_s
            pods = self.kube.list_pods(self.run, self.namespace, deadline_s=API_DEADLINE_S)
            pod = next((candidate for candidate in drop_surplus_pods(pods) if candidate.job == job), pod)
            cause = inspector.diagnose_jobs({job: host}, pods).get(job)
            if cause is None or not cause.blocked:
                unblocked_s = self.clock.now_s()
            on_status(cause.reason if cause else pod.phase if pod else "no pod yet")
            return cause

        def is_final(cause: PendingPod | None) -> bool:
            if pod is not None and pod.has_load_ended:
                return True
            if cause is None or not cause.blocked:
                return False
            return is_pull_failure(cause) or self.clock.now_s() - unblocked_s >= GRACE_S

        self.pause(POLL_INTERVAL_S)
        cause = self._poll(read_status, is_final, end_s)
        return pod, cause

    def _poll[T](self, read: Callable[[], T], is_done: Callable[[T], bool], end_s: float) -> T:
        return poll_until(
            read, is_done, is_expired=lambda: self.clock.now_s() >= end_s, interval_s=POLL_INTERVAL_S, sleep=self.pause
        )

    def _describe_failure(self, pod: PodFacts) -> str:
        status = ": ".join(filter(None, (pod.reason, pod.message))) or pod.phase
        if pod.exit_code is not None:
            return f"the image is present, but its container exited with {pod.exit_code}: {status}"
        if pod.finished:
            return status
        return f"not started within {self.limit_s:g} s: {status}"

    def _fetch_pull_message(self, pod: PodFacts) -> str:
        """Return the message of the load container's Pulled event, or "" if it is missing or unreadable."""

        def read_message() -> str:
            for event in self.kube.list_events(self.namespace, PULLED, deadline_s=API_DEADLINE_S):
                # An injected container has its own event, which is about another image.
                is_about_load = event.field_path in ("", f"spec.containers{{{CONTAINER}}}")
                if event.name == pod.name and is_about_load:
                    return event.message
            return ""

        try:
            return self._poll(read_message, bool, self.clock.now_s() + EVENT_WAIT_S)
        except KubeError:
            return ""


def prepare_pull(
    config: Settings, image: str | None, hosts: Sequence[str], limit_s: float, pull_secret: str | None
) -> tuple[ImagePuller, Mapping[str, str]]:
    """Return a puller and the selected nodes, without creating anything. Raises ConfigError, Refused or KubeError."""
    inventory = override_pull_secret(open_inventory(config.inventory_path), pull_secret)
    refuse_protected(inventory.cluster, inventory.hosts)
    image = select_load_image(image or config.image, inventory)
    kube = open_cluster(inventory)
    verify_cluster_identity(config.state_dir, inventory, kube)
    nodes = select_pull_nodes(inventory, hosts, kube)
    return _create_puller(inventory, kube, image, limit_s), nodes


def _create_puller(inventory: Inventory, kube: Kube, image: str, limit_s: float) -> ImagePuller:
    secret = load_pull_secret(inventory, image, kube)
    return ImagePuller(f"p{secrets.token_hex(3)}", kube, image, limit_s, BootClock.start(), pull_secret=secret)


def select_pull_nodes(inventory: Inventory, names: Sequence[str], kube: Kube) -> Mapping[str, str]:
    """Return the hostname label of each selected host. Raises Refused for a host that is not a node."""
    selected = names or [host.name for host in inventory.list_hosts_with_role(Role.WORKER)]
    nodes = match_nodes(inventory.hosts, kube.list_nodes(deadline_s=API_DEADLINE_S))
    if not selected:
        raise Refused("REFUSED: the inventory has no worker; name nodes with --host", code="no-worker-nodes")
    if missing := [name for name in selected if name not in nodes]:
        raise Refused(f"REFUSED: not nodes of the cluster: {', '.join(missing)}", code="node-not-found")
    return {name: nodes[name].hostname for name in selected}


def pull_under_lock(
    puller: ImagePuller, nodes: Mapping[str, str], display: PullDisplay, log: Logger
) -> tuple[tuple[PullResult, ...], tuple[str, ...]]:
    """Pull while holding the cluster lock, because a pull would distort a run's measurements.

    Return each node's result and any leftover objects. Raises LockHeld or KubeError.
    """
    lock = ClusterLock.acquire(puller.kube, get_lock_holder_id(), puller.run, lambda _topic, _text: None)
    results, statuses = list[PullResult](), dict[str, str]()

    def report_status(host: str, status: str) -> None:
        if statuses.get(host) != status:
            statuses[host] = status
            log.info("waiting for pod", node=host, status=status)
            display.show_status(f"{host}: {status}")

    try:
        log.info("pull started", image=puller.image, nodes=tuple(nodes), limit_s=puller.limit_s)
        for result in puller.pull_on_nodes(nodes, report_status):
            results.append(result)
            log.info("pull ended", node=result.host, image=result.image, pull_s=result.pull_s, problem=result.problem)
            display.print_result(result)
    finally:
        display.show_status(f"deleting namespace {puller.namespace}")
        leftovers = puller.delete_objects()
        lock.release()
        log.info("api cleaned", namespace=puller.namespace, left=leftovers)
        display.finish(puller.namespace, leftovers)
    return tuple(results), leftovers


def pull_missing_image(
    inventory: Inventory, kube: Kube, image: str, nodes: Mapping[str, str], echo: Callable[[str], None]
) -> list[str]:
    """Pull with the default time limit, and return the problems. Raises as `pull_under_lock`."""
    puller = _create_puller(inventory, kube, image, DEFAULT_PULL_LIMIT_S)
    results, leftovers = pull_under_lock(puller, nodes, PullDisplay(len(nodes), echo), NullLogger())
    problems = [f"{result.host}: {result.problem}" for result in results if result.problem]
    return problems + [f"left in the cluster: {leftover}" for leftover in leftovers]
