from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, TypeVar

from stressor.errors import KubeError
from stressor.kube import facts, survey_facts
from stressor.kube.base import (
    Access,
    AccessQuestion,
    DryRun,
    KubeRefused,
    NodeImages,
    RunNamespace,
)
from stressor.kube.calico import FELIX, FelixFacts, felix
from stressor.kube.calls import NOT_FOUND, Budget, Calls
from stressor.kube.events import EventFacts
from stressor.kube.limits import LimitRangeFacts, QuotaFacts
from stressor.kube.paths import EVENTS, JOBS, NAMESPACES, NODES, PODS, collection_of
from stressor.kube.pods import NodeRequests
from stressor.kube.rewritten import rewritten
from stressor.kube.transport import Request, document, refuse_errors
from stressor.kube.volumes import FreeVolume, StorageClassFacts
from stressor.workloads.job import RUN_LABEL

AT_ONCE = 4
"""Concurrent access reviews. Kept low because the cluster may be in use."""
CLUSTER_QUOTAS = "quota.openshift.io"

_REVIEW = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
_UNENDED = ",".join(f"status.phase!={phase}" for phase in survey_facts.ENDED)
_REQUEST_TIMEOUT, _TOO_MANY, _SERVER_ERROR = 408, 429, 500
_NODES_AND_EVICTIONS = ("involvedObject.kind=Node", "reason=Evicted")
"""Field selectors that avoid listing all events, which can number tens of thousands per hour."""
NO_DRY_RUN = "does not support dry run"
"""The API server's HTTP 400 message for a webhook with side effects, which it did not call."""

T = TypeVar("T")


class Survey(Calls):
    """The read-only methods of `Kube`. Access reviews and dry runs are posted but never stored."""

    def configz(self, node: str, *, deadline_s: float) -> Mapping[str, object]:
        request = Request("GET", f"{NODES}/{node}/proxy/configz")
        return self._read(request, Budget("read configz", deadline_s))

    def cadvisor(self, node: str, *, deadline_s: float) -> bytes:
        request = Request("GET", f"{NODES}/{node}/proxy/metrics/cadvisor")
        left_s = Budget("read cadvisor", deadline_s).left_s()
        response = self._transport.send(request, deadline_s=left_s)
        refuse_errors(request, response, deadline_s=deadline_s)
        return response.body

    def events(self, *, deadline_s: float) -> tuple[EventFacts, ...]:
        budget, wanted = Budget("list events", deadline_s), _NODES_AND_EVICTIONS
        told = (one for fields in wanted for one in self._list(EVENTS, "", budget, fields=fields))
        return tuple({one.uid: one for one in map(survey_facts.event, told)}.values())

    def events_in(self, space: str, reason: str, *, deadline_s: float) -> tuple[EventFacts, ...]:
        path, budget = f"{NAMESPACES}/{space}/events", Budget("list events", deadline_s)
        return tuple(map(survey_facts.event, self._list(path, "", budget, fields=f"reason={reason}")))

    def felix(self, *, deadline_s: float) -> tuple[FelixFacts, ...]:
        return tuple(self._facts(FELIX, felix, Budget("list FelixConfigurations", deadline_s)))

    def api_groups(self, *, deadline_s: float) -> frozenset[str]:
        return self._groups(Budget("list API groups", deadline_s))

    def may(self, questions: Sequence[AccessQuestion], *, deadline_s: float) -> tuple[Access, ...]:
        budget = Budget("review access", deadline_s)
        with ThreadPoolExecutor(AT_ONCE, thread_name_prefix="review") as pool:
            return tuple(pool.map(partial(self._may, budget), questions))

    def dry_run(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> tuple[DryRun, ...]:
        budget = Budget("dry run", deadline_s)
        return tuple(self._dry_run(manifest, budget) for manifest in manifests)

    def node_images(self, *, deadline_s: float) -> tuple[NodeImages, ...]:
        nodes = self._list(NODES, "", Budget("list images", deadline_s))
        return tuple(sorted(map(survey_facts.node_images, nodes), key=lambda node: node.node))

    def node_requests(self, *, deadline_s: float) -> tuple[NodeRequests, ...]:
        pods = self._list(PODS, "", Budget("list requests", deadline_s), fields=_UNENDED)
        placed: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
        for pod in pods:
            placed[(pod.get("spec") or {}).get("nodeName") or ""].append(pod)
        # Ignore pods that are not scheduled yet.
        placed.pop("", None)
        return tuple(survey_facts.node_requests(node, placed[node]) for node in sorted(placed))

    def storage_classes(self, *, deadline_s: float) -> tuple[StorageClassFacts, ...]:
        path, budget = "/apis/storage.k8s.io/v1/storageclasses", "list storage classes"
        classes = self._facts(path, survey_facts.storage_class, Budget(budget, deadline_s))
        return tuple(sorted(classes, key=lambda one: one.name))

    def free_volumes(self, *, deadline_s: float) -> tuple[FreeVolume, ...]:
        budget = Budget("list persistent volumes", deadline_s)
        volumes = self._list("/api/v1/persistentvolumes", "", budget)
        free = (survey_facts.volume(thing) for thing in volumes if survey_facts.is_free(thing))
        return tuple(sorted(free, key=lambda one: one.name))

    def quotas(self, *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        budget = Budget("list quotas", deadline_s)
        quotas = self._facts("/api/v1/resourcequotas", survey_facts.quota, budget)
        return tuple(sorted(quotas, key=lambda one: (one.namespace, one.name)))

    def cluster_quotas(self, labels: Mapping[str, str], *, deadline_s: float) -> tuple[QuotaFacts, ...]:
        budget = Budget("list cluster quotas", deadline_s)
        # Check the API group first: RBAC refuses the list even if the resource does not exist.
        if CLUSTER_QUOTAS not in self._groups(budget):
            return ()
        things = self._list(f"/apis/{CLUSTER_QUOTAS}/v1/clusterresourcequotas", "", budget)
        own = (survey_facts.cluster_quota(thing) for thing in things if survey_facts.selects(thing, labels))
        return tuple(sorted(own, key=lambda one: one.name))

    def limit_ranges(self, *, deadline_s: float) -> tuple[LimitRangeFacts, ...]:
        budget = Budget("list limit ranges", deadline_s)
        ranges = self._facts("/api/v1/limitranges", survey_facts.limit_range, budget)
        return tuple(sorted(ranges, key=lambda one: (one.namespace, one.name)))

    def run_namespaces(self, *, deadline_s: float) -> tuple[RunNamespace, ...]:
        budget = Budget("list run namespaces", deadline_s)
        spaces = self._list(NAMESPACES, RUN_LABEL, budget)
        jobs = self._list(JOBS, RUN_LABEL, budget) if spaces else []
        return tuple(sorted((survey_facts.run_namespace(s, jobs) for s in spaces), key=lambda one: one.name))

    def _facts(self, path: str, read: Callable[[Mapping[str, Any]], T], budget: Budget) -> list[T]:
        return [read(thing) for thing in self._list(path, "", budget)]

    def _groups(self, budget: Budget) -> frozenset[str]:
        groups = self._read(Request("GET", "/apis"), budget).get("groups")
        if not isinstance(groups, list):
            raise KubeError(f"{budget.what}: /apis returned no API groups")
        return frozenset(str(group.get("name")) for group in groups)

    def _may(self, budget: Budget, question: AccessQuestion) -> Access:
        review = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": _attributes(question),
        }
        try:
            answer = self._read(Request("POST", _REVIEW, {}, review), budget)
        except KubeError as error:
            return Access(question, None, str(error))
        return survey_facts.access(question, answer)

    def _dry_run(self, manifest: Mapping[str, Any], budget: Budget) -> DryRun:
        request = Request("POST", collection_of(manifest), {"dryRun": "All"}, manifest)
        meta = facts.metadata(manifest)
        kind, namespace, name = manifest["kind"], meta.get("namespace", ""), meta.get("name", "")
        try:
            response = self._transport.send(request, deadline_s=budget.left_s())
            thing = document(request, response, deadline_s=budget.deadline_s)
        except KubeRefused as error:
            decided = None if _undecided(error) else False
            return DryRun(kind, namespace, name, decided, str(error))
        except KubeError as error:
            return DryRun(kind, namespace, name, None, str(error))
        if how := rewritten(manifest, thing):
            return DryRun(kind, namespace, name, False, how)
        told, labels = response.warnings, dict(facts.labels(thing))
        return DryRun(kind, namespace, name, True, "", told, labels)


def _attributes(question: AccessQuestion) -> dict[str, dict[str, str]]:
    """Build the spec of an access review. A resource that starts with "/" is a non-resource URL."""
    if question.resource.startswith("/"):
        return {"nonResourceAttributes": {"verb": question.verb, "path": question.resource}}
    asked = {
        "verb": question.verb,
        "group": question.group,
        "resource": question.resource,
        "subresource": question.subresource,
        "namespace": question.namespace,
        "name": question.name,
    }
    return {"resourceAttributes": {key: value for key, value in asked.items() if value}}


def _undecided(error: KubeRefused) -> bool:
    """Return whether admission was not reached: missing namespace, skipped webhook or server error."""
    return (
        error.status in (NOT_FOUND, _REQUEST_TIMEOUT, _TOO_MANY)
        or error.status >= _SERVER_ERROR
        or NO_DRY_RUN in str(error)
    )
