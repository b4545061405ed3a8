"""`stressor pull`: pull the load image onto nodes before a run, and time each pull.

One Job per node starts the image and exits. Nodes go one at a time, because a pull writes to a disk that etcd may share
and no guard can stop it.
"""

import json
import os
import secrets
import signal
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import click

from stressor import wire
from stressor.cluster.connect import open_cluster
from stressor.cluster.identity import verify_cluster_identity
from stressor.cluster.lock import ClusterLock, get_lock_holder_id
from stressor.common.clock import BootClock, Clock
from stressor.common.options import output_option
from stressor.common.text import RULE, format_row
from stressor.config.settings import load_settings
from stressor.controller.pod_start import GRACE_S, describe_cause
from stressor.errors import ConfigError, ExitCode, KubeError, Refused
from stressor.inventory.loader import open_inventory
from stressor.kube.job import LoadRequirements, build_job_manifest, build_job_name, build_namespace_manifests
from stressor.kube.job_inspector import JobInspector
from stressor.kube.model import Kube, PodFacts
from stressor.kube.nodes import match_nodes
from stressor.kube.pod_causes import is_pull_failure
from stressor.kube.taints import fetch_node_tolerations
from stressor.model import Inventory, PendingPod, Role, Step, Toleration
from stressor.state.protection import refuse_protected
from stressor.workloads.density.startup_latency import PULLED, ImageState, classify_pulled_event, parse_pull_duration_s

API_DEADLINE_S = 10.0
DELETE_S = 60.0
POLL_INTERVAL_S = 0.5
EVENT_POLLS = 6
"""A kubelet's event may arrive after its pod has ended, or never."""
_EXIT_MARGIN_S = 10


@wire.names("host problem image pull_s")
@dataclass(frozen=True, slots=True)
class PullResult:
    """One node's result. If `problem` is empty the image started, and `image` says whether it had to be pulled.
    `pull_s` is as the kubelet reports it."""

    host: str
    problem: str = ""
    image: ImageState = ImageState.UNKNOWN
    pull_s: float | None = None


@dataclass(frozen=True, slots=True)
class ImagePuller:
    """`run` names the objects in the cluster. `limit_s` applies per node."""

    run: str
    kube: Kube
    image: str
    limit_s: float
    clock: Clock
    pause: Callable[[float], None] = time.sleep

    @property
    def namespace(self) -> str:
        return f"stressor-{self.run}"

    def pull_on_nodes(self, nodes: Mapping[str, str]) -> Iterator[PullResult]:
        """Pull on each of `nodes` (host to hostname label). Stop after a failure, because that pull may still be
        running.

        Raises KubeError. The caller must always call `delete_objects`.
        """
        tolerations = fetch_node_tolerations(self.kube, API_DEADLINE_S)
        manifests = build_namespace_manifests(run=self.run, namespace=self.namespace, jobs=len(nodes), host_path=False)
        self.kube.apply_namespace(manifests, deadline_s=API_DEADLINE_S)
        failed = ""
        for host, node in nodes.items():
            if failed:
                yield PullResult(host, f"not tried after {failed}")
                continue
            result = self._pull_on_node(host, node, tolerations.get(node, ()))
            failed = host if result.problem else ""
            yield result

    def delete_objects(self) -> tuple[str, ...]:
        """Delete the namespace and wait until it is gone. Return what remains or may remain."""
        try:
            leftovers = self.kube.delete_run(self.run, deadline_s=DELETE_S).remaining
        except KubeError as error:
            return (f"unknown: {error}",)
        return tuple(f"{resource.kind} {resource.name}" for resource in leftovers)

    def _pull_on_node(self, host: str, node: str, tolerations: tuple[Toleration, ...]) -> PullResult:
        start_by_unix_s = int(self.clock.unix_s() + self.limit_s)
        manifest = build_job_manifest(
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
        self.kube.create_job(manifest, deadline_s=API_DEADLINE_S)
        pod, cause = self._await_pod(host, build_job_name(self.run, 0, node))
        if cause is not None:
            timeout = "" if cause.blocked else f"not started within {self.limit_s:g} s: "
            return PullResult(host, timeout + describe_cause(cause))
        if pod is None:
            return PullResult(host, f"no pod was created within {self.limit_s:g} s")
        if pod.exit_code != 0:
            return PullResult(host, self._describe_failure(pod))
        message = self._fetch_pull_message(pod)
        return PullResult(host, "", classify_pulled_event(message), parse_pull_duration_s(message))

    def _await_pod(self, host: str, job: str) -> tuple[PodFacts | None, PendingPod | None]:
        """Wait until the Job's pod has ended, cannot start, or times out. Return the pod, and the cause if it has not
        started. A failed pull gets no grace period."""
        inspector = JobInspector(self.kube, self.run, self.clock)
        unblocked_s = self.clock.now_s()
        end_s, pod, cause = unblocked_s + self.limit_s, None, None
        while self.clock.now_s() < end_s:
            self.pause(POLL_INTERVAL_S)
            pods = self.kube.list_pods(self.run, deadline_s=API_DEADLINE_S)
            pod = next((candidate for candidate in pods if candidate.job == job), pod)
            cause = inspector.diagnose_jobs({job: host}, pods).get(job)
            if pod is not None and pod.finished:
                break
            if cause is None or not cause.blocked:
                unblocked_s = self.clock.now_s()
            elif is_pull_failure(cause) or self.clock.now_s() - unblocked_s >= GRACE_S:
                break
        return pod, cause

    def _describe_failure(self, pod: PodFacts) -> str:
        status = ": ".join(filter(None, (pod.reason, pod.message))) or pod.phase
        if pod.exit_code is not None:
            return f"the image is present, but its container exited with {pod.exit_code}: {status}"
        if pod.finished:
            return status
        return f"not started within {self.limit_s:g} s: {status}"

    def _fetch_pull_message(self, pod: PodFacts) -> str:
        """Return the message of the pod's Pulled event, or "" if it is missing or unreadable."""
        with suppress(KubeError):
            for _ in range(EVENT_POLLS):
                for event in self.kube.list_events(self.namespace, PULLED, deadline_s=API_DEADLINE_S):
                    if event.name == pod.name:
                        return event.message
                self.pause(POLL_INTERVAL_S)
        return ""


SCHEMA_VERSION = 1


@click.command()
@click.option("--inventory", help="Ansible inventory file (YAML). Default: $STRESSOR_INVENTORY.")
@click.option("--image", help="Load image. Default: the inventory's stressor_load_image.")
@click.option(
    "--host", multiple=True, metavar="NAME", help="Inventory host to pull on. Repeatable. Default: all workers."
)
@click.option(
    "--timeout", type=click.IntRange(1, 3600), default=300, help="Time limit per node in seconds. Default: 300."
)
@output_option
def pull(inventory: str | None, image: str | None, host: tuple[str, ...], timeout: int, output: str) -> None:
    """Pull the load image on each node, one at a time, and report how long it took.

    Exit codes: 0 every node has the image and nothing is left in the cluster; 4 otherwise, or unknown.

    \b
    Example:
      stressor pull --host worker-1
    """
    config = load_settings(os.environ, inventory_flag=inventory, flags={})
    cluster_inventory = open_inventory(config.inventory_path)
    refuse_protected(cluster_inventory.cluster, cluster_inventory.hosts)
    image = image or cluster_inventory.load_image
    if image is None:
        raise ConfigError(("no load image: pass --image, or set stressor_load_image in the inventory",))
    kube = open_cluster(cluster_inventory)
    verify_cluster_identity(config.state_dir, cluster_inventory, kube)
    nodes = select_pull_nodes(cluster_inventory, host, kube)
    puller = ImagePuller(f"p{secrets.token_hex(3)}", kube, image, timeout, BootClock.start())
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    results, leftovers = pull_under_lock(puller, nodes, lambda line: click.echo(line, err=output != "text"))
    code = ExitCode.UNVERIFIED_HOSTS if leftovers or any(p.problem for p in results) else ExitCode.PASS
    if output == "json":
        click.echo(_format_json(image, results, leftovers, code))
    else:
        succeeded = sum(not result.problem for result in results)
        click.echo("\n".join((RULE, *format_row("IMAGE", f"{image} started on {succeeded} of {len(results)} nodes"))))
    sys.exit(int(code))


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
    puller: ImagePuller, nodes: Mapping[str, str], print_line: Callable[[str], None]
) -> tuple[tuple[PullResult, ...], tuple[str, ...]]:
    """Pull while holding the cluster lock, because a pull would distort a run's measurements.

    Return each node's result and any leftover objects. Raises LockHeld or KubeError.
    """
    lock = ClusterLock.acquire(puller.kube, get_lock_holder_id(), puller.run, lambda _topic, _text: None)
    results = list[PullResult]()
    try:
        for result in puller.pull_on_nodes(nodes):
            results.append(result)
            print_line(
                "\n".join(format_row("FAIL" if result.problem else "PASS", f"{result.host}: {_describe_pull(result)}"))
            )
    finally:
        leftovers = puller.delete_objects()
        lock.release()
        for line in _format_leftovers(puller.namespace, leftovers):
            print_line(line)
    return tuple(results), leftovers


def _describe_pull(result: PullResult) -> str:
    if result.problem:
        return result.problem
    if result.image is ImageState.PRESENT:
        return "already present"
    if result.image is ImageState.UNKNOWN:
        return "present; no kubelet event shows whether it was pulled"
    return "pulled, duration unknown" if result.pull_s is None else f"pulled in {result.pull_s:.1f} s"


def _format_leftovers(namespace: str, leftovers: Sequence[str]) -> Iterator[str]:
    if leftovers:
        yield from format_row("LEFT", ", ".join(leftovers))
        yield from format_row("NEXT", f"kubectl delete namespace {namespace}")


def _format_json(image: str, results: Sequence[PullResult], leftovers: Sequence[str], code: ExitCode) -> str:
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "pass" if code is ExitCode.PASS else "unknown",
        "exit_code": int(code),
        "image": image,
        "nodes": [wire.to_dict(result) for result in results],
        "left": leftovers,
    }
    return json.dumps(document, indent=2)
