"""Paced traffic from the second node to the first, as a part of a soak."""

from collections.abc import Iterator

from stressor.base.common.codes import Code
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.common.units import format_duration_literal, format_number
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Step, StepPart
from stressor.measure.workloads.base.analysis import get_number
from stressor.measure.workloads.base.soak_part import PartEvidence, PartResult, PartSpec
from stressor.measure.workloads.base.spec import parse_int_param, require_range
from stressor.measure.workloads.network import spec

NETWORK_MBPS, MAX_NETWORK_MBPS = "network_mbps", 10_000
MAX_TRAFFIC_S = 86400
"""iperf3 refuses a longer test. A soak can exceed it when its warm-up is lengthened to fill a large node."""


def _plan_traffic(step: Step, inventory: Inventory) -> StepPart | None:
    if NETWORK_MBPS not in step.params:
        return None
    pair = step.nodes[:2] if len(step.nodes) >= 2 else ()
    reason = "" if pair else "it needs two nodes, and the phase has one: place it on a second node"
    return StepPart(spec.KIND, pair, {"rate_mbps": step.params[NETWORK_MBPS]}, step.warm_up_s + step.hold_s, reason)


def _find_timing_errors(step: Step, part: StepPart, step_count: int) -> Iterator[tuple[str, PhaseChange]]:
    if part.duration_s > MAX_TRAFFIC_S:
        longest_s = int(MAX_TRAFFIC_S - step.warm_up_s) * step_count
        error = (
            f"with its warm-up of {format_number(step.warm_up_s)} s, the network traffic exceeds "
            f"iperf3's limit of 24h: use --for {format_duration_literal(longest_s)} or less"
        )
        yield error, PhaseChange(step.phase, soak_for_s=longest_s)


def _evaluate_traffic(evidence: PartEvidence) -> PartResult:
    findings, planned_mbps = [], get_number(evidence.part.params, "rate_mbps")
    for _, result in evidence.list_results(Verdict.PASS):
        received_bps = result.metrics.get("received_bps")
        if planned_mbps and received_bps is not None and received_bps < MIN_DELIVERED_RATIO * planned_mbps * 1e6:
            text = f"the pod network carried {format_number(received_bps / 1e6, 3)} of {planned_mbps:g} Mbit/s"
            advice = "run the `network` suite to find the limit, or send less traffic"
            findings.append(Finding(Verdict.FAIL, text, advice, code=Code.SOAK_THROUGHPUT_LOW))
    return PartResult(tuple(findings))


PART = PartSpec(
    title="network traffic",
    checks={NETWORK_MBPS: require_range(parse_int_param, "1", str(MAX_NETWORK_MBPS))},
    describe=lambda part: f"{part.params['rate_mbps']} Mbit/s from {part.nodes[1]} to {part.nodes[0]}",
    plan=_plan_traffic,
    find_timing_errors=_find_timing_errors,
    # The operator chooses the second node.
    advise_on_omission=lambda step: PhaseChange(step.phase, (f"placement={{nodes: [{step.nodes[0]}, NAME]}}",)),
    evaluate=_evaluate_traffic,
)
