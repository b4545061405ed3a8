"""Adapt a plan's latency probe to what a run finds: the login's permissions and the accepted preflight failures."""

from collections.abc import Mapping

from stressor.access.kube.model import Kube
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import AcceptedFailure, Plan
from stressor.load.plan.service import API_DEADLINE_S, list_storage_kinds
from stressor.load.plan.workers_only import UNWATCHED_ETCD_CHECK
from stressor.load.preflight.checks.etcd import DB_SIZE_CHECK
from stressor.measure.probe import planning


def adapt_probe(plan: Plan, inventory: Inventory, kube: Kube, reasons: Mapping[str, str]) -> Plan:
    """Turn the probe off without its permissions, and let it write only where an `api` phase may.

    `reasons` are those of --accept, by check. Accepting etcd's lack of space lets the run start, but the probe then
    adds no writes.
    """
    if not plan.probe_rate_per_s:
        return plan
    permissions = planning.list_needed_permissions(plan.namespace, inventory)
    if reason := planning.describe_missing_permission(kube.review_access(permissions, deadline_s=API_DEADLINE_S)):
        return planning.remove_probe(plan, f"{reason}; {planning.RBAC_REMEDY}")
    read_only_reason = planning.find_read_only_reason(
        inventory,
        accepts_unwatched_etcd=UNWATCHED_ETCD_CHECK in reasons,
        lacks_etcd_space=DB_SIZE_CHECK in reasons,
    )
    plan = planning.select_write_phases(plan, list_storage_kinds(), read_only_reason)
    if plan.workers_only and plan.probe_write_phases:
        reason = reasons[UNWATCHED_ETCD_CHECK]
        note = f"cluster: {UNWATCHED_ETCD_CHECK}: the latency probe writes; accepted: {reason}"
        return plan.add_accepted_failures((AcceptedFailure(UNWATCHED_ETCD_CHECK, reason, note),))
    return plan
