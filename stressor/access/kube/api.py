"""Implement the `Kube` interface on top of an HTTP transport.

Every write has a UID or resourceVersion precondition, so it cannot affect a newer object with the same name.
"""

import math
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Generator, Iterable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from operator import attrgetter
from typing import Any

from stressor.access.kube import health, parse
from stressor.access.kube.job import (
    CONTAINER,
    LEASE_NAME,
    RUN_LABEL,
    STEP_LABEL,
    build_lease_manifest,
    describe_admission_changes,
    validate_run_id,
)
from stressor.access.kube.metadata import add_metadata, select_metadata
from stressor.access.kube.model import (
    ADMISSION_GROUP,
    FELIX_PATH,
    LOCK_NAMESPACE,
    NETWORKING_GROUP,
    OPENSHIFT_QUOTA_GROUP,
    SYSTEM_NAMESPACE,
    WEBHOOK_RESOURCES,
    AccessQuery,
    AccessResult,
    AdmissionChanged,
    DeletionResult,
    DryRunResult,
    EventFacts,
    FelixFacts,
    FreeVolume,
    JobFacts,
    KubeRefused,
    KubeThrottled,
    Lease,
    Leftover,
    LimitRangeFacts,
    NodeFacts,
    NodeImages,
    NodeRequests,
    PodFacts,
    PodHealth,
    PodWebhook,
    QuotaConflict,
    QuotaFacts,
    RunNamespace,
    StorageClassFacts,
)
from stressor.access.kube.parse import (
    EVENTS_PATH,
    JOBS_PATH,
    NAMESPACES_PATH,
    NODES_PATH,
    PODS_PATH,
    get_collection_path,
    get_kind_path,
    get_object_path,
)
from stressor.access.kube.pod_changes import compare_pods
from stressor.access.kube.priority import build_priority_class
from stressor.access.kube.restart_rules import list_unknown_fields
from stressor.access.kube.throttling import repeat_while_throttled
from stressor.access.kube.transport import (
    CONFLICT,
    NOT_FOUND,
    ApiReader,
    KubeRequest,
    KubeResponse,
    KubeTransport,
    RequestBudget,
    StreamingTransport,
    parse_response,
    raise_for_status,
)
from stressor.base.errors import KubeError, LockHeld
from stressor.base.model.hosts import MetadataEntry

MAX_CONCURRENT_REVIEWS = 4
"""Concurrent access reviews. Kept low because the cluster may be in use."""

MAX_SILENCE_S = 1.0
"""While waiting for a controller, a longer time without any answer is the API server's failure."""

_REVIEW = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
_ACTIVE_PODS_SELECTOR = ",".join(f"status.phase!={phase}" for phase in parse.FINISHED_PHASES)
_REQUEST_TIMEOUT, _TOO_MANY, _SERVER_ERROR = 408, 429, 500
_NODES_AND_EVICTIONS = ("involvedObject.kind=Node", "reason=Evicted")
"""Field selectors that avoid listing all events, which can number tens of thousands per hour."""
NO_DRY_RUN = "does not support dry run"
"""The API server's HTTP 400 message for a webhook with side effects, which it did not call."""

_BY_NAME, _BY_NAMESPACE_AND_NAME = attrgetter("name"), attrgetter("namespace", "name")
MAX_WRITES_IN_FLIGHT = 10
"""etcd commits waiting writes with one fsync. If it slows down, so do these writes, and no queue builds up."""
MAX_OVERLAPPING_WRITES_PER_S = 40.0
"""The cluster may just have tripped a gate. Only a server that has answered every write gets the next one sooner."""


class ReadOnlyKube(ApiReader):
    """The read-only methods of `Kube`. Access reviews and dry runs are posted but never stored.

    `object_metadata` is added to every object that this client creates or dry-runs.
    """

    def __init__(self, transport: KubeTransport, object_metadata: Sequence[MetadataEntry] = ()) -> None:
        super().__init__(transport)
        self._object_metadata = object_metadata

    def read_configz(self, node: str, *, deadline_s: float) -> Mapping[str, object]:
        request = KubeRequest("GET", f"{NODES_PATH}/{node}/proxy/configz")
        return self._request_json(request, RequestBudget("read configz", deadline_s))

    def read_cadvisor(self, node: str, *, deadline_s: float) -> bytes:
        request = KubeRequest("GET", f"{NODES_PATH}/{node}/proxy/metrics/cadvisor")
        response = self._send(request, RequestBudget("read cadvisor", deadline_s))
        raise_for_status(request, response, deadline_s=deadline_s)
        return response.body

    def list_node_events(self, *, deadline_s: float) -> tuple[EventFacts, ...]:
        budget, selectors = RequestBudget("list events", deadline_s), _NODES_AND_EVICTIONS
        events = (event for fields in selectors for event in self._list_items(EVENTS_PATH, "", budget, fields=fields))
        return tuple({event.uid: event for event in map(parse.parse_event, events)}.values())

    def list_events(self, namespace: str, reason: str, *, deadline_s: float) -> tuple[EventFacts, ...]:
        path, budget = f"{NAMESPACES_PATH}/{namespace}/events", RequestBudget("list events", deadline_s)
        return tuple(map(parse.parse_event, self._list_items(path, "", budget, fields=f"reason={reason}")))

    def list_felix_configs(self, *, deadline_s: float) -> tuple[FelixFacts, ...]:
        configs = self._list_items(FELIX_PATH, "", RequestBudget("list FelixConfigurations", deadline_s))
        return tuple(map(parse.parse_felix_config, configs))

    def list_network_policies(self, namespace: str, *, deadline_s: float) -> tuple[str, ...]:
        path = f"/apis/{NETWORKING_GROUP}/v1/namespaces/{namespace}/networkpolicies"
        policies = self._list_items(path, "", RequestBudget("list network policies", deadline_s))
        return tuple(sorted(parse.get_metadata(policy).get("name", "") for policy in policies))

    def read_version(self, *, deadline_s: float) -> str:
        budget = RequestBudget("read the API server's version", deadline_s)
        return str(self._request_json(KubeRequest("GET", "/version"), budget).get("gitVersion", ""))

    def list_api_groups(self, *, deadline_s: float) -> frozenset[str]:
        return self._list_groups(RequestBudget("list API groups", deadline_s))

    def review_access(self, queries: Sequence[AccessQuery], *, deadline_s: float) -> tuple[AccessResult, ...]:
        budget = RequestBudget("review access", deadline_s)
        with ThreadPoolExecutor(MAX_CONCURRENT_REVIEWS, thread_name_prefix="review") as pool:
            return tuple(pool.map(partial(self._review_one_access, budget), queries))

    def dry_run(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> tuple[DryRunResult, ...]:
        budget = RequestBudget("dry run", deadline_s)
        return tuple(self._dry_run_manifest(manifest, budget) for manifest in manifests)

    def read_secret(self, namespace: str, name: str, *, deadline_s: float) -> Mapping[str, object]:
        request = KubeRequest("GET", f"{NAMESPACES_PATH}/{namespace}/secrets/{name}")
        return self._request_json(request, RequestBudget("read secret", deadline_s))

    def list_node_images(self, *, deadline_s: float) -> tuple[NodeImages, ...]:
        nodes = self._list_items(NODES_PATH, "", RequestBudget("list images", deadline_s))
        return tuple(sorted(map(parse.parse_node_images, nodes), key=lambda node: node.node))

    def list_node_requests(self, *, deadline_s: float) -> tuple[NodeRequests, ...]:
        pods = self._list_items(PODS_PATH, "", RequestBudget("list requests", deadline_s), fields=_ACTIVE_PODS_SELECTOR)
        pods_by_node: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
        for pod in pods:
            pods_by_node[(pod.get("spec") or {}).get("nodeName") or ""].append(pod)
        # Ignore pods that are not scheduled yet.
        pods_by_node.pop("", None)
        return tuple(parse.sum_node_requests(node, pods_by_node[node]) for node in sorted(pods_by_node))

    def list_system_pods(self, *, deadline_s: float) -> tuple[PodHealth, ...]:
        path, budget = get_kind_path("Pod", SYSTEM_NAMESPACE), RequestBudget("list system pods", deadline_s)
        pods = self._list_items(path, "", budget, fields=_ACTIVE_PODS_SELECTOR)
        return tuple(sorted(map(health.parse_pod_health, pods), key=_BY_NAME))

    def list_pod_webhooks(self, *, deadline_s: float) -> tuple[PodWebhook, ...]:
        budget, required = RequestBudget("list webhooks", deadline_s), []
        for resource in WEBHOOK_RESOURCES:
            for configuration in self._list_items(f"/apis/{ADMISSION_GROUP}/v1/{resource}", "", budget):
                name = f"{resource}/{parse.get_metadata(configuration).get('name', '')}"
                for webhook in filter(health.is_required_for_pods, configuration.get("webhooks") or ()):
                    required.append((name, webhook))
        namespaces = self._list_items(NAMESPACES_PATH, "", budget) if required else []
        labels = {parse.get_metadata(item).get("name", ""): parse.get_labels(item) for item in namespaces}
        return tuple(health.parse_pod_webhook(name, webhook, labels) for name, webhook in required)

    def list_storage_classes(self, *, deadline_s: float) -> tuple[StorageClassFacts, ...]:
        path, budget = "/apis/storage.k8s.io/v1/storageclasses", RequestBudget("list storage classes", deadline_s)
        return tuple(sorted(map(parse.parse_storage_class, self._list_items(path, "", budget)), key=_BY_NAME))

    def list_free_volumes(self, *, deadline_s: float) -> tuple[FreeVolume, ...]:
        budget = RequestBudget("list persistent volumes", deadline_s)
        volumes = self._list_items("/api/v1/persistentvolumes", "", budget)
        free = (parse.parse_volume(resource) for resource in volumes if parse.is_volume_free(resource))
        return tuple(sorted(free, key=_BY_NAME))

    def list_quotas(self, *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        quotas = self._list_items("/api/v1/resourcequotas", "", RequestBudget("list quotas", deadline_s))
        return tuple(sorted(map(parse.parse_quota, quotas), key=_BY_NAMESPACE_AND_NAME))

    def list_cluster_quotas(self, labels: Mapping[str, str], *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        budget = RequestBudget("list cluster quotas", deadline_s)
        # Check the API group first: RBAC refuses the list even if the resource does not exist.
        if OPENSHIFT_QUOTA_GROUP not in self._list_groups(budget):
            return ()
        resources = self._list_items(f"/apis/{OPENSHIFT_QUOTA_GROUP}/v1/clusterresourcequotas", "", budget)
        all_labels = {**select_metadata(self._object_metadata, "Namespace", "labels"), **labels}
        namespace_annotations = select_metadata(self._object_metadata, "Namespace", "annotations")
        matching = (
            parse.parse_cluster_quota(resource)
            for resource in resources
            if parse.is_selected_by_quota(resource, all_labels, namespace_annotations)
        )
        return tuple(sorted(matching, key=_BY_NAME))

    def list_limit_ranges(self, *, deadline_s: float) -> tuple[LimitRangeFacts, ...]:
        ranges = self._list_items("/api/v1/limitranges", "", RequestBudget("list limit ranges", deadline_s))
        return tuple(sorted(map(parse.parse_limit_range, ranges), key=_BY_NAMESPACE_AND_NAME))

    def list_run_namespaces(self, *, deadline_s: float) -> tuple[RunNamespace, ...]:
        budget = RequestBudget("list run namespaces", deadline_s)
        namespaces = self._list_items(NAMESPACES_PATH, RUN_LABEL, budget)
        jobs = self._list_items(JOBS_PATH, RUN_LABEL, budget) if namespaces else []
        return tuple(sorted((parse.parse_run_namespace(s, jobs) for s in namespaces), key=_BY_NAME))

    def _list_groups(self, budget: RequestBudget) -> frozenset[str]:
        groups = self._request_json(KubeRequest("GET", "/apis"), budget).get("groups")
        if not isinstance(groups, list):
            raise KubeError(f"{budget.operation}: /apis returned no API groups")
        return frozenset(str(group.get("name")) for group in groups)

    def _review_one_access(self, budget: RequestBudget, query: AccessQuery) -> AccessResult:
        review = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": _build_review_spec(query),
        }
        try:
            response = self._request_json(KubeRequest("POST", _REVIEW, {}, review), budget)
        except KubeError as error:
            return AccessResult(query, None, str(error))
        return parse.parse_access_review(query, response)

    def _build_create_request(self, manifest: Mapping[str, Any], query: Mapping[str, str]) -> KubeRequest:
        return KubeRequest("POST", get_collection_path(manifest), query, add_metadata(manifest, self._object_metadata))

    def _dry_run_manifest(self, manifest: Mapping[str, Any], budget: RequestBudget) -> DryRunResult:
        request = self._build_create_request(manifest, {"dryRun": "All"})
        meta = parse.get_metadata(manifest)
        kind, namespace, name = manifest["kind"], meta.get("namespace", ""), meta.get("name", "")
        try:
            response = self._send(request, budget)
            resource = parse_response(request, response, deadline_s=budget.deadline_s)
        except KubeThrottled as error:
            return DryRunResult(kind, namespace, name, None, str(error), retry_after_s=error.retry_after_s)
        except KubeRefused as error:
            accepted = None if _is_undecided(error) else False
            return DryRunResult(kind, namespace, name, accepted, str(error))
        except KubeError as error:
            return DryRunResult(kind, namespace, name, None, str(error))
        if changes := describe_admission_changes(manifest, resource):
            return DryRunResult(kind, namespace, name, False, changes, is_rewritten=True)
        warnings, labels = response.warnings, dict(parse.get_labels(resource))
        pod_changes = compare_pods(manifest, resource) if kind == "Pod" else None
        unknown = list_unknown_fields(manifest["spec"], resource["spec"]) if kind in ("Job", "Pod") else ()
        return DryRunResult(
            kind, namespace, name, True, "", warnings, labels, pod_changes=pod_changes, unknown_fields=tuple(unknown)
        )


def _build_review_spec(query: AccessQuery) -> dict[str, dict[str, str]]:
    """Build the spec of an access review. A resource that starts with "/" is a non-resource URL."""
    if query.resource.startswith("/"):
        return {"nonResourceAttributes": {"verb": query.verb, "path": query.resource}}
    attributes = {
        "verb": query.verb,
        "group": query.group,
        "resource": query.resource,
        "subresource": query.subresource,
        "namespace": query.namespace,
        "name": query.name,
    }
    return {"resourceAttributes": {key: value for key, value in attributes.items() if value}}


def _is_undecided(error: KubeRefused) -> bool:
    """Return whether admission was not reached: missing namespace, skipped webhook or server error."""
    return (
        error.status in (NOT_FOUND, _REQUEST_TIMEOUT, _TOO_MANY)
        or error.status >= _SERVER_ERROR
        or NO_DRY_RUN in str(error)
    )


_LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{LOCK_NAMESPACE}/leases"
_LEASE = f"{_LEASES}/{LEASE_NAME}"


class ApiKube(ReadOnlyKube):
    """`Kube` over any transport: the Kubernetes client's connection pool, or an in-memory fake."""

    def get_cluster_uid(self, *, deadline_s: float) -> str:
        budget = RequestBudget("read namespace kube-system", deadline_s)
        namespace = self._request_json(KubeRequest("GET", f"{NAMESPACES_PATH}/kube-system"), budget)
        uid = parse.get_metadata(namespace).get("uid")
        if not isinstance(uid, str) or not uid:
            raise KubeError("read namespace kube-system: the response has no UID")
        return uid

    def list_nodes(self, *, deadline_s: float) -> tuple[NodeFacts, ...]:
        nodes = self._list_items(NODES_PATH, "", RequestBudget("list nodes", deadline_s))
        return tuple(sorted(map(parse.parse_node, nodes), key=_BY_NAME))

    def apply_namespace(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> None:
        budget = RequestBudget("create namespace", deadline_s)
        for manifest in manifests:
            self._create_or_adopt(manifest, budget)
        for namespace_manifest in manifests:
            if namespace_manifest.get("kind") == "Namespace":
                name = parse.get_metadata(namespace_manifest)["name"]
                self._wait_for_controller(f"{NAMESPACES_PATH}/{name}/serviceaccounts/default", lambda _: True, budget)
        for manifest in manifests:
            # Until its status is filled in, a quota refuses every pod.
            if manifest.get("kind") == "ResourceQuota":
                self._wait_for_controller(get_object_path(manifest), _is_quota_active, budget)

    def create_priority_class(self, *, deadline_s: float) -> None:
        request = self._build_create_request(build_priority_class(), {})
        self._request_json(request, RequestBudget("create priority class", deadline_s))

    def create_service(self, manifest: Mapping[str, object], *, deadline_s: float) -> str:
        stored = self._create_or_adopt(manifest, RequestBudget("create service", deadline_s))
        address = (stored.get("spec") or {}).get("clusterIP")
        if not isinstance(address, str) or address in ("", "None"):
            raise KubeError("create service: it got no cluster IP: check the admission webhooks for Services")
        return address

    def create_job(self, manifest: Mapping[str, object], *, deadline_s: float) -> JobFacts:
        budget = RequestBudget("create job", deadline_s)
        stored = self._create_or_adopt(manifest, budget)
        if changes := describe_admission_changes(manifest, stored):
            raise AdmissionChanged(changes)
        return parse.parse_job(stored)

    def delete_job(self, job: JobFacts, *, deadline_s: float) -> None:
        resource = Leftover("Job", job.namespace, job.name, job.uid)
        self._send_deletion(resource, RequestBudget("delete job", deadline_s))

    def list_jobs(self, run: str, namespace: str, *, deadline_s: float) -> tuple[JobFacts, ...]:
        jobs = self._list_run_objects(get_kind_path("Job", namespace), run, RequestBudget("list jobs", deadline_s))
        return tuple(sorted(map(parse.parse_job, jobs), key=_BY_NAME))

    def list_pods(
        self, run: str, namespace: str, *, deadline_s: float, except_steps: Collection[int] = ()
    ) -> tuple[PodFacts, ...]:
        selector = _format_run_selector(run)
        if except_steps:
            # `notin` also matches a pod from which admission removed the label.
            selector += f",{STEP_LABEL} notin ({','.join(map(str, sorted(except_steps)))})"
        pods = self._list_items(get_kind_path("Pod", namespace), selector, RequestBudget("list pods", deadline_s))
        return tuple(sorted(map(parse.parse_pod, pods), key=_BY_NAME))

    def watch_pods(
        self, run: str, namespace: str, step: int | None, *, duration_s: float, deadline_s: float
    ) -> Generator[bytes]:
        selector = _format_run_selector(run)
        if step is not None:
            selector += f",{STEP_LABEL}={step}"
        query = {"watch": "true", "labelSelector": selector, "timeoutSeconds": str(round(duration_s))}
        request = KubeRequest("GET", f"{NAMESPACES_PATH}/{namespace}/pods", query)
        transport, budget = self._transport, RequestBudget("watch pods", deadline_s)
        if not isinstance(transport, StreamingTransport):
            raise KubeError(f"{request}: this connection cannot hold a watch")

        def open_watch() -> Generator[bytes]:
            return transport.open_stream(request, deadline_s=budget.get_remaining_s(), idle_s=duration_s + deadline_s)

        return repeat_while_throttled(open_watch, deadline_s)

    def read_pod_log(self, namespace: str, name: str, *, limit_bytes: int, deadline_s: float) -> str:
        path = f"{NAMESPACES_PATH}/{namespace}/pods/{name}/log"
        request = KubeRequest("GET", path, {"container": CONTAINER, "limitBytes": str(limit_bytes)})
        response = self._send(request, RequestBudget("read log", deadline_s))
        raise_for_status(request, response, deadline_s=deadline_s)
        return response.body[:limit_bytes].decode("utf-8", "replace")

    def suspend_jobs(self, run: str, *, deadline_s: float) -> tuple[str, ...]:
        budget = RequestBudget("suspend jobs", deadline_s)
        objects = _sort_newest_first(self._list_run_objects(JOBS_PATH, run, budget))
        jobs = [job for job in map(parse.parse_job, objects) if job.condition not in ("Complete", "Failed")]
        # A second attempt continues where the first one ran out of time.
        unsuspended = [job for job in jobs if not job.suspended]
        errors = list(_send_writes(partial(self._send_suspension, budget=budget), unsuspended).values())
        if errors:
            done = f"suspended {len(jobs) - len(errors)}, failed {len(errors)}"
            raise KubeError(f"suspend jobs: {done}: {errors[0]}; run `stressor cleanup --run {run}`") from errors[0]
        return tuple(sorted(job.name for job in jobs))

    def delete_pods(self, run: str, *, deadline_s: float) -> tuple[str, ...]:
        budget = RequestBudget("delete pods", deadline_s)
        objects = _sort_newest_first(self._list_run_objects(PODS_PATH, run, budget))
        pods = [parse.parse_leftover("Pod", pod) for pod in objects if not parse.parse_pod(pod).finished]
        errors = list(_send_writes(partial(self._send_deletion, budget=budget), pods).values())
        if errors:
            failed = f"{len(errors)} of {len(pods)} failed"
            raise KubeError(f"delete pods: {failed}: {errors[0]}; run `stressor cleanup --run {run}`") from errors[0]
        return tuple(sorted(pod.name for pod in pods))

    def delete_run(self, run: str, *, deadline_s: float) -> DeletionResult:
        budget = RequestBudget("delete run", deadline_s)
        objects = self._list_leftovers(run, budget)
        if not objects:
            return DeletionResult(0, ())
        # The namespace goes first: it then admits no new pod, and Kubernetes empties it even after the deadline.
        # Jobs and pods are deleted too, in case a controller or a kubelet is down. Half the time is kept for the wait.
        ordered = sorted(objects, key=lambda resource: resource.kind != "Namespace")
        delete = partial(self._send_deletion, budget=budget)
        errors = _send_writes(delete, ordered, start_within_s=budget.get_remaining_s() / 2)
        problems = {resource.uid: str(error) for resource, error in errors.items()}
        # The wait polls only where objects were found, because a cluster-wide list makes the server read every pod.
        namespaces = sorted({resource.namespace or resource.name for resource in objects})
        remaining = self._wait_until_deleted(run, namespaces, budget)
        leftovers = (replace(resource, detail=problems.get(resource.uid, resource.detail)) for resource in remaining)
        return DeletionResult(len(objects), tuple(leftovers))

    def list_leftovers(self, run: str, *, deadline_s: float) -> tuple[Leftover, ...]:
        return self._list_leftovers(run, RequestBudget("list leftovers", deadline_s))

    def read_lease(self, *, deadline_s: float) -> Lease | None:
        return self._fetch_lease(RequestBudget("read lock", deadline_s))[0]

    def acquire_lease(self, *, holder: str, run: str, abort_command: str, expires_s: int, deadline_s: float) -> Lease:
        budget = RequestBudget("acquire lock", deadline_s)
        current, now_s = self._fetch_lease(budget)
        manifest = build_lease_manifest(
            namespace=LOCK_NAMESPACE,
            holder=holder,
            run=validate_run_id(run),
            abort_command=abort_command,
            duration_s=expires_s,
            acquired=_format_micro_time(now_s),
            renewed=_format_micro_time(now_s),
        )
        if current is not None and not _can_acquire(current, holder, run, now_s):
            raise _make_lock_error(current)
        return self._write_lease(add_metadata(manifest, self._object_metadata), current, budget)

    def renew_lease(self, lease: Lease, *, expires_s: int, deadline_s: float) -> Lease:
        budget = RequestBudget("renew lock", deadline_s)
        request = KubeRequest("GET", _LEASE)
        response = self._send(request, budget)
        resource = parse_response(request, response, deadline_s=deadline_s)
        current = parse.parse_lease(resource)
        if (current.holder, current.run) != (lease.holder, lease.run):
            raise _make_lock_error(current)
        renewal = {"renewTime": _format_micro_time(_get_server_time_s(response)), "leaseDurationSeconds": expires_s}
        spec = {**resource["spec"], **renewal}
        return self._write_lease({**resource, "spec": spec}, current, budget)

    def release_lease(self, lease: Lease, *, deadline_s: float) -> bool:
        budget = RequestBudget("release lock", deadline_s)
        current, _ = self._fetch_lease(budget)
        if current is None or (current.holder, current.run) != (lease.holder, lease.run):
            return True
        options = {"preconditions": {"uid": current.uid, "resourceVersion": current.version}}
        try:
            self._request_json(KubeRequest("DELETE", _LEASE, {}, options), budget)
        except KubeRefused as error:
            if error.status == CONFLICT:
                return False
            if error.status != NOT_FOUND:
                raise
        return True

    def _list_run_objects(self, path: str, run: str, budget: RequestBudget) -> list[dict[str, Any]]:
        return self._list_items(path, _format_run_selector(run), budget)

    def _list_leftovers(self, run: str, budget: RequestBudget, namespaces: Sequence[str] = ()) -> tuple[Leftover, ...]:
        """List the run's Jobs and pods in `namespaces` (default: all), and then its namespaces."""
        collections = [("Job", JOBS_PATH), ("Pod", PODS_PATH)]
        if namespaces:
            collections = [(kind, get_kind_path(kind, name)) for kind in ("Job", "Pod") for name in namespaces]
        leftovers = []
        for kind, path in (*collections, ("Namespace", NAMESPACES_PATH)):
            leftovers += [parse.parse_leftover(kind, found) for found in self._list_run_objects(path, run, budget)]
        return tuple(leftovers)

    def _wait_until_deleted(self, run: str, namespaces: Sequence[str], budget: RequestBudget) -> tuple[Leftover, ...]:
        """Return the objects of the last complete list. Raises KubeError if there was none."""
        remaining = self._list_leftovers(run, budget, namespaces)
        while remaining and budget.wait_for_next_poll():
            try:
                remaining = self._list_leftovers(run, budget, namespaces)
            except KubeError:
                # Through a slow proxy, the deadline usually passes during a list. That is no failure of the API.
                if budget.has_time_for_poll():
                    raise
        return remaining

    def _send_suspension(self, job: JobFacts, budget: RequestBudget) -> None:
        """Raises KubeError. A Job that was deleted since it was listed is not an error."""
        patch = {"metadata": {"uid": job.uid}, "spec": {"suspend": True}}
        path = get_kind_path("Job", job.namespace) + f"/{job.name}"
        try:
            self._request_json(KubeRequest("PATCH", path, {}, patch, "application/merge-patch+json"), budget)
        except KubeRefused as error:
            if error.status != NOT_FOUND:
                raise

    def _send_deletion(self, resource: Leftover, budget: RequestBudget) -> None:
        """Raises KubeError. An object that is gone or replaced is not an error."""
        options: dict[str, object] = {"preconditions": {"uid": resource.uid}}
        options["propagationPolicy"] = "Background"
        if resource.kind == "Pod":
            options["gracePeriodSeconds"] = 0
        path = get_kind_path(resource.kind, resource.namespace) + f"/{resource.name}"
        try:
            self._request_json(KubeRequest("DELETE", path, {}, options), budget)
        except KubeRefused as error:
            if error.status not in (NOT_FOUND, CONFLICT):
                raise

    def _create_or_adopt(self, manifest: Mapping[str, object], budget: RequestBudget) -> dict[str, Any]:
        request = self._build_create_request(manifest, {})
        try:
            # A Job starts load, which a stop during the wait may forbid (I3).
            return self._request_json(request, budget, may_repeat=manifest["kind"] != "Job")
        except KubeRefused as error:
            if error.status != CONFLICT or isinstance(error, QuotaConflict):
                raise
            existing = self._read_existing(manifest, budget)
            if parse.get_labels(existing).get(RUN_LABEL) != parse.get_labels(manifest).get(RUN_LABEL):
                raise
            return existing

    def _read_existing(self, manifest: Mapping[str, object], budget: RequestBudget) -> dict[str, Any]:
        """Read the existing object. Never raises KubeRefused, which callers take to mean "not created"."""
        try:
            return self._request_json(KubeRequest("GET", get_object_path(manifest)), budget)
        except KubeRefused as error:
            raise KubeError(f"{budget.operation}: the object exists but cannot be read: {error}") from error

    def _wait_for_controller(
        self, path: str, is_ready: Callable[[Mapping[str, Any]], bool], budget: RequestBudget
    ) -> None:
        answered_s: float | None = None
        while True:
            try:
                if is_ready(self._request_json(KubeRequest("GET", path), budget)):
                    return
                answered_s = time.monotonic()
            except KubeRefused as error:
                if error.status != NOT_FOUND:
                    raise
                answered_s = time.monotonic()
            except KubeError:
                # The last poll gets only what is left of the time. Its timeout must not blame the API server.
                if answered_s is None or time.monotonic() - answered_s > MAX_SILENCE_S:
                    raise
            if not budget.wait_for_next_poll():
                raise KubeError(
                    f"{budget.operation}: {path} not ready in {budget.deadline_s:g} s. Check that "
                    "kube-controller-manager runs, and try again. After an API outage, it may need a minute"
                )

    def _fetch_lease(self, budget: RequestBudget) -> tuple[Lease | None, float]:
        """Return the lock, if any, and the API server's Unix time."""
        request = KubeRequest("GET", _LEASE)
        response = self._send(request, budget)
        now_s = _get_server_time_s(response)
        if response.status == NOT_FOUND:
            return None, now_s
        return parse.parse_lease(parse_response(request, response, deadline_s=budget.deadline_s)), now_s

    def _write_lease(self, manifest: Mapping[str, Any], current: Lease | None, budget: RequestBudget) -> Lease:
        """Create the lock, or replace the version that was read. Raises LockHeld if another client wins."""
        request = KubeRequest("POST", _LEASES, {}, manifest)
        if current is not None:
            preconditions = {"uid": current.uid, "resourceVersion": current.version}
            body = {**manifest, "metadata": {**manifest["metadata"], **preconditions}}
            request = KubeRequest("PUT", _LEASE, {}, body)
        try:
            return parse.parse_lease(self._request_json(request, budget))
        except KubeRefused as error:
            winner = self._fetch_lease(budget)[0] if error.status == CONFLICT else None
            if winner is None:
                raise
            raise _make_lock_error(winner) from error


def _sort_newest_first(objects: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """The newest pods may still be pending, where no kill reaches them, so they must not wait behind running ones."""
    return sorted(objects, key=lambda resource: parse.get_metadata(resource).get("creationTimestamp", ""), reverse=True)


def _can_acquire(lease: Lease, holder: str, run: str, now_s: float) -> bool:
    is_ours = (lease.holder, lease.run) == (holder, run)
    return is_ours or not lease.holder or lease.expires_unix_s <= now_s


def _make_lock_error(lease: Lease) -> LockHeld:
    until = "with no expiry"
    if lease.expires_unix_s != float("inf"):
        until = "until " + _format_micro_time(lease.expires_unix_s)
    abort_hint = f"; abort it with: {lease.abort_command}" if lease.abort_command else ""
    holder = f"{lease.holder or 'an unknown holder'} for run {lease.run or '(unnamed)'}"
    return LockHeld(f"the cluster is locked by {holder} {until}{abort_hint}", code="cluster-locked")


def _get_server_time_s(response: KubeResponse) -> float:
    """Return the API server's clock, because operators' clocks can differ by more than a lease duration."""
    return time.time() if response.server_unix_s is None else response.server_unix_s


def _format_micro_time(unix_s: float) -> str:
    moment = datetime.fromtimestamp(unix_s, UTC)
    return moment.strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _is_quota_active(quota: Mapping[str, Any]) -> bool:
    return bool((quota.get("status") or {}).get("hard"))


def _format_run_selector(run: str) -> str:
    return f"{RUN_LABEL}={validate_run_id(run)}"


def _send_writes[T](
    write: Callable[[T], None], resources: Iterable[T], *, start_within_s: float = math.inf
) -> dict[T, KubeError]:
    """Start `write` for each resource in order, and return the errors. `write` must have a deadline.

    The pace is fast enough for a distant proxy, and slow enough for a weak etcd. Resources whose turn comes after
    `start_within_s` are left out, without an error.
    """
    last_start_s = time.monotonic() + start_within_s
    writes: dict[T, Future[None]] = {}
    in_flight: set[Future[None]] = set()
    with ThreadPoolExecutor(MAX_WRITES_IN_FLIGHT, thread_name_prefix="write") as pool:
        for resource in resources:
            in_flight = wait(in_flight, timeout=1 / MAX_OVERLAPPING_WRITES_PER_S).not_done
            if len(in_flight) >= MAX_WRITES_IN_FLIGHT:
                in_flight = wait(in_flight, return_when=FIRST_COMPLETED).not_done
            if time.monotonic() > last_start_s:
                break
            writes[resource] = pool.submit(write, resource)
            in_flight.add(writes[resource])
    errors = {}
    for resource, future in writes.items():
        try:
            future.result()
        except KubeError as error:
            errors[resource] = error
    return errors
