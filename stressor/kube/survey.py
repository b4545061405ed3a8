from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, TypeVar

from stressor.errors import KubeError
from stressor.kube import facts, survey_facts
from stressor.kube.base import AccessQuery, AccessResult, DryRunResult, KubeRefused, NodeImages, RunNamespace
from stressor.kube.calico import FELIX_PATH, FelixFacts, parse_felix_config
from stressor.kube.calls import NOT_FOUND, ApiReader, RequestBudget
from stressor.kube.events import EventFacts
from stressor.kube.limits import LimitRangeFacts, QuotaFacts
from stressor.kube.paths import EVENTS_PATH, JOBS_PATH, NAMESPACES_PATH, NODES_PATH, PODS_PATH, get_collection_path
from stressor.kube.pods import NodeRequests
from stressor.kube.rewritten import describe_admission_changes
from stressor.kube.transport import KubeRequest, parse_response, raise_for_status
from stressor.kube.volumes import FreeVolume, StorageClassFacts
from stressor.workloads.job import RUN_LABEL

MAX_CONCURRENT_REVIEWS = 4
"""Concurrent access reviews. Kept low because the cluster may be in use."""
CLUSTER_QUOTAS = "quota.openshift.io"

_REVIEW = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
_ACTIVE_PODS_SELECTOR = ",".join(f"status.phase!={phase}" for phase in survey_facts.FINISHED_PHASES)
_REQUEST_TIMEOUT, _TOO_MANY, _SERVER_ERROR = 408, 429, 500
_NODES_AND_EVICTIONS = ("involvedObject.kind=Node", "reason=Evicted")
"""Field selectors that avoid listing all events, which can number tens of thousands per hour."""
NO_DRY_RUN = "does not support dry run"
"""The API server's HTTP 400 message for a webhook with side effects, which it did not call."""

T = TypeVar("T")


class ReadOnlyKube(ApiReader):
    """The read-only methods of `Kube`. Access reviews and dry runs are posted but never stored."""

    def read_configz(self, node: str, *, deadline_s: float) -> Mapping[str, object]:
        request = KubeRequest("GET", f"{NODES_PATH}/{node}/proxy/configz")
        return self._request_json(request, RequestBudget("read configz", deadline_s))

    def read_cadvisor(self, node: str, *, deadline_s: float) -> bytes:
        request = KubeRequest("GET", f"{NODES_PATH}/{node}/proxy/metrics/cadvisor")
        left_s = RequestBudget("read cadvisor", deadline_s).get_remaining_s()
        response = self._transport.send(request, deadline_s=left_s)
        raise_for_status(request, response, deadline_s=deadline_s)
        return response.body

    def list_node_events(self, *, deadline_s: float) -> tuple[EventFacts, ...]:
        budget, selectors = RequestBudget("list events", deadline_s), _NODES_AND_EVICTIONS
        events = (event for fields in selectors for event in self._list_items(EVENTS_PATH, "", budget, fields=fields))
        return tuple({event.uid: event for event in map(survey_facts.parse_event, events)}.values())

    def list_events(self, namespace: str, reason: str, *, deadline_s: float) -> tuple[EventFacts, ...]:
        path, budget = f"{NAMESPACES_PATH}/{namespace}/events", RequestBudget("list events", deadline_s)
        return tuple(map(survey_facts.parse_event, self._list_items(path, "", budget, fields=f"reason={reason}")))

    def list_felix_configs(self, *, deadline_s: float) -> tuple[FelixFacts, ...]:
        return tuple(
            self._list_parsed(FELIX_PATH, parse_felix_config, RequestBudget("list FelixConfigurations", deadline_s))
        )

    def list_api_groups(self, *, deadline_s: float) -> frozenset[str]:
        return self._list_groups(RequestBudget("list API groups", deadline_s))

    def review_access(self, queries: Sequence[AccessQuery], *, deadline_s: float) -> tuple[AccessResult, ...]:
        budget = RequestBudget("review access", deadline_s)
        with ThreadPoolExecutor(MAX_CONCURRENT_REVIEWS, thread_name_prefix="review") as pool:
            return tuple(pool.map(partial(self._review_one_access, budget), queries))

    def dry_run(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> tuple[DryRunResult, ...]:
        budget = RequestBudget("dry run", deadline_s)
        return tuple(self._dry_run_manifest(manifest, budget) for manifest in manifests)

    def list_node_images(self, *, deadline_s: float) -> tuple[NodeImages, ...]:
        nodes = self._list_items(NODES_PATH, "", RequestBudget("list images", deadline_s))
        return tuple(sorted(map(survey_facts.parse_node_images, nodes), key=lambda node: node.node))

    def list_node_requests(self, *, deadline_s: float) -> tuple[NodeRequests, ...]:
        pods = self._list_items(PODS_PATH, "", RequestBudget("list requests", deadline_s), fields=_ACTIVE_PODS_SELECTOR)
        pods_by_node: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
        for pod in pods:
            pods_by_node[(pod.get("spec") or {}).get("nodeName") or ""].append(pod)
        # Ignore pods that are not scheduled yet.
        pods_by_node.pop("", None)
        return tuple(survey_facts.sum_node_requests(node, pods_by_node[node]) for node in sorted(pods_by_node))

    def list_storage_classes(self, *, deadline_s: float) -> tuple[StorageClassFacts, ...]:
        path, budget = "/apis/storage.k8s.io/v1/storageclasses", "list storage classes"
        classes = self._list_parsed(path, survey_facts.parse_storage_class, RequestBudget(budget, deadline_s))
        return tuple(sorted(classes, key=lambda item: item.name))

    def list_free_volumes(self, *, deadline_s: float) -> tuple[FreeVolume, ...]:
        budget = RequestBudget("list persistent volumes", deadline_s)
        volumes = self._list_items("/api/v1/persistentvolumes", "", budget)
        free = (survey_facts.parse_volume(resource) for resource in volumes if survey_facts.is_volume_free(resource))
        return tuple(sorted(free, key=lambda item: item.name))

    def list_quotas(self, *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        budget = RequestBudget("list quotas", deadline_s)
        quotas = self._list_parsed("/api/v1/resourcequotas", survey_facts.parse_quota, budget)
        return tuple(sorted(quotas, key=lambda item: (item.namespace, item.name)))

    def list_cluster_quotas(self, labels: Mapping[str, str], *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        budget = RequestBudget("list cluster quotas", deadline_s)
        # Check the API group first: RBAC refuses the list even if the resource does not exist.
        if CLUSTER_QUOTAS not in self._list_groups(budget):
            return ()
        resources = self._list_items(f"/apis/{CLUSTER_QUOTAS}/v1/clusterresourcequotas", "", budget)
        matching = (
            survey_facts.parse_cluster_quota(resource)
            for resource in resources
            if survey_facts.is_selected_by_quota(resource, labels)
        )
        return tuple(sorted(matching, key=lambda item: item.name))

    def list_limit_ranges(self, *, deadline_s: float) -> tuple[LimitRangeFacts, ...]:
        budget = RequestBudget("list limit ranges", deadline_s)
        ranges = self._list_parsed("/api/v1/limitranges", survey_facts.parse_limit_range, budget)
        return tuple(sorted(ranges, key=lambda item: (item.namespace, item.name)))

    def list_run_namespaces(self, *, deadline_s: float) -> tuple[RunNamespace, ...]:
        budget = RequestBudget("list run namespaces", deadline_s)
        namespaces = self._list_items(NAMESPACES_PATH, RUN_LABEL, budget)
        jobs = self._list_items(JOBS_PATH, RUN_LABEL, budget) if namespaces else []
        return tuple(
            sorted((survey_facts.parse_run_namespace(s, jobs) for s in namespaces), key=lambda item: item.name)
        )

    def _list_parsed(self, path: str, parse: Callable[[Mapping[str, Any]], T], budget: RequestBudget) -> list[T]:
        return [parse(resource) for resource in self._list_items(path, "", budget)]

    def _list_groups(self, budget: RequestBudget) -> frozenset[str]:
        groups = self._request_json(KubeRequest("GET", "/apis"), budget).get("groups")
        if not isinstance(groups, list):
            raise KubeError(f"{budget.operation}: /apis returned no API groups")
        return frozenset(str(group.get("name")) for group in groups)

    def _review_one_access(self, budget: RequestBudget, question: AccessQuery) -> AccessResult:
        review = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": _build_review_spec(question),
        }
        try:
            response = self._request_json(KubeRequest("POST", _REVIEW, {}, review), budget)
        except KubeError as error:
            return AccessResult(question, None, str(error))
        return survey_facts.parse_access_review(question, response)

    def _dry_run_manifest(self, manifest: Mapping[str, Any], budget: RequestBudget) -> DryRunResult:
        request = KubeRequest("POST", get_collection_path(manifest), {"dryRun": "All"}, manifest)
        meta = facts.get_metadata(manifest)
        kind, namespace, name = manifest["kind"], meta.get("namespace", ""), meta.get("name", "")
        try:
            response = self._transport.send(request, deadline_s=budget.get_remaining_s())
            resource = parse_response(request, response, deadline_s=budget.deadline_s)
        except KubeRefused as error:
            accepted = None if _is_undecided(error) else False
            return DryRunResult(kind, namespace, name, accepted, str(error))
        except KubeError as error:
            return DryRunResult(kind, namespace, name, None, str(error))
        if changes := describe_admission_changes(manifest, resource):
            return DryRunResult(kind, namespace, name, False, changes)
        warnings, labels = response.warnings, dict(facts.get_labels(resource))
        return DryRunResult(kind, namespace, name, True, "", warnings, labels)


def _build_review_spec(question: AccessQuery) -> dict[str, dict[str, str]]:
    """Build the spec of an access review. A resource that starts with "/" is a non-resource URL."""
    if question.resource.startswith("/"):
        return {"nonResourceAttributes": {"verb": question.verb, "path": question.resource}}
    attributes = {
        "verb": question.verb,
        "group": question.group,
        "resource": question.resource,
        "subresource": question.subresource,
        "namespace": question.namespace,
        "name": question.name,
    }
    return {"resourceAttributes": {key: value for key, value in attributes.items() if value}}


def _is_undecided(error: KubeRefused) -> bool:
    """Return whether admission was not reached: missing namespace, skipped webhook or server error."""
    return (
        error.status in (NOT_FOUND, _REQUEST_TIMEOUT, _TOO_MANY)
        or error.status >= _SERVER_ERROR
        or NO_DRY_RUN in str(error)
    )
