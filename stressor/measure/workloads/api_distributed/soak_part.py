"""The generator's requests to all API servers together, as a part of a soak."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.access.kube.model import NodeFacts
from stressor.base.common.codes import Code
from stressor.base.common.need import MIN_API_SHARE, Delivery, holds_need
from stressor.base.common.results import Finding
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Phase, Step, StepPart
from stressor.engine.controller.capacity.backlog import MAX_IN_FLIGHT, MAX_OBJECTIVE_SHARE, is_backlog_full
from stressor.measure.workloads.api_distributed import addresses, budget, planning, spec, targets
from stressor.measure.workloads.api_distributed.parse import MEAN_LATENCY, OFFERED, READ_P99
from stressor.measure.workloads.base.analysis import get_number
from stressor.measure.workloads.base.api_rate import ERROR_RATIO, WRITE_ERROR_RATIO, WRITE_P99
from stressor.measure.workloads.base.soak_part import (
    API_PER_S,
    API_WRITES,
    NO_API,
    STAGE,
    HasCertificate,
    PartEvidence,
    PartResult,
    PartSpec,
    Resource,
    measure_served_per_s,
    plan_api_delivery,
    report_failed_requests,
    select_workers,
)
from stressor.measure.workloads.base.spec import Params
from stressor.safety.storage.isolation import check_bystanders_declared


def _plan_generator(step: Step, inventory: Inventory) -> StepPart | None:
    """The API servers share the requests, as they do in a cluster in use."""
    if STAGE not in step.params and API_PER_S not in step.params:
        return None
    duration_s, workers = step.warm_up_s + step.hold_s, select_workers(step, inventory)
    if reason := _find_obstacle(step, inventory, workers):
        return StepPart(spec.KIND, (), {}, duration_s, reason)
    rate_per_s = int(step.params[API_PER_S])
    params = {
        "requests_per_s": rate_per_s,
        "writes": step.params[API_WRITES],
        "pods": math.ceil(rate_per_s / spec.MAX_RATE_PER_S),
        spec.OPEN_LOOP: True,
        spec.RENEWS_TOKEN: True,
        # As in a search, an overload lowers the rate, and builds no queue that would fire the readiness gate.
        MAX_IN_FLIGHT: math.ceil(rate_per_s * MAX_OBJECTIVE_SHARE * DEFAULT_OBJECTIVE.within_s),
    }
    if holds_need(step.params):
        params[spec.RISES] = True
    params |= {name: step.params[name] for name in spec.ADDRESS_PARAMS if name in step.params}
    return StepPart(spec.KIND, workers[:1], planning.add_servers(params, inventory), duration_s)


def _find_obstacle(step: Step, inventory: Inventory, workers: tuple[str, ...]) -> str:
    if inventory.workers_only:
        return "the provider runs the API servers, and stressor cannot watch their etcd"
    if NO_API in step.params:
        return str(step.params[NO_API])
    if API_PER_S not in step.params:
        return "no rate was measured: run `stressor run capacity`, and pass it with --levels-from"
    if check_bystanders_declared(inventory):
        return "the inventory does not say whether other clusters share etcd's storage"
    if not workers:
        return "its generator needs a worker, and the phase loads none"
    if not targets.select_server(inventory, workers):
        return "no control-plane host has an `apiserver_url` that pods can reach"
    return ""


def _has_requests(params: Params) -> bool:
    return API_PER_S in params and NO_API not in params


def _choose_addresses(
    phase: Phase, inventory: Inventory, nodes: Mapping[str, NodeFacts], has_certificate: HasCertificate
) -> Phase:
    result = addresses.choose_pod_addresses(phase, inventory, nodes, has_certificate)
    return replace(phase, params={**phase.params, NO_API: result}) if isinstance(result, str) else result


def _fit_writes(phase: Phase, highest: Params, size_bytes: int, quota_bytes: int) -> Phase | None:
    if not _has_requests(highest):
        return phase
    writes_per_s = int(highest[API_PER_S]) * spec.get_write_percent({"writes": highest[API_WRITES]}) / 100
    return budget.fit_steady_writes(phase, writes_per_s, size_bytes, quota_bytes)


def _read_rate(part: StepPart) -> float | None:
    return get_number(part.params, "requests_per_s")


def _describe_shortfall(part: StepPart, result: LoadResult) -> str:
    """A stage that stayed below its level shows nothing about that level (I12)."""
    planned, reached = _read_rate(part) or 0.0, result.metrics.get(OFFERED, 0.0)
    return "" if reached >= MIN_DELIVERED_RATIO * planned else f"only {reached:.0f} of {planned:g} requests/s"


def _evaluate_generator(evidence: PartEvidence) -> PartResult:
    findings: list[Finding] = []
    for _, result in evidence.list_results(Verdict.PASS):
        findings += (*report_failed_requests("the API", result), *_report_saturation(evidence.part, result))
        if holds_need(evidence.step.params):
            findings += _report_slow_requests(result)
    return PartResult(tuple(findings))


def _report_saturation(part: StepPart, result: LoadResult) -> Iterator[Finding]:
    """With a bounded backlog, an API at its limit serves less, and need not miss the objective."""
    shortfall = _describe_shortfall(part, result)
    if shortfall and _is_saturated(part, result):
        text = (
            f"the API served {shortfall} with {part.params.get('writes')} writes "
            f"(limit {MIN_DELIVERED_RATIO:.0%}), and the others had to wait"
        )
        advice = "check etcd's disk, the admission webhooks and the API servers' CPU, or send fewer requests"
        yield Finding(Verdict.FAIL, text, advice, code=Code.SOAK_API_SATURATED)


def _is_saturated(part: StepPart, result: LoadResult) -> bool:
    bound, metrics = get_number(part.params, MAX_IN_FLIGHT), result.metrics
    return bound is not None and is_backlog_full(metrics.get(OFFERED, 0.0), metrics.get(MEAN_LATENCY, 0.0), bound)


def _report_slow_requests(result: LoadResult) -> Iterator[Finding]:
    """Flow control may queue a service account's requests, and not the probe's."""
    for name, metric, code in (("reads", READ_P99, Code.NEED_SLOW_READS), ("writes", WRITE_P99, Code.SLOW_WRITES)):
        if result.metrics.get(metric, 0.0) > DEFAULT_OBJECTIVE.within_s:
            text = f"over 1% of the {name} from pods failed or took over {DEFAULT_OBJECTIVE.within_s:g} s"
            advice = "check the API servers' flow control and CPU, the admission webhooks and etcd's disk"
            yield Finding(Verdict.FAIL, text, advice, code=code)


def _list_part_rises(part: StepPart) -> list[int]:
    return spec.list_rises(_read_rate(part) or 0.0) if part.params.get(spec.RISES) else []


def _measure_served(part: StepPart, result: LoadResult) -> float | None:
    rise_s = spec.RISE_S * len(_list_part_rises(part))
    return measure_served_per_s(replace(part, duration_s=part.duration_s - rise_s), result)


def _describe_rise(part: StepPart, elapsed_s: float) -> str:
    """The pod starts some seconds after it was ordered, so the rate may still have been a lower one."""
    rates_per_s = [*_list_part_rises(part), _read_rate(part) or 0.0]
    rate_per_s = rates_per_s[int(min(max(0.0, elapsed_s) / spec.RISE_S, len(rates_per_s) - 1))]
    return f"up to {rate_per_s:g} of {rates_per_s[-1]:g} requests/s"


def _measure_need(evidence: PartEvidence) -> Delivery:
    part, delivery = evidence.part, plan_api_delivery(evidence, _read_rate(evidence.part) or 0.0)
    for _, result in evidence.list_results(Verdict.PASS):
        metrics = result.metrics
        # OFFERED is the lower of the shares of the reads and of the writes.
        error_ratio = max(metrics.get(ERROR_RATIO, 0.0), metrics.get(WRITE_ERROR_RATIO, 0.0))
        served_per_s = metrics.get(OFFERED, 0.0) * (1 - error_ratio)
        delivery = replace(delivery, delivered=round(served_per_s, 2))
        if served_per_s >= MIN_API_SHARE * delivery.planned:
            continue
        is_cluster_limit = error_ratio > 1 - MIN_API_SHARE or _is_saturated(part, result)
        reason = "the API served no more" if is_cluster_limit else f"the generator on {part.nodes[0]} sent no more"
        delivery = replace(delivery, reason=reason, is_cluster_limit=is_cluster_limit)
    return delivery


PART = PartSpec(
    title="API load",
    resource=Resource.API,
    read_level=_read_rate,
    describe=lambda part: f"{part.params['requests_per_s']} requests/s in all, from {part.nodes[0]}",
    plan=_plan_generator,
    planned_params=spec.ADDRESS_PARAMS,
    needs_addresses=_has_requests,
    choose_addresses=_choose_addresses,
    fit_to_etcd_space=_fit_writes,
    estimate_rise_s=lambda params: spec.RISE_S * len(spec.list_rises(int(params.get(API_PER_S, 0)))),
    describe_rise=_describe_rise,
    measure_need=_measure_need,
    measure_delivered=_measure_served,
    describe_shortfall=_describe_shortfall,
    evaluate=_evaluate_generator,
)
