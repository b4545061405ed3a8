"""Fit the writes of a capacity search into the space that etcd has left."""

from collections.abc import Mapping
from dataclasses import replace

from stressor.etcd.model import DbUsage, format_db_usage
from stressor.model import Phase
from stressor.plan.obstacles import FitOptions, Obstacle
from stressor.plan.search_ranges import is_capacity_search
from stressor.workloads.registry import get_workload


def needs_etcd_budget(phase: Phase) -> bool:
    return is_capacity_search(phase) and get_workload(phase.kind).fit_to_etcd_space is not None


def apply_etcd_budget(phase: Phase, usage_by_host: Mapping[str, DbUsage], options: FitOptions) -> Phase | Obstacle:
    """Limit the phase by the member with the least free quota. One that cannot be read may be that member (I11).

    A saved plan already has a ceiling and a budget. Both can only fall, so it never writes more than was reviewed.
    """
    fit_to_etcd_space, ramp = get_workload(phase.kind).fit_to_etcd_space, phase.ramp_range
    assert fit_to_etcd_space is not None
    assert ramp is not None
    members = []
    for host, usage in usage_by_host.items():
        if usage.size is None or usage.quota is None or usage.quota <= 0:
            return _report_unknown_space(f"the etcd on {host} does not report both its size and a quota", options)
        members.append((usage.quota - usage.size, host, usage.size, usage.quota))
    if not members:
        return _report_unknown_space("no etcd member is watched", options)
    _, host, size_bytes, quota_bytes = min(members)

    unlimited = replace(phase, ramp_range=replace(ramp, margins=(), load_budget=None))
    fitted = fit_to_etcd_space(unlimited, size_bytes, quota_bytes)
    if fitted is None:
        reason = f"the etcd on {host} has too little space for its writes ({format_db_usage(usage_by_host[host])})"
        commands = (options.format_command("etcd", "compact"), options.format_command("etcd", "defrag"))
        # The fallback writes too, and without a budget.
        return Obstacle(reason, commands, allows_fallback=False, refusal_code="etcd-space-insufficient")
    assert fitted.ramp_range is not None
    budgets = [budget for budget in (ramp.load_budget, fitted.ramp_range.load_budget) if budget is not None]
    return replace(fitted, ramp_range=replace(fitted.ramp_range, load_budget=min(budgets, default=None)))


def _report_unknown_space(cause: str, options: FitOptions) -> Obstacle:
    reason = f"its writes cannot be budgeted, because {cause} (see {options.format_command('etcd', 'status')})"
    return Obstacle(reason, refusal_code="etcd-space-unknown")
