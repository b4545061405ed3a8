"""Get a run's pods through admission: adapt Jobs to the cluster, and dry-run a pod before its Job is created.

Pod Security, SCCs, quotas and most policies judge pods, not Jobs. An accepted Job may therefore never get a pod.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from stressor.access.kube import openshift, pod_changes
from stressor.access.kube.api import NO_DRY_RUN
from stressor.access.kube.api_reader_role import (
    build_reader_role,
    build_writer_role,
    needs_reader_role,
    needs_writer_role,
)
from stressor.access.kube.job import RUN_LABEL, LoadRequirements, Manifest
from stressor.access.kube.metadata import describe_rejection_remedy
from stressor.access.kube.model import (
    AccessQuery,
    DryRunResult,
    Kube,
    KubeRefused,
    KubeThrottled,
    PodChanges,
    is_transient_error,
)
from stressor.access.kube.pod_causes import NAMESPACE_NOT_READY
from stressor.access.kube.priority import (
    CLASS_PRIORITY,
    LOWEST_PRIORITY,
    PRIORITY_CLASS,
    PRIORITY_CLASS_REMEDY,
    LoadPriority,
    assume_default_priority,
    build_priority_class,
    describe_lower_pod,
    describe_missing_class,
    set_job_priority,
)
from stressor.access.kube.pull_secret import PullSecret, add_pull_secret
from stressor.access.kube.transport import RequestBudget
from stressor.base.common.text import format_name_list
from stressor.base.errors import KubeError

_SCC_NOT_BOUND = re.compile(r"not usable by user or serviceaccount")
"""Temporary, until the API server's RBAC cache has the new RoleBinding."""
_PLACEHOLDER_UID = "00000000-0000-0000-0000-000000000000"
_POLICY_LIST_DEADLINE_S = 2.0
"""Short, because the step waits for the list and does not need it."""
_NEW_CLASS_WAIT_S = 2.0
"""Admission reads PriorityClasses from a cache, which has a new one only after a moment."""
_POD_LIST_DEADLINE_S = 20.0
"""For all pods of the cluster. A step's pods must still have time to start after it."""


@dataclass(slots=True)
class PodAdmission:
    """Prepares the Jobs of one run. Methods raise KubeError, and each takes at most `deadline_s` per operation.

    `notify` is called once if the cluster or the credentials do not allow a pod's dry run, and once for each change
    to the pods or their network that affects the results. With `is_read_only`, as in preflight, nothing is created.
    """

    kube: Kube
    deadline_s: float
    notify: Callable[[str], None] = lambda _: None
    pull_secret: PullSecret | None = None
    is_read_only: bool = False
    _priority: LoadPriority | None = field(default=None, init=False)
    _has_sccs: bool | None = field(default=None, init=False)
    _can_dry_run: bool = field(default=True, init=False)
    _reported_changes: set[str] = field(default_factory=set, init=False)

    def build_bindings(
        self, run: str, namespace: str, requirements: Sequence[LoadRequirements]
    ) -> tuple[Manifest, ...]:
        """Build the Roles and RoleBindings that the run's namespace needs for this load."""
        roles = build_reader_role(run, namespace) if needs_reader_role(requirements) else ()
        if needs_writer_role(requirements):
            roles += build_writer_role(run, namespace)
        sccs = openshift.list_extra_sccs(requirements)
        if not sccs or not self._is_openshift():
            return roles
        return (*roles, *(openshift.build_scc_binding(run, namespace, scc) for scc in sccs))

    def build_secrets(self, run: str, namespace: str) -> tuple[Manifest, ...]:
        """Build the Secrets that adapted Jobs refer to."""
        return () if self.pull_secret is None else (self.pull_secret.build_manifest(run, namespace),)

    def adapt_job(self, job: Manifest) -> Manifest:
        """Return `job` as this cluster needs it. The first call chooses the priority, so its namespace must exist."""
        job = job if self.pull_secret is None else add_pull_secret(job)
        job = openshift.fit_job_to_scc(job) if self._is_openshift() else job
        if self._priority is None:
            self._priority = self._choose_priority(job)
        return set_job_priority(job, self._priority)

    def get_priority(self) -> LoadPriority:
        """Return the priority of the adapted Jobs. Raises RuntimeError if there is none yet."""
        if self._priority is None:
            raise RuntimeError("no Job has been adapted")
        return self._priority

    def find_refused_nodes(self) -> dict[str, str]:
        """Return why the adapted Jobs may not run on a node, by its hostname label (I13).

        This sends requests only where the load cannot use its PriorityClass.
        """
        priority = self.get_priority()
        if not priority.problem:
            return {}
        self._notify_once(f"{describe_missing_class(priority)}: {PRIORITY_CLASS_REMEDY}")
        hostnames = {node.name: node.hostname for node in self.kube.list_nodes(deadline_s=self.deadline_s)}
        refusals = {}
        for node in self.kube.list_node_requests(deadline_s=_POD_LIST_DEADLINE_S):
            if node.node in hostnames and node.lowest_pod is not None and node.lowest_pod.value < priority.value:
                text = describe_lower_pod(node.node, node.lowest_pod, priority)
                refusals[hostnames[node.node]] = f"{text}: leave that node out, or {PRIORITY_CLASS_REMEDY}"
        return refusals

    def dry_run_pod(self, job: Manifest, *, may_wait: bool = False) -> None:
        """Raise KubeError unless the cluster would admit a pod of the adapted `job`, whose namespace must exist.

        With `may_wait`, some of the Job's pods start only when others have ended.
        """
        if not self._can_dry_run:
            return
        result = self._dry_run_when_ready(build_pod_manifest(job))
        result.raise_if_throttled()
        self.report_unknown_fields(result)
        if result.pod_changes is not None:
            self._check_changes(result.pod_changes, may_wait=may_wait)
        elif result.is_rewritten:
            raise KubeError(result.message)
        elif NO_DRY_RUN in result.message:
            self._skip_dry_runs("an admission webhook does not support dry runs")
        elif result.accepted is None:
            raise KubeError(f"the dry run of a load pod had no result: {result.message}")
        elif self._is_pod_creation_denied(result.namespace):
            self._skip_dry_runs("these credentials may not create pods (`stressor manifests rbac` has the rule)")
        else:
            raise KubeError(f"admission rejects the load pods: {result.message}: {describe_rejection_remedy('Pod')}")

    def report_unknown_fields(self, result: DryRunResult) -> None:
        if result.unknown_fields:
            text = pod_changes.describe_unknown_fields(result.unknown_fields)
            self._notify_once(f"{text}: {pod_changes.UNKNOWN_FIELDS_REMEDY}")

    def report_network_policies(self, namespace: str, needs: LoadRequirements) -> None:
        """Name the namespace's NetworkPolicies if the pods connect to each other or to API servers. Never raises.

        A policy engine may add them to every new namespace, so preflight cannot see them.
        """
        if needs.host_network or not (needs.server or needs.has_service or needs.reads_api):
            return
        try:
            names = self.kube.list_network_policies(namespace, deadline_s=_POLICY_LIST_DEADLINE_S)
        except KubeError:
            # The note is only advice, so a slow API must not fail the step. Blocked load cannot pass anyway.
            return
        if names:
            self._notify_once(
                f"the run's namespace has network policies that may block the load pods ({format_name_list(names)}):"
                f" if they cannot connect, exempt namespaces with the label {RUN_LABEL} from the rule that adds them"
            )

    def _choose_priority(self, job: Manifest) -> LoadPriority:
        """Ask admission, whose answer includes policies, quotas and a default class, and needs no further role."""
        result = self._try_priority(job, CLASS_PRIORITY)
        if result.accepted is False and self.is_read_only:
            if self._may_create_class():
                # The run will create it. Until then, admission rejects a pod that names it.
                return LoadPriority(LOWEST_PRIORITY)
        elif result.accepted is False:
            # Even if the creation is refused, another command may just have created the class.
            budget = RequestBudget("wait for the priority class", _NEW_CLASS_WAIT_S)
            is_new = self._create_class()
            result = self._try_priority(job, CLASS_PRIORITY)
            while is_new and not result.accepted and budget.wait_for_next_poll():
                result = self._try_priority(job, CLASS_PRIORITY)
        if result.accepted:
            return CLASS_PRIORITY
        admitted = self._try_priority(job, LoadPriority(0)).pod_changes
        if admitted is None:
            return assume_default_priority(result.message)
        return LoadPriority(admitted.priority, problem=result.message)

    def _try_priority(self, job: Manifest, priority: LoadPriority) -> DryRunResult:
        """A request without an answer raises KubeError, so that it never costs the load its class (I11)."""
        result = self._dry_run_when_ready(build_pod_manifest(set_job_priority(job, priority)))
        result.raise_if_throttled()
        if result.accepted is None and NO_DRY_RUN not in result.message and not self.is_read_only:
            raise KubeError(f"the dry run of a load pod had no result: {result.message}")
        return result

    def _may_create_class(self) -> bool:
        (result,) = self.kube.dry_run((build_priority_class(),), deadline_s=self.deadline_s)
        result.raise_if_throttled()
        return result.accepted is True

    def _create_class(self) -> bool:
        """Return False if the class exists, or if the role or a policy forbids it. No class is ever changed."""
        try:
            self.kube.create_priority_class(deadline_s=self.deadline_s)
        except KubeRefused as error:
            if isinstance(error, KubeThrottled) or is_transient_error(error):
                raise
            return False
        self.notify(f"created the PriorityClass {PRIORITY_CLASS}, which stays for later runs")
        return True

    def _check_changes(self, changes: PodChanges, *, may_wait: bool) -> None:
        if problem := pod_changes.describe_impossible_pull(changes):
            raise KubeError(f"{problem}: {pod_changes.REGISTRY_REMEDY}")
        # The waiting pods would count as deleted, which is a wrong result about the cluster (I12).
        if may_wait and (problem := pod_changes.describe_blocked_waiting_pods(changes)):
            raise KubeError(f"{problem}: {pod_changes.WAITING_PODS_REMEDY}")
        notes = []
        if changes.added_containers:
            notes.append(f"{pod_changes.describe_added_containers(changes)}; {pod_changes.OPT_OUT_REMEDY}")
        if changes.resources:
            notes.append(pod_changes.describe_resource_changes(changes))
        for note in notes:
            self._notify_once(note)

    def _notify_once(self, note: str) -> None:
        if note not in self._reported_changes:
            self._reported_changes.add(note)
            self.notify(note)

    def _is_openshift(self) -> bool:
        if self._has_sccs is None:
            self._has_sccs = openshift.SCC_GROUP in self.kube.list_api_groups(deadline_s=self.deadline_s)
        return self._has_sccs

    def _dry_run_when_ready(self, pod: Manifest) -> DryRunResult:
        """Retry while controllers are still setting up the new namespace."""
        budget = RequestBudget("dry-run a pod", self.deadline_s)
        while True:
            (result,) = self.kube.dry_run((pod,), deadline_s=budget.get_remaining_s())
            is_temporary = NAMESPACE_NOT_READY.search(result.message) or _SCC_NOT_BOUND.search(result.message)
            if not is_temporary or not budget.wait_for_next_poll():
                return result

    def _is_pod_creation_denied(self, namespace: str) -> bool:
        """RBAC and admission both answer 403, so ask the authorizer."""
        query = AccessQuery("create", "pods", namespace=namespace)
        (review,) = self.kube.review_access((query,), deadline_s=self.deadline_s)
        return review.allowed is False

    def _skip_dry_runs(self, reason: str) -> None:
        self._can_dry_run = False
        self.notify(f"no pod was dry-run, because {reason}; a rejected pod shows only after its Job is created")


def build_pod_manifest(job: Mapping[str, Any]) -> Manifest:
    """Build a pod as the Job controller would. It has an owner, because some policies reject pods without one."""
    name, template = job["metadata"]["name"], job["spec"]["template"]
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": _PLACEHOLDER_UID, "controller": True}
    metadata = {
        **template["metadata"],
        "name": f"{name}-dry-run",
        "namespace": job["metadata"]["namespace"],
        "labels": {**template["metadata"]["labels"], "batch.kubernetes.io/job-name": name, "job-name": name},
        "ownerReferences": [owner],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}
