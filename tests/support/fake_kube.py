"""An in-memory Kubernetes API: Jobs create pods, preconditions are enforced, faults are scripted.

`FakeKube` runs the real client code over this API. The contract suite runs against both it and a real server.
"""

import itertools
import json
import queue
import re
import threading
from collections.abc import Callable, Generator, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from stressor.access.kube.api import ApiKube
from stressor.access.kube.model import AccessQuery
from stressor.access.kube.priority import build_priority_class
from stressor.access.kube.transport import KubeRequest, KubeResponse, raise_for_status
from stressor.base.errors import KubeError

# Authorization attributes of a request, derived from its method and path as the API server does.

_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}


def derive_access_attributes(request: KubeRequest) -> AccessQuery | None:
    """Return the access that `request` needs, or None for public paths (/apis, /readyz).

    A Namespace object counts as inside itself (apiserver/pkg/endpoints/request).
    """
    if request.path == "/metrics":
        return AccessQuery("get", request.path)
    parts = request.path.strip("/").split("/")
    if parts[:1] == ["api"] and len(parts) > 2:
        group, rest = "", parts[2:]
    elif parts[:1] == ["apis"] and len(parts) > 3:
        group, rest = parts[1], parts[3:]
    else:
        return None
    namespace = rest[1] if rest[0] == "namespaces" and len(rest) > 1 else ""
    if namespace and len(rest) > 2:
        rest = rest[2:]
    resource, name, subresource = (*rest, "", "")[:3]
    read = "watch" if request.query.get("watch") else "list"
    verb = _VERBS.get(request.method) or ("get" if name else read)
    return AccessQuery(verb, resource, group, subresource, namespace, name)


def answer_access_review(review: Mapping[str, Any], is_allowed: Callable[[AccessQuery], bool | None]) -> dict[str, Any]:
    """Fill in the status of a SelfSubjectAccessReview. `is_allowed` returns None for an authorizer error."""
    path = review["spec"].get("nonResourceAttributes")
    if path is None:
        question = AccessQuery(**review["spec"]["resourceAttributes"])
    else:
        question = AccessQuery(path["verb"], path["path"])
    allowed = is_allowed(question)
    status: dict[str, Any] = {"allowed": bool(allowed)}
    if allowed is None:
        status["evaluationError"] = "webhook authorizer: connection refused"
    return {**review, "status": status}


Object = dict[str, Any]
PRIORITY_CLASSES = "/apis/scheduling.k8s.io/v1/priorityclasses"


@dataclass(frozen=True, slots=True)
class ApiFault:
    """A fault for the next `times` requests of `method` whose path contains `path`.

    `status` 0 means no response (KubeError). With `is_applied`, the request still takes effect, and dry runs are
    exempt. `status_fields` are added to the Status in the response.
    """

    method: str
    path: str
    status: int = 0
    times: int = 1
    is_applied: bool = False
    retry_after_s: float | None = None
    spares_dry_runs: bool = False
    status_fields: Object | None = None

    def matches(self, request: KubeRequest) -> bool:
        is_exempt = (self.is_applied or self.spares_dry_runs) and "dryRun" in request.query
        return self.method == request.method and self.path in request.path and not is_exempt


def make_quota_conflict(path, times=1):
    """The answer to a create when admission cannot update the quota. A dry run does not update it."""
    fields = {"reason": "Conflict", "details": {"name": "stressor", "kind": "resourcequotas"}}
    return ApiFault("POST", path, 409, times, spares_dry_runs=True, status_fields=fields)


class MemoryApi:
    """The part of the Kubernetes API that stressor uses, as a `Transport`. Requests are serialised.

    `objects` is keyed by path. `unix_s` is the server's clock. `denied` holds forbidden (verb, resource[/subresource])
    pairs, and `authorizer_errors` those on which the authorizer fails. `rejections` (status, message) and `warnings`
    are admission responses by kind. `configz` and `cadvisor` are kubelet responses by node.
    """

    def __init__(self, unix_s: float = 1_800_000_000.0) -> None:
        self.unix_s = unix_s
        self.requests: list[KubeRequest] = []
        self.objects: dict[str, Object] = {}
        self.logs: dict[tuple[str, str], bytes] = {}
        self.stuck_kinds: set[str] = set()
        self.denied: set[tuple[str, str]] = set()
        self.authorizer_errors: set[tuple[str, str]] = set()
        self.rejections: dict[str, tuple[int, str]] = {}
        self.warnings: dict[str, tuple[str, ...]] = {}
        self.configz: dict[str, Object] = {}
        self.cadvisor: dict[str, bytes] = {}
        self.groups = {"authorization.k8s.io", "batch", "coordination.k8s.io", "storage.k8s.io"}
        self.groups.add("admissionregistration.k8s.io")
        self.watch_chunks: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._faults: list[ApiFault] = []
        self._lock = threading.RLock()
        self._versions = itertools.count(1)
        self._addresses = itertools.count(2)
        for name in ("kube-system", "default"):
            self._store_object("/api/v1/namespaces", {"kind": "Namespace", "metadata": {"name": name}})
        self.objects[f"{PRIORITY_CLASSES}/stressor-load"] = build_priority_class()

    def inject_fault(self, fault: ApiFault) -> None:
        """Queue `fault`. Faults are consumed in order."""
        self._faults.append(fault)

    def block_deletion(self, kind: str) -> None:
        """Leave deleted objects of `kind` in Terminating, as a stuck finalizer does."""
        self.stuck_kinds.add(kind)

    def add_object(self, path: str, obj: Object) -> None:
        """Add an object to the collection at `path`, bypassing admission."""
        self._store_object(path, obj)

    def add_node(
        self, name: str, *, ready: str = "True", control_plane: bool = False, images: tuple[tuple[str, ...], ...] = ()
    ) -> None:
        """Add a node; `ready` is its condition's status, `images` are the names of each image."""
        labels = {"kubernetes.io/hostname": name}
        if control_plane:
            labels["node-role.kubernetes.io/control-plane"] = ""
        node: Object = {
            "kind": "Node",
            "metadata": {"name": name, "labels": labels},
            "spec": {},
            "status": {
                "conditions": [{"type": "MemoryPressure", "status": "False"}, {"type": "Ready", "status": ready}],
                "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}],
                "allocatable": {"cpu": "1900m", "memory": "4Gi", "pods": "110"},
                "nodeInfo": {"kubeletVersion": "v1.36.0"},
                "images": [{"names": list(names), "sizeBytes": 1} for names in images],
            },
        }
        self.configz[name] = {"kubeletconfig": {"failSwapOn": True}}
        self.cadvisor[name] = b'container_last_seen{container="",id="/",pod=""} 1\n'
        self._store_object("/api/v1/nodes", node)

    def finish_job(self, job_name: str, *, exit_code: int, log: str = "", reason: str = "", evicted: str = "") -> None:
        """Terminate a Job and its load container. `evicted` is the kubelet's eviction message."""
        for pod in self._find_job_pods(job_name):
            terminated = {"exitCode": exit_code, "reason": reason or _termination_reason(exit_code)}
            pod["status"] = {
                "phase": "Failed" if exit_code else "Succeeded",
                "containerStatuses": [{"name": "load", "state": {"terminated": terminated}}],
            }
            if evicted:
                pod["status"] |= {"reason": "Evicted", "message": evicted}
            key = (pod["metadata"]["namespace"], pod["metadata"]["name"])
            self.logs[key] = log.encode()
        for job in self._find_by_name("Job", job_name):
            condition = {"type": "Failed" if exit_code else "Complete", "status": "True"}
            counts = {"failed": 1} if exit_code else {"succeeded": 1}
            job["status"] = {"active": 0, **counts, "conditions": [condition]}

    def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse:
        with self._lock:
            return self._send_locked(request, deadline_s)

    def open_stream(self, request: KubeRequest, *, deadline_s: float, idle_s: float) -> Generator[bytes]:
        """A watch sends only what a test has put in `watch_chunks`, and ends at an empty chunk."""
        raise_for_status(request, self.send(request, deadline_s=deadline_s), deadline_s=deadline_s)
        return (chunk for chunk in iter(self.watch_chunks.get, b""))

    def _send_locked(self, request: KubeRequest, deadline_s: float) -> KubeResponse:
        self.requests.append(request)
        fault = self._next_fault(request)
        if fault is None:
            return self._handle_request(request)
        if fault.is_applied:
            self._handle_request(request)
        if fault.status == 0:
            raise KubeError(f"{request}: no answer within {deadline_s:g} s")
        body = _failure_status(fault.status, "scripted") | (fault.status_fields or {})
        response = self._build_response(fault.status, body)
        return replace(response, retry_after_s=fault.retry_after_s)

    def _next_fault(self, request: KubeRequest) -> ApiFault | None:
        for index, fault in enumerate(self._faults):
            if fault.matches(request):
                remaining = fault.times - 1
                rest = [replace(fault, times=remaining)]
                self._faults[index : index + 1] = rest if remaining else []
                return fault
        return None

    def _build_response(self, status: int, body: Object) -> KubeResponse:
        return KubeResponse(status, json.dumps(body).encode(), self.unix_s)

    def _handle_request(self, request: KubeRequest) -> KubeResponse:
        question = derive_access_attributes(request)
        if question is not None and self._is_allowed(question) is not True:
            return self._build_response(403, _failure_status(403, f"forbidden: {question}"))
        text_handler = {"log": self._get_pod_log, "cadvisor": self._get_cadvisor_metrics}.get(
            request.path.split("/")[-1]
        )
        if text_handler is not None:
            return text_handler(request)
        methods: dict[str, Callable[[KubeRequest], tuple[int, Object]]] = {
            "GET": self._handle_get,
            "POST": self._handle_post,
            "PUT": self._handle_put,
            "PATCH": self._handle_patch,
            "DELETE": self._handle_delete,
        }
        status, body = methods[request.method](request)
        posted = request.method == "POST" and status == 201
        warnings = self.warnings.get(body.get("kind", ""), ()) if posted else ()
        return KubeResponse(status, json.dumps(body).encode(), self.unix_s, warnings)

    def _is_allowed(self, question: AccessQuery) -> bool | None:
        """Return None if the authorizer fails."""
        resource = "/".join(filter(None, (question.resource, question.subresource)))
        if (question.verb, resource) in self.authorizer_errors:
            return None
        return (question.verb, resource) not in self.denied

    def _get_pod_log(self, request: KubeRequest) -> KubeResponse:
        parts = request.path.split("/")
        text = self.logs.get((parts[4], parts[6]))
        if text is None:
            return self._build_response(404, _failure_status(404, "no such pod"))
        containers = self.objects.get(request.path.removesuffix("/log"), {}).get("spec", {}).get("containers", ())
        if len(containers) > 1 and "container" not in request.query:
            return self._build_response(400, _failure_status(400, "a container name must be specified"))
        return KubeResponse(200, text[: int(request.query["limitBytes"])], self.unix_s)

    def _get_cadvisor_metrics(self, request: KubeRequest) -> KubeResponse:
        page = self.cadvisor.get(request.path.split("/")[4])
        unavailable = self._build_response(503, _failure_status(503, "error trying to reach service"))
        return unavailable if page is None else KubeResponse(200, page, self.unix_s)

    def _handle_get(self, request: KubeRequest) -> tuple[int, Object]:
        if request.path in self.objects:
            return 200, self.objects[request.path]
        if request.path == "/version":
            return 200, {"gitVersion": "v1.34.4"}
        if request.path == "/apis":
            groups = [{"name": name} for name in sorted(self.groups)]
            return 200, {"kind": "APIGroupList", "groups": groups}
        question = derive_access_attributes(request)
        if question is not None and question.subresource == "proxy":
            config = self.configz.get(question.name)
            return (200, config) if config else (503, _failure_status(503, "error trying to reach service"))
        served = question is None or question.group in {"", *self.groups}
        if not served or not _is_collection(request.path):
            return 404, _failure_status(404, f"{request.path} not found")
        start = int(request.query.get("continue", "0"))
        end = start + int(request.query.get("limit", "500"))
        items = [obj for obj in self._list_collection(request.path) if _matches_selectors(obj, request)]
        metadata = {"continue": str(end)} if end < len(items) else {}
        return 200, {"kind": "List", "metadata": metadata, "items": items[start:end]}

    def _handle_post(self, request: KubeRequest) -> tuple[int, Object]:
        body: Object = json.loads(json.dumps(request.body))
        if body["kind"] == "SelfSubjectAccessReview":
            return 201, answer_access_review(body, self._is_allowed)
        if body["kind"] in self.rejections:
            status, message = self.rejections[body["kind"]]
            return status, _failure_status(status, message)
        if f"{request.path}/{body['metadata']['name']}" in self.objects:
            return 409, _failure_status(409, "already exists")
        namespace = body["metadata"].get("namespace")
        if namespace and f"/api/v1/namespaces/{namespace}" not in self.objects:
            return 404, _failure_status(404, f"namespace {namespace} not found")
        if body["kind"] == "Pod" and (problem := self._admit_priority(body["spec"])):
            return 403, _failure_status(403, problem)
        if request.query.get("dryRun") == "All":
            return 201, body
        return 201, self._store_object(request.path, body)

    def _admit_priority(self, spec: Object) -> str:
        """Set the values of the pod's class, or of the default class. Return why the pod is rejected, or ""."""
        classes = {item["metadata"]["name"]: item for item in self._list_collection(PRIORITY_CLASSES)}
        name = spec.get("priorityClassName")
        if name and name not in classes:
            return f"no PriorityClass with name {name} was found"
        chosen = classes[name] if name else next((item for item in classes.values() if item.get("globalDefault")), {})
        policy = chosen.get("preemptionPolicy", "PreemptLowerPriority")
        for key, value in (("priority", chosen.get("value", 0)), ("preemptionPolicy", policy)):
            if spec.setdefault(key, value) != value:
                return f"{key} must not be provided in pod spec; priority admission controller computed {value}"
        return ""

    def _handle_put(self, request: KubeRequest) -> tuple[int, Object]:
        current = self.objects.get(request.path)
        if current is None:
            return 404, _failure_status(404, "not found")
        body: Object = json.loads(json.dumps(request.body))
        if not _meets_preconditions(body["metadata"], current):
            return 409, _failure_status(409, "the object has been modified")
        body["metadata"] |= {key: current["metadata"][key] for key in ("uid", "resourceVersion")}
        if body != current:
            # As on a real server, a no-op update does not change the resourceVersion.
            body["metadata"]["resourceVersion"] = str(next(self._versions))
        self.objects[request.path] = body
        return 200, body

    def _handle_patch(self, request: KubeRequest) -> tuple[int, Object]:
        current = self.objects.get(request.path)
        body: Mapping[str, Any] = request.body or {}
        if current is None:
            return 404, _failure_status(404, "not found")
        if not _meets_preconditions(body.get("metadata") or {}, current):
            return 409, _failure_status(409, "Precondition failed: UID in precondition")
        current["spec"].update(body["spec"])
        current["metadata"]["resourceVersion"] = str(next(self._versions))
        if current["spec"].get("suspend"):
            self._remove_pods(current["metadata"]["name"])
            current["status"] = {"conditions": [{"type": "Suspended", "status": "True"}]}
        return 200, current

    def _handle_delete(self, request: KubeRequest) -> tuple[int, Object]:
        current = self.objects.get(request.path)
        if current is None:
            return 404, _failure_status(404, "not found")
        preconditions: Any = (request.body or {}).get("preconditions") or {}
        if not _meets_preconditions(preconditions, current):
            return 409, _failure_status(409, "Precondition failed")
        self._remove_object(request.path)
        return 200, {"kind": "Status", "status": "Success"}

    def _store_object(self, path: str, obj: Object) -> Object:
        version = str(next(self._versions))
        obj["metadata"] |= {"uid": f"uid-{version}", "resourceVersion": version}
        self.objects[f"{path}/{obj['metadata']['name']}"] = obj
        if obj["kind"] == "Namespace":
            account = {"kind": "ServiceAccount", "metadata": {"name": "default"}}
            self._store_object(f"{path}/{obj['metadata']['name']}/serviceaccounts", account)
        elif obj["kind"] == "Service":
            obj["spec"]["clusterIP"] = "10.96.0.80"
        elif obj["kind"] == "ResourceQuota":
            obj["status"] = {"hard": obj["spec"]["hard"]}
        elif obj["kind"] == "Job":
            pods = obj["spec"]["parallelism"]
            obj["status"] = {"active": pods}
            for index in range(pods):
                self._start_pod(obj, "pod" if pods == 1 else str(index))
        return obj

    def _start_pod(self, job: Object, name: str) -> None:
        meta, template = job["metadata"], job["spec"]["template"]
        labels = {**template["metadata"]["labels"], "batch.kubernetes.io/job-name": meta["name"]}
        node = template["spec"]["nodeSelector"]["kubernetes.io/hostname"]
        pod: Object = {
            "kind": "Pod",
            "metadata": {
                "name": f"{meta['name']}-{name}",
                "namespace": meta["namespace"],
                "labels": labels,
                "ownerReferences": [{"kind": "Job", "name": meta["name"]}],
            },
            "spec": {**json.loads(json.dumps(template["spec"])), "nodeName": node},
            "status": {
                "phase": "Running",
                "podIP": f"10.244.0.{next(self._addresses)}",
                "containerStatuses": [{"name": "load", "state": {"running": {}}}],
            },
        }
        self.logs[meta["namespace"], pod["metadata"]["name"]] = b""
        self._store_object(f"/api/v1/namespaces/{meta['namespace']}/pods", pod)

    def _remove_object(self, path: str) -> None:
        """Delete an object and its dependents: a Job's pods, a namespace's contents."""
        obj = self.objects[path]
        if obj["kind"] in self.stuck_kinds:
            obj["metadata"] |= {"deletionTimestamp": "2027-01-15T08:00:00Z"}
            return
        del self.objects[path]
        if obj["kind"] == "Job":
            self._remove_pods(obj["metadata"]["name"])
        elif obj["kind"] == "Namespace":
            name = obj["metadata"]["name"]
            for inner in [p for p in self.objects if f"/namespaces/{name}/" in p]:
                if inner in self.objects:
                    self._remove_object(inner)

    def _remove_pods(self, job_name: str) -> None:
        for pod in list(self._find_job_pods(job_name)):
            meta = pod["metadata"]
            self._remove_object(f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}")

    def _find_job_pods(self, job_name: str) -> Iterator[Object]:
        key = "batch.kubernetes.io/job-name"
        pods = (obj for obj in self.objects.values() if obj["kind"] == "Pod")
        return (pod for pod in pods if pod["metadata"].get("labels", {}).get(key) == job_name)

    def _find_by_name(self, kind: str, name: str) -> Iterator[Object]:
        objects = (obj for obj in self.objects.values() if obj["kind"] == kind)
        return (obj for obj in objects if obj["metadata"]["name"] == name)

    def _list_collection(self, collection: str) -> list[Object]:
        """List a collection, in one namespace or across all of them."""
        group, _, plural = collection.rpartition("/")
        return [
            obj
            for path, obj in sorted(self.objects.items())
            if path.startswith(f"{group}/") and path.split("/")[-2] == plural
        ]


class FakeKube(ApiKube):
    """An in-memory `Kube`. Set up nodes, Job results, faults and the clock through `api`."""

    def __init__(self, api: MemoryApi | None = None, object_metadata=()) -> None:
        self.api = MemoryApi() if api is None else api
        super().__init__(self.api, object_metadata)


def _termination_reason(exit_code: int) -> str:
    return "Error" if exit_code else "Completed"


def _failure_status(code: int, message: str) -> Object:
    return {"kind": "Status", "status": "Failure", "code": code, "message": message}


def _is_collection(path: str) -> bool:
    """Whether `path` names a collection: it ends in a plural that is not an object's name."""
    parts = path.split("/")
    inside = parts[parts.index("namespaces") + 2 :] if "namespaces" in parts[:-1] else parts[-1:]
    return len(inside) == 1


def _matches_selectors(obj: Object, request: KubeRequest) -> bool:
    """Match label selectors (`key`, `!key`, `key=value`) and field selectors (`path=value`, `path!=value`).

    A label selector may end with `,key notin (a,b)`.
    """
    labels, label_selector = obj["metadata"].get("labels", {}), request.query.get("labelSelector", "")
    if exclusion := re.fullmatch(r"(.*),(\S+) notin \((.+)\)", label_selector):
        label_selector, excluded_key, excluded_values = exclusion.groups()
        if labels.get(excluded_key) in excluded_values.split(","):
            return False
    key, equals, value = label_selector.partition("=")
    fields = (selector for selector in request.query.get("fieldSelector", "").split(",") if selector)
    return (
        (not key or (key.removeprefix("!") in labels) != key.startswith("!"))
        and (not equals or labels.get(key) == value)
        and all(_matches_field(obj, selector) for selector in fields)
    )


def _matches_field(obj: Object, field: str) -> bool:
    path, _, value = field.partition("=")
    if path.endswith("!"):
        return _get_field(obj, path[:-1]) != value
    return _get_field(obj, path) == value


def _get_field(obj: Object, path: str) -> object:
    value: Any = obj
    for part in path.split("."):
        value = value.get(part, {})
    return value


def _meets_preconditions(wanted: Mapping[str, Any], current: Object) -> bool:
    keys = ("uid", "resourceVersion")
    return all(wanted.get(key) in (None, current["metadata"].get(key)) for key in keys)
