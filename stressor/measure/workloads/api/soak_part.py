"""Requests from stressor itself to each API server, as a part of a soak."""

from dataclasses import replace

from stressor.base.common.need import MIN_API_SHARE, Delivery
from stressor.base.common.results import Finding
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Step, StepPart
from stressor.measure.workloads.api import spec
from stressor.measure.workloads.base.analysis import get_number
from stressor.measure.workloads.base.soak_part import (
    MAX_REQUESTS_PER_S,
    PartEvidence,
    PartResult,
    PartSpec,
    Resource,
    measure_served_per_s,
    plan_api_delivery,
    report_failed_requests,
)
from stressor.measure.workloads.base.spec import parse_int_param, require_range

REQUESTS_PER_S = "requests_per_s"


def _plan_requests(step: Step, inventory: Inventory) -> StepPart | None:
    if REQUESTS_PER_S not in step.params:
        return None
    servers = _select_servers(step, inventory)
    reason = "" if servers else "no control-plane host has an `apiserver_url`: run `stressor preflight`"
    params = {REQUESTS_PER_S: step.params[REQUESTS_PER_S]}
    return StepPart(spec.KIND, servers, params, step.warm_up_s + step.hold_s, reason)


def _select_servers(step: Step, inventory: Inventory) -> tuple[str, ...]:
    """Never select a bystander's API server. In workers-only mode, one node stands for the API endpoint."""
    if inventory.workers_only:
        return step.nodes[:1]
    return tuple(host.name for host in inventory.list_hosts_with_role(Role.CONTROL_PLANE) if host.apiserver_url)


def _describe_shortfall(part: StepPart, result: LoadResult) -> str:
    made, asked = (result.metrics.get(name, 0.0) for name in ("requests_made_count", "requests_asked_count"))
    if made >= MIN_DELIVERED_RATIO * asked:
        return ""
    return "; ".join(result.problems) or f"only {made:.0f} of {asked:.0f} requests were sent"


def _evaluate_requests(evidence: PartEvidence) -> PartResult:
    findings: list[Finding] = []
    for server, result in evidence.list_results(Verdict.PASS):
        findings += report_failed_requests(server, result)
    return PartResult(tuple(findings))


def _read_rate(part: StepPart) -> float:
    return (get_number(part.params, REQUESTS_PER_S) or 0.0) * len(part.nodes)


def _measure_need(evidence: PartEvidence) -> Delivery:
    """Failed requests have their own finding. Unsent ones may be the fault of this machine or of its network."""
    delivery = plan_api_delivery(evidence, _read_rate(evidence.part))
    rates_per_s = [measure_served_per_s(evidence.part, result) for _, result in evidence.list_results(Verdict.PASS)]
    if not rates_per_s or len(rates_per_s) < len(evidence.part.nodes) or None in rates_per_s:
        return delivery
    served_per_s = round(sum(filter(None, rates_per_s)), 2)
    reason = "no more of this machine's requests were served" if served_per_s < MIN_API_SHARE * delivery.planned else ""
    return replace(delivery, delivered=served_per_s, reason=delivery.reason or reason)


PART = PartSpec(
    title="API load",
    checks={REQUESTS_PER_S: require_range(parse_int_param, "1", str(MAX_REQUESTS_PER_S))},
    resource=Resource.API,
    read_level=_read_rate,
    describe=lambda part: f"{part.params[REQUESTS_PER_S]} requests/s to each API server",
    plan=_plan_requests,
    measure_delivered=measure_served_per_s,
    describe_shortfall=_describe_shortfall,
    measure_need=_measure_need,
    evaluate=_evaluate_requests,
)
