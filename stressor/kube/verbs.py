"""Implement the `Kube` interface on top of an HTTP transport.

Every write has a UID or resourceVersion precondition, so it cannot affect a newer object with the same name.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from stressor.errors import KubeError, LockHeld
from stressor.kube import facts
from stressor.kube.base import DeletionResult, JobFacts, KubeRefused, Lease, Leftover, NodeFacts, PodFacts
from stressor.kube.calls import CONFLICT, NOT_FOUND, RequestBudget
from stressor.kube.paths import (
    JOBS_PATH,
    NAMESPACES_PATH,
    PODS_PATH,
    get_collection_path,
    get_kind_path,
    get_object_path,
)
from stressor.kube.rewritten import describe_admission_changes
from stressor.kube.survey import ReadOnlyKube
from stressor.kube.transport import KubeRequest, KubeResponse, parse_response, raise_for_status
from stressor.workloads.job import LEASE_NAME, RUN_LABEL, build_lease_manifest, validate_run_id

LOCK_NAMESPACE = "kube-system"

_LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{LOCK_NAMESPACE}/leases"
_LEASE = f"{_LEASES}/{LEASE_NAME}"


class ApiKube(ReadOnlyKube):
    """`Kube` over any transport: the Kubernetes client's connection pool, or an in-memory fake."""

    def get_cluster_uid(self, *, deadline_s: float) -> str:
        budget = RequestBudget("read namespace kube-system", deadline_s)
        namespace = self._request_json(KubeRequest("GET", f"{NAMESPACES_PATH}/kube-system"), budget)
        uid = facts.get_metadata(namespace).get("uid")
        if not isinstance(uid, str) or not uid:
            raise KubeError("read namespace kube-system: the response has no UID")
        return uid

    def list_nodes(self, *, deadline_s: float) -> tuple[NodeFacts, ...]:
        budget = RequestBudget("list nodes", deadline_s)
        nodes = map(facts.parse_node, self._list_items("/api/v1/nodes", "", budget))
        return tuple(sorted(nodes, key=lambda node: node.name))

    def apply_namespace(self, manifests: Sequence[Mapping[str, object]], *, deadline_s: float) -> None:
        budget = RequestBudget("create namespace", deadline_s)
        for manifest in manifests:
            self._create_or_adopt(manifest, budget)
        for namespace_manifest in manifests:
            if namespace_manifest.get("kind") == "Namespace":
                name = facts.get_metadata(namespace_manifest)["name"]
                self._wait_until_ready(f"{NAMESPACES_PATH}/{name}/serviceaccounts/default", _is_present, budget)
        for manifest in manifests:
            # Until its status is filled in, a quota refuses every pod.
            if manifest.get("kind") == "ResourceQuota":
                self._wait_until_ready(get_object_path(manifest), _is_quota_active, budget)

    def create_job(self, manifest: Mapping[str, object], *, deadline_s: float) -> JobFacts:
        budget = RequestBudget("create job", deadline_s)
        stored = self._create_or_adopt(manifest, budget)
        if changes := describe_admission_changes(manifest, stored):
            raise KubeError(changes)
        return facts.parse_job(stored)

    def list_jobs(self, run: str, *, deadline_s: float) -> tuple[JobFacts, ...]:
        jobs = map(facts.parse_job, self._list_run_objects(JOBS_PATH, run, RequestBudget("list jobs", deadline_s)))
        return tuple(sorted(jobs, key=lambda job: (job.namespace, job.name)))

    def list_pods(self, run: str, *, deadline_s: float) -> tuple[PodFacts, ...]:
        pods = map(facts.parse_pod, self._list_run_objects(PODS_PATH, run, RequestBudget("list pods", deadline_s)))
        return tuple(sorted(pods, key=lambda pod: (pod.namespace, pod.name)))

    def read_pod_log(self, namespace: str, name: str, *, limit_bytes: int, deadline_s: float) -> str:
        path = f"{NAMESPACES_PATH}/{namespace}/pods/{name}/log"
        request = KubeRequest("GET", path, {"limitBytes": str(limit_bytes)})
        response = self._transport.send(request, deadline_s=deadline_s)
        raise_for_status(request, response, deadline_s=deadline_s)
        return response.body[:limit_bytes].decode("utf-8", "replace")

    def suspend_jobs(self, run: str, *, deadline_s: float) -> tuple[str, ...]:
        budget = RequestBudget("suspend jobs", deadline_s)
        suspended, problems = [], []
        for job in map(facts.parse_job, self._list_run_objects(JOBS_PATH, run, budget)):
            if job.condition in ("Complete", "Failed"):
                continue
            patch = {"metadata": {"uid": job.uid}, "spec": {"suspend": True}}
            path = f"/apis/batch/v1/namespaces/{job.namespace}/jobs/{job.name}"
            request = KubeRequest("PATCH", path, {}, patch, "application/merge-patch+json")
            try:
                self._request_json(request, budget)
                suspended.append(job.name)
            except KubeError as error:
                problems.append(error)
        if problems:
            done = f"suspended {len(suspended)}, failed {len(problems)}"
            raise KubeError(f"suspend jobs: {done}: {problems[0]}") from problems[0]
        return tuple(suspended)

    def delete_pods(self, run: str, *, deadline_s: float) -> tuple[str, ...]:
        budget = RequestBudget("delete pods", deadline_s)
        objects = self._list_run_objects(PODS_PATH, run, budget)
        pods = [facts.parse_leftover("Pod", pod) for pod in objects if not facts.parse_pod(pod).finished]
        problems = [error for pod in pods if (error := self._delete_object(pod, budget))]
        if problems:
            raise KubeError(f"delete pods: {len(problems)} of {len(pods)} failed: {problems[0]}")
        return tuple(pod.name for pod in pods)

    def delete_run(self, run: str, *, deadline_s: float) -> DeletionResult:
        budget = RequestBudget("delete run", deadline_s)
        objects = self._list_leftovers(run, budget)
        problems = {resource.uid: error for resource in objects if (error := self._delete_object(resource, budget))}
        remaining = objects
        while remaining:
            remaining = self._list_leftovers(run, budget)
            if not remaining or not budget.wait_for_next_poll():
                break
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
        return self._write_lease(manifest, current, budget)

    def renew_lease(self, lease: Lease, *, expires_s: int, deadline_s: float) -> Lease:
        budget = RequestBudget("renew lock", deadline_s)
        request = KubeRequest("GET", _LEASE)
        response = self._transport.send(request, deadline_s=budget.get_remaining_s())
        resource = parse_response(request, response, deadline_s=deadline_s)
        current = facts.parse_lease(resource)
        if (current.holder, current.run) != (lease.holder, lease.run):
            raise _make_lock_error(current)
        renewal = {"renewTime": _format_micro_time(_get_server_time_s(response)), "leaseDurationSeconds": expires_s}
        spec = {**resource["spec"], **renewal}
        return self._write_lease({**resource, "spec": spec}, current, budget)

    def release_lease(self, lease: Lease, *, deadline_s: float) -> None:
        budget = RequestBudget("release lock", deadline_s)
        current, _ = self._fetch_lease(budget)
        if current is None or (current.holder, current.run) != (lease.holder, lease.run):
            return
        options = {"preconditions": {"uid": current.uid, "resourceVersion": current.version}}
        try:
            self._request_json(KubeRequest("DELETE", _LEASE, {}, options), budget)
        except KubeRefused as error:
            # The lease was taken over or removed after the read, so there is nothing to release.
            if error.status not in (CONFLICT, NOT_FOUND):
                raise

    def _list_run_objects(self, path: str, run: str, budget: RequestBudget) -> list[dict[str, Any]]:
        return self._list_items(path, f"{RUN_LABEL}={validate_run_id(run)}", budget)

    def _list_leftovers(self, run: str, budget: RequestBudget) -> tuple[Leftover, ...]:
        kinds = (("Job", JOBS_PATH), ("Pod", PODS_PATH), ("Namespace", NAMESPACES_PATH))
        return tuple(
            facts.parse_leftover(kind, resource)
            for kind, path in kinds
            for resource in self._list_run_objects(path, run, budget)
        )

    def _delete_object(self, resource: Leftover, budget: RequestBudget) -> str:
        """Delete an object and return the error, or "". An object that is gone or replaced is not an error."""
        options: dict[str, object] = {"preconditions": {"uid": resource.uid}}
        options["propagationPolicy"] = "Background"
        if resource.kind == "Pod":
            options["gracePeriodSeconds"] = 0
        path = get_kind_path(resource.kind, resource.namespace) + f"/{resource.name}"
        try:
            self._request_json(KubeRequest("DELETE", path, {}, options), budget)
        except KubeRefused as error:
            return "" if error.status in (NOT_FOUND, CONFLICT) else str(error)
        except KubeError as error:
            return str(error)
        return ""

    def _create_or_adopt(self, manifest: Mapping[str, object], budget: RequestBudget) -> dict[str, Any]:
        request = KubeRequest("POST", get_collection_path(manifest), {}, manifest)
        try:
            return self._request_json(request, budget)
        except KubeRefused as error:
            if error.status != CONFLICT:
                raise
            existing = self._read_existing(manifest, budget)
            if facts.get_labels(existing).get(RUN_LABEL) != facts.get_labels(manifest).get(RUN_LABEL):
                raise
            return existing

    def _read_existing(self, manifest: Mapping[str, object], budget: RequestBudget) -> dict[str, Any]:
        """Read the existing object. Never raises KubeRefused, which callers take to mean "not created"."""
        try:
            return self._request_json(KubeRequest("GET", get_object_path(manifest)), budget)
        except KubeRefused as error:
            raise KubeError(f"{budget.operation}: the object exists but cannot be read: {error}") from error

    def _wait_until_ready(
        self, path: str, is_ready: Callable[[Mapping[str, Any]], bool], budget: RequestBudget
    ) -> None:
        while True:
            try:
                if is_ready(self._request_json(KubeRequest("GET", path), budget)):
                    return
            except KubeRefused as error:
                if error.status != NOT_FOUND:
                    raise
            if not budget.wait_for_next_poll():
                raise KubeError(f"{budget.operation}: {path} not ready in {budget.deadline_s:g} s")

    def _fetch_lease(self, budget: RequestBudget) -> tuple[Lease | None, float]:
        """Return the lock, if any, and the API server's Unix time."""
        request = KubeRequest("GET", _LEASE)
        response = self._transport.send(request, deadline_s=budget.get_remaining_s())
        now_s = _get_server_time_s(response)
        if response.status == NOT_FOUND:
            return None, now_s
        return facts.parse_lease(parse_response(request, response, deadline_s=budget.deadline_s)), now_s

    def _write_lease(self, manifest: Mapping[str, Any], current: Lease | None, budget: RequestBudget) -> Lease:
        """Create the lock, or replace the version that was read. Raises LockHeld if another client wins."""
        request = KubeRequest("POST", _LEASES, {}, manifest)
        if current is not None:
            preconditions = {"uid": current.uid, "resourceVersion": current.version}
            body = {**manifest, "metadata": {**manifest["metadata"], **preconditions}}
            request = KubeRequest("PUT", _LEASE, {}, body)
        try:
            return facts.parse_lease(self._request_json(request, budget))
        except KubeRefused as error:
            winner = self._fetch_lease(budget)[0] if error.status == CONFLICT else None
            if winner is None:
                raise
            raise _make_lock_error(winner) from error


def _can_acquire(lease: Lease, holder: str, run: str, now_s: float) -> bool:
    is_ours = (lease.holder, lease.run) == (holder, run)
    return is_ours or not lease.holder or lease.expires_unix_s <= now_s


def _make_lock_error(lease: Lease) -> LockHeld:
    until = "with no expiry"
    if lease.expires_unix_s != float("inf"):
        until = "until " + _format_micro_time(lease.expires_unix_s)
    abort_hint = f"; abort it with: {lease.abort_command}" if lease.abort_command else ""
    holder = f"{lease.holder or 'an unknown holder'} for run {lease.run or '(unnamed)'}"
    return LockHeld(f"the cluster is locked by {holder} {until}{abort_hint}")


def _get_server_time_s(response: KubeResponse) -> float:
    """Return the API server's clock, because operators' clocks can differ by more than a lease duration."""
    return time.time() if response.server_unix_s is None else response.server_unix_s


def _format_micro_time(unix_s: float) -> str:
    moment = datetime.fromtimestamp(unix_s, UTC)
    return moment.strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _is_present(_: Mapping[str, Any]) -> bool:
    return True


def _is_quota_active(quota: Mapping[str, Any]) -> bool:
    return bool((quota.get("status") or {}).get("hard"))
