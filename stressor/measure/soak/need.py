"""What the hold of a need delivered, and the faults that only it judges."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.need import MAX_LOADED_WORKERS, Delivery, NeedHold, NeedLoad, holds_need
from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Finding
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_amount, format_duration
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, RampStopReason, Step
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.windows import count_requests, pool_requests, split_hold
from stressor.measure.soak.part_results import map_part_results
from stressor.measure.soak.parts import get_spec
from stressor.measure.soak.step_levels import read_step_levels
from stressor.measure.workloads.base import need_params
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, get_number
from stressor.measure.workloads.base.paced_pods import count_pod_starts
from stressor.measure.workloads.base.requests import build_log_advice, evaluate_soak_window
from stressor.measure.workloads.base.soak_part import PartEvidence
from stressor.measure.workloads.base.stress_ng import compute_busy_cores

_UNITS = {
    NeedLoad.PODS: ("pods", "pods"),
    NeedLoad.API: ("API rate", "requests/s"),
    NeedLoad.POD_STARTS: ("pod starts", "pods/s"),
    NeedLoad.CPU: ("CPU in use", "cores"),
    NeedLoad.MEMORY: ("memory in use", "bytes"),
    NeedLoad.TRAFFIC: ("Service traffic", "workers"),
}


def measure_need(phase: PhaseEvidence, step: StepEvidence) -> NeedHold | None:
    """Return None unless the step held a need."""
    params = step.params
    if not holds_need(params):
        return None
    return NeedHold(
        len(step.nodes),
        tuple(_list_deliveries(phase, step)),
        need_params.read_required_pods(params),
        str(params.get(need_params.LOST_WORKER, "")),
        str(params.get(need_params.NEEDED_CPU, "")),
        str(params.get(need_params.NEEDED_MEMORY, "")),
        count_pod_starts(step),
        _describe_margin(phase, step),
    )


def describe_planned_need(step: Step) -> Iterator[str]:
    """Say before the load which parts of the need it will not hold."""
    planned = StepEvidence(step.index, step.nodes, step.params, 0.0, None, parts=step.parts)
    for delivery in _list_deliveries(PhaseEvidence(step.phase, step.kind, (planned,), {}), planned):
        title, unit = _UNITS[delivery.load]
        if delivery.planned < delivery.needed and delivery.reason:
            amounts = f"{format_amount(delivery.planned, unit)} of {format_amount(delivery.needed, unit)}"
            yield f"{title}: it holds {amounts}, because {delivery.reason}"


def _list_deliveries(phase: PhaseEvidence, step: StepEvidence) -> Iterator[Delivery]:
    for part in step.parts:
        if delivery := get_spec(part).measure_need(PartEvidence(phase, step, part, map_part_results(step, part))):
            yield delivery
    levels = read_step_levels(step.params, step.parts)
    params = {name: value for name, value in step.params.items() if isinstance(value, str | int | float)}
    cores, sizes_bytes = {}, {}
    for result in step.results:
        if result.node in step.nodes and result.verdict is Verdict.PASS:
            own = read_step_levels(need_params.get_node_params(params, result.node), ())
            cores[result.node] = _scale_down(compute_busy_cores(result.metrics), own.cores, levels.cores)
            written_bytes = result.metrics.get("written_bytes")
            # stress-ng counts a page again each time that it writes it.
            held_bytes = written_bytes and min(written_bytes, own.memory_bytes or 0.0)
            sizes_bytes[result.node] = _scale_down(held_bytes, own.memory_bytes, levels.memory_bytes)
    yield from _measure_on_nodes(step, NeedLoad.CPU, need_params.NEEDED_CORES, levels.cores, cores)
    yield from _measure_on_nodes(step, NeedLoad.MEMORY, need_params.NEEDED_BYTES, levels.memory_bytes, sizes_bytes)


def _scale_down(amount: float | None, own_level: float | None, smallest_level: float | None) -> float | None:
    """A larger node must deliver the same share of its own level, so it counts as that share of the smallest."""
    return None if amount is None or not own_level or not smallest_level else amount * smallest_level / own_level


def _measure_on_nodes(
    step: StepEvidence, load: NeedLoad, needed_param: str, planned: float | None, amounts: Mapping[str, float | None]
) -> Iterator[Delivery]:
    """The load ran to its end wherever it has an amount, so only the node can have withheld the rest."""
    needed, known = get_number(step.params, needed_param), {n: a for n, a in amounts.items() if a is not None}
    if needed is None or planned is None:
        return
    is_sample = (get_number(step.params, need_params.CLUSTER_WORKERS) or 0) > len(step.nodes) >= MAX_LOADED_WORKERS
    delivered = round(min(known.values()), 4) if known.keys() >= set(step.nodes) else None
    delivery = Delivery(load, needed, planned, delivered, is_sample=is_sample)
    low = sorted(node for node, amount in known.items() if amount < MIN_DELIVERED_RATIO * needed)
    if planned < MIN_DELIVERED_RATIO * needed:
        delivery = replace(delivery, reason="the smallest worker has no more to spare", is_cluster_limit=True)
    elif low:
        delivery = replace(delivery, reason=f"pods on {format_name_list(low)} got no more", is_cluster_limit=True)
    yield delivery


def _describe_margin(phase: PhaseEvidence, step: StepEvidence) -> str:
    stop = phase.ramp_stop
    if stop is None or stop.reason is not RampStopReason.NEAR_GATE:
        return ""
    if step.held is not None:
        return f"after {format_duration(step.held.length_s)} of the whole need, {stop.detail}"
    if step.load_added_s is None:
        return f"while the pods were being added, before any other load, {stop.detail}"
    rising_s = (step.cut_short_s or math.inf) - step.load_added_s
    levels = [text for part in step.parts if part.nodes and (text := get_spec(part).describe_rise(part, rising_s))]
    return f"while the load rose{', at ' if levels else ''}{' and '.join(levels)}, {stop.detail}"


def report_need_faults(phase: PhaseEvidence) -> Iterator[Finding]:
    for step in phase.steps:
        if not holds_need(step.params):
            continue
        if margin := _describe_margin(phase, step):
            advice = "remove that limit, or find the load that the cluster carries with `stressor run capacity`"
            yield Finding(Verdict.FAIL, f"the load was ended {margin}", advice, code=Code.NEED_MARGIN)
        yield from _report_slow_reads(phase, step)


def _report_slow_reads(phase: PhaseEvidence, step: StepEvidence) -> Iterator[Finding]:
    """The objective covers writes. Kubernetes' SLO gives reads of one object the same limit."""
    if step.held is None or step.is_cut_short or step.stopped:
        return
    windows_by_server = defaultdict[str, list[ProbeWindow]](list)
    for window in phase.probe:
        windows_by_server[window.server].append(window)
    for span in split_hold(step.held.from_s, step.held.to_s):
        servers = []
        for name, windows in sorted(windows_by_server.items()):
            gaps = phase.list_gap_spans(name)
            servers.append(count_requests(name, windows, [span], RequestType.READS, DEFAULT_OBJECTIVE, gaps))
        verdict, slow = evaluate_soak_window(phase, servers, span, DEFAULT_OBJECTIVE)
        if verdict is Verdict.FAIL:
            reads, names = pool_requests(slow), format_name_list([requests.server for requests in slow])
            text = f"{reads.missed} of {reads.sent} reads from {names} failed or took over 1 s (limit 1%)"
            advice = build_log_advice(phase.anchor_unix_s + span[0])
            yield Finding(Verdict.FAIL, text, advice, code=Code.NEED_SLOW_READS)
            return
