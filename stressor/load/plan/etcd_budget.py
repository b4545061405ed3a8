"""Fit the writes of a capacity search, a fill or a soak into the space that etcd has left."""

from collections.abc import Mapping
from dataclasses import replace

from stressor.base.common.run_options import RunOptions
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Phase, Plan
from stressor.engine.controller.parts import expand_parts
from stressor.load.plan.obstacles import Obstacle
from stressor.load.plan.search_ranges import is_capacity_search
from stressor.load.plan.workers_only import UNWATCHED_ETCD_CHECK
from stressor.measure.probe.planning import ETCD_SPACE, ETCD_SPACE_CHECK, find_read_only_reason
from stressor.measure.registry import get_workload
from stressor.measure.soak.parts import fit_to_etcd_space, leave_out_api_load
from stressor.measure.workloads.base.etcd_space import MIN_POD_START_SPACE_BYTES, compute_usable_bytes
from stressor.safety.etcd.model.readings import DbUsage, format_db_usage


def needs_etcd_budget(phase: Phase) -> bool:
    search = get_workload(phase.kind).search
    return is_capacity_search(phase) and search is not None and search.fit_to_etcd_space is not None


def has_api_stages(plan: Plan, phase: Phase) -> bool:
    """Return whether the phase is a soak whose stages are planned with API load."""
    loads = expand_parts(step for step in plan.steps if step.phase == phase.name)
    return any(load.part and get_workload(load.kind).has_generator_pods for load in loads)


def budget_api_stages(phase: Phase, usage_by_host: Mapping[str, DbUsage], options: RunOptions) -> Phase:
    """Return the soak with a gate on etcd's size, or without its API load if that may not fit (I11)."""
    if obstacle := find_lack_of_space(options, usage_by_host):
        return leave_out_api_load(phase, obstacle.reason)
    if not usage_by_host:
        return leave_out_api_load(phase, _report_unknown_space("no etcd member is watched", options).reason)
    size_bytes = max(usage.size or 0 for usage in usage_by_host.values())
    quota_bytes = min(usage.quota or 0 for usage in usage_by_host.values())
    reason = (
        f"its writes need more than half of etcd's free quota ({(quota_bytes - size_bytes) / 2**20:,.0f} MiB):"
        " ask for less, or compact and defragment etcd"
    )
    return fit_to_etcd_space(phase, size_bytes, quota_bytes) or leave_out_api_load(phase, reason)


def has_unbudgeted_writes(phase: Phase) -> bool:
    """Return whether the phase measures the cost of a fixed amount of writes."""
    workload = get_workload(phase.kind)
    steps = [{**phase.params, **step} for step in phase.steps]
    return any(
        workload.analysis.plan_costs(params) is not None and workload.has_etcd_writes(params) for params in steps
    )


def find_write_ban(inventory: Inventory, options: RunOptions, usage_by_host: Mapping[str, DbUsage]) -> str:
    """Return why no load may write to etcd on purpose, or ""."""
    reason = find_read_only_reason(inventory, accepts_unwatched_etcd=UNWATCHED_ETCD_CHECK in options.accepted)
    obstacle = find_lack_of_space(options, usage_by_host)
    return reason or (obstacle.reason if obstacle else "")


def find_lack_of_space(options: RunOptions, usage_by_host: Mapping[str, DbUsage]) -> Obstacle | None:
    """Return why etcd may have no room for unbudgeted writes. A member that cannot be read may be full (I11)."""
    commands = (options.format_cluster_command("etcd", "compact"), options.format_cluster_command("etcd", "defrag"))
    if ETCD_SPACE_CHECK in options.accepted:
        return Obstacle(ETCD_SPACE, commands, refusal_code="etcd-space-insufficient")
    for host, usage in usage_by_host.items():
        if usage.size is None or usage.quota is None or usage.quota <= 0:
            return _report_unknown_space(f"the etcd on {host} does not report both its size and a quota", options)
        if compute_usable_bytes(usage.size, usage.quota) < MIN_POD_START_SPACE_BYTES:
            reason = f"the etcd on {host} has too little space for its writes ({format_db_usage(usage)})"
            return Obstacle(reason, commands, refusal_code="etcd-space-insufficient")
    return None


def apply_etcd_budget(phase: Phase, usage_by_host: Mapping[str, DbUsage], options: RunOptions) -> Phase | Obstacle:
    """Limit the phase by the largest database and the smallest quota. A member that cannot be read may have them (I11).

    A saved plan already has a ceiling and a budget. Both can only fall, so it never writes more than was reviewed.
    """
    search, ramp = get_workload(phase.kind).search, phase.ramp_range
    assert search is not None
    assert search.fit_to_etcd_space is not None
    assert ramp is not None
    sizes_bytes, quotas_bytes = {}, {}
    for host, usage in usage_by_host.items():
        if usage.size is None or usage.quota is None or usage.quota <= 0:
            return _report_unknown_space(f"the etcd on {host} does not report both its size and a quota", options)
        sizes_bytes[host], quotas_bytes[host] = usage.size, usage.quota
    if not usage_by_host:
        # On a managed cluster, the operator has to accept load on an unwatched etcd. That covers no budget of writes.
        needs_budget = search.compute_default_budget(phase.params) is not None
        return _report_unknown_space("no etcd member is watched", options) if needs_budget else phase
    size_bytes, quota_bytes = max(sizes_bytes.values()), min(quotas_bytes.values())

    unlimited = replace(phase, ramp_range=replace(ramp, margins=(), load_budget=None))
    fitted = search.fit_to_etcd_space(unlimited, size_bytes, quota_bytes)
    if fitted is None:
        fullest = min(sorted(usage_by_host), key=lambda name: quotas_bytes[name] - sizes_bytes[name])
        shown_usage = format_db_usage(usage_by_host[fullest])
        reason = f"the etcd on {fullest} has too little space for its writes ({shown_usage})"
        commands = (options.format_cluster_command("etcd", "compact"), options.format_cluster_command("etcd", "defrag"))
        # The fallback writes too, and without a budget.
        return Obstacle(reason, commands, allows_fallback=False, refusal_code="etcd-space-insufficient")
    assert fitted.ramp_range is not None
    budgets = [budget for budget in (ramp.load_budget, fitted.ramp_range.load_budget) if budget is not None]
    return replace(fitted, ramp_range=replace(fitted.ramp_range, load_budget=min(budgets, default=None)))


def _report_unknown_space(cause: str, options: RunOptions) -> Obstacle:
    reason = f"its writes cannot be budgeted, because {cause} (see {options.format_cluster_command('etcd', 'status')})"
    return Obstacle(reason, refusal_code="etcd-space-unknown")
