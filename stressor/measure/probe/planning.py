"""Decide whether the latency probe runs and when it writes, and describe it for `stressor plan`."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise

from stressor.access.kube.model import AccessQuery, AccessResult
from stressor.base.common.bystanders import describe_bystander_remedy
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.plans import SEARCH_PROBE_PER_S, Plan
from stressor.measure.probe import spec
from stressor.safety.storage.isolation import check_bystanders_declared

UNWATCHED_ETCD = "etcd is not watched; to allow writes, run with --accept 'unwatched-etcd=REASON'"
NO_BYSTANDERS = "no bystanders are declared"
ETCD_SPACE_CHECK = "etcd-room"
ETCD_SPACE = f"--accept {ETCD_SPACE_CHECK} allows a database near its quota"
RBAC_REMEDY = "apply the role from `stressor manifests rbac --profile run`"


def list_probe_hosts(inventory: Inventory) -> tuple[str, ...]:
    """Return the hosts with an API server of this cluster. A bystander's server belongs to another."""
    return tuple(host.name for host in inventory.hosts if host.apiserver_url and Role.BYSTANDER not in host.roles)


def _count_probed_servers(inventory: Inventory) -> int:
    return min(max(1, len(list_probe_hosts(inventory))), spec.MAX_SERVERS)


def list_needed_permissions(namespace: str, inventory: Inventory) -> tuple[AccessQuery, ...]:
    """Each server's first and last ConfigMap stand for all: 200 access reviews would time out on a distant cluster."""
    server_count = _count_probed_servers(inventory)
    permissions = list(spec.list_probe_permissions(namespace, server_count))
    for server_index in range(server_count):
        name = spec.list_object_names(server_index)[-1]
        permissions.append(AccessQuery("patch", "configmaps", namespace=namespace, name=name, is_optional=True))
    return tuple(permissions)


def find_read_only_reason(
    inventory: Inventory, *, accepts_unwatched_etcd: bool = False, lacks_etcd_space: bool = False
) -> str:
    """Return why the probe must not write, or "". These are the conditions that refuse an `api` phase."""
    if check_bystanders_declared(inventory):
        return f"{NO_BYSTANDERS}; {describe_bystander_remedy(inventory.source_path)}"
    if inventory.workers_only and not accepts_unwatched_etcd:
        return UNWATCHED_ETCD
    return ETCD_SPACE if lacks_etcd_space else ""


def add_probe(plan: Plan, rate_per_s: float, inventory: Inventory, storage_kinds: Collection[str]) -> Plan:
    """Return the plan with the probe, and with time for the baselines that `add_probe_baselines` may add."""
    if not rate_per_s:
        return plan
    switches = sum(a != b for a, b in pairwise(step.kind in storage_kinds for step in plan.steps))
    plan = replace(plan, deadline_s=plan.deadline_s + switches * plan.baseline_s, probe_rate_per_s=rate_per_s)
    return select_write_phases(plan, storage_kinds, find_read_only_reason(inventory))


def share_probe_budget(plan: Plan, inventory: Inventory, other_phases: tuple[str, ...] = ()) -> Plan:
    """Divide the probe's requests among the API servers, in capacity searches and in `other_phases`.

    The full rate can be more than a slow disk carries, and the load of those phases would get the blame.
    """
    if not plan.probe_rate_per_s or not (plan.ramps or other_phases):
        return plan
    rate_per_s = SEARCH_PROBE_PER_S / _count_probed_servers(inventory)
    return replace(plan, search_probe_rate_per_s=rate_per_s, shared_probe_phases=other_phases)


def select_write_phases(plan: Plan, storage_kinds: Collection[str], read_only_reason: str) -> Plan:
    """Let the probe write in all but storage phases, or in none if there is a reason."""
    phases = () if read_only_reason else (step.phase for step in plan.steps if step.kind not in storage_kinds)
    note = f"it only reads, because {read_only_reason}" if read_only_reason else ""
    return replace(plan, probe_write_phases=tuple(dict.fromkeys(phases)), probe_note=note)


def describe_missing_permission(results: Sequence[AccessResult]) -> str:
    """Return why the probe is off, or "" if all its permissions are known to be granted (I11)."""
    missing = next((result for result in results if result.allowed is not True), None)
    if missing is None:
        return ""
    action = f"{missing.query.verb} {missing.query.resource}"
    cause = f"the login may not {action}" if missing.allowed is False else f"the permission to {action} is unknown"
    return f"{cause}, so API latency is not judged"


def remove_probe(plan: Plan, reason: str) -> Plan:
    plan = replace(plan, probe_rate_per_s=0.0, search_probe_rate_per_s=0.0, shared_probe_phases=())
    return replace(plan, probe_write_phases=(), probe_note=f"off: {reason}")


def describe_probe(plan: Plan) -> str:
    """Describe the probe's load, or why there is none."""
    if not plan.probe_rate_per_s:
        return plan.probe_note
    return "; ".join(_list_probe_facts(plan))


def _list_probe_facts(plan: Plan) -> Iterator[str]:
    servers = "the API endpoint" if plan.workers_only else "each API server"
    has_full_rate = not all(plan.has_probe_budget(step.phase) for step in plan.steps)
    if has_full_rate:
        yield f"{plan.probe_rate_per_s:g} requests/s to {servers}"
    if plan.search_probe_rate_per_s:
        yield f"{SEARCH_PROBE_PER_S:g} requests/s in all{' while capacity is measured' if has_full_rate else ''}"
    if not plan.probe_write_phases:
        yield plan.probe_note or "it only reads during storage phases"
        return
    yield f"{spec.WRITE_SHARE:.0%} write a ConfigMap"
    if others := dict.fromkeys(step.phase for step in plan.steps if step.phase not in plan.probe_write_phases):
        yield f"it only reads in {', '.join(others)}"
    if note := _describe_write_cap(plan):
        yield note


def _describe_write_cap(plan: Plan) -> str:
    """Warn if writes that still meet an objective can keep all ConfigMaps busy."""
    busy_from_s = spec.OBJECTS_PER_SERVER / (spec.WRITE_SHARE * plan.probe_rate_per_s)
    timeout_s = max(plan.probe_limits_s)
    if busy_from_s > timeout_s:
        return ""
    return (
        f"it skips some writes once they take about {busy_from_s:.2g} s (timeout {timeout_s:g} s):"
        " lower probe.requests_per_s to measure them all"
    )
