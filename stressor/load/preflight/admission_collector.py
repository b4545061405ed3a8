"""Dry-run the objects of a plan for the `admission` check. Nothing is stored."""

from collections.abc import Mapping, Sequence
from typing import Any

from stressor.access.kube.job import ENFORCE_LABEL, PHASE_ANNOTATION
from stressor.access.kube.model import AccessQuery, Kube
from stressor.access.kube.parse import get_annotations, get_labels
from stressor.access.kube.pod_admission import PodAdmission, build_pod_manifest
from stressor.base.common.checks import CheckFinding
from stressor.base.model.hosts import Taint
from stressor.base.model.plans import Plan
from stressor.load.preflight.checks import admission
from stressor.load.preflight.checks.admission import SUBSTITUTE_NAMESPACE
from stressor.load.preflight.checks.capacity import build_dry_run_manifests, list_step_demands
from stressor.measure.probe.spec import build_config_map
from stressor.safety.cluster.connect import API_DEADLINE_S


def check_plan_admission(plan: Plan, taints: Mapping[str, tuple[Taint, ...]], kube: Kube) -> tuple[CheckFinding, ...]:
    """Dry-run the namespace, a Job per step, a pod per phase and a ConfigMap of the latency probe. Raises KubeError.

    `taints` are those of each host's node.
    """
    namespace, *planned_jobs = build_dry_run_manifests(plan, SUBSTITUTE_NAMESPACE, taints)
    jobs = list(map(PodAdmission(kube, API_DEADLINE_S).adapt_job, planned_jobs))
    results = kube.dry_run((namespace, *jobs), deadline_s=API_DEADLINE_S)
    untested: tuple[CheckFinding, ...] = ()
    if jobs and _is_creation_denied(kube, "pods"):
        untested = (admission.report_untested_pods(),)
    else:
        results += kube.dry_run(_build_phase_pods(jobs), deadline_s=API_DEADLINE_S)
    # The rbac check reports a role that may not create the probe's objects.
    if plan.probe_rate_per_s and not _is_creation_denied(kube, "configmaps"):
        results += kube.dry_run((build_config_map(plan.run, SUBSTITUTE_NAMESPACE, 0, 0),), deadline_s=API_DEADLINE_S)
    findings = admission.check_admission(get_labels(namespace)[ENFORCE_LABEL], results)
    waiting_phases = sorted({demand.phase for demand in list_step_demands(plan) if demand.may_wait})
    return (*findings, *admission.check_waiting_pods(waiting_phases, results), *untested)


def _build_phase_pods(jobs: Sequence[Mapping[str, Any]]) -> list[Mapping[str, object]]:
    """Build the pod of each phase's last Job. A ramp has dozens of steps that differ only in size."""
    last_jobs = {get_annotations(job)[PHASE_ANNOTATION]: job for job in jobs}
    return [build_pod_manifest(job) for job in last_jobs.values()]


def _is_creation_denied(kube: Kube, resource: str) -> bool:
    """RBAC and admission both answer 403, so ask the authorizer."""
    query = AccessQuery("create", resource, namespace=SUBSTITUTE_NAMESPACE)
    (review,) = kube.review_access((query,), deadline_s=API_DEADLINE_S)
    return review.allowed is False
