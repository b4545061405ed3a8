"""The network's answer in a capacity suite: the throughput between pods, if the API met the objective meanwhile.

A network phase is evaluated in this way if it writes an `objective`.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from stressor.base.common.codes import Code
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.common.soak_results import MIN_DELIVERED_RATIO
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    find_invalid_reasons,
    get_number,
    sort_findings,
)
from stressor.measure.workloads.base.metric import CAPACITY
from stressor.measure.workloads.base.requests import describe_first_outage
from stressor.measure.workloads.base.written_objective import apply_objective, check_objective
from stressor.measure.workloads.network import analysis, host_port, pod_path
from stressor.measure.workloads.network.analysis import VariantResult
from stressor.measure.workloads.network.overlay import MIN_OVERLAY_RATIO, format_gbit

RESOURCE, UNIT = "Network", "Gbit/s"
MIN_GOOD_PAIRS_SHARE = 0.75
"""With up to six pairs, the range of the pods' share reaches from the worst pair to the best. One disturbed step would
then leave a healthy network without an answer."""
_SHARED_LINK_ADVICE = "check whether the control plane shares a link or a hypervisor with the loaded nodes"


def evaluate_phase(phase: PhaseEvidence) -> PhaseResult:
    stalled = [step for step, following in pairwise(phase.steps) if following.is_repeat]
    phase = replace(phase, steps=tuple(step for step in phase.steps if step not in stalled))
    blocked = host_port.list_blocked_steps(phase.steps)
    if phase.is_objective_written:
        has_pod_steps = not all(map(_is_host_step, phase.steps))
        result = _evaluate_capacity(phase, blocked if has_pod_steps else ())
    else:
        result = analysis.evaluate_network_phase(phase)
    for step in stalled:
        text = f"the API stalled once during step {step.index}, so only its repeat counts"
        result = replace(result, findings=(*result.findings, Finding(Verdict.PASS, text, code="network-step-repeated")))
    if blocked:
        severity = Verdict.UNKNOWN if result.verdict is Verdict.UNKNOWN else Verdict.PASS
        finding = host_port.build_finding(phase.phase, blocked, severity)
        result = replace(result, findings=sort_findings((finding, *result.findings)))
    return pod_path.add_failed_connections(phase, result)


def _is_host_step(step: StepEvidence) -> bool:
    return step.params.get("path") == "host"


def _evaluate_capacity(phase: PhaseEvidence, blocked: Sequence[StepEvidence]) -> PhaseResult:
    """Evaluate the phase without its `blocked` host steps."""
    # Blocked steps sent nothing. Requests from that idle time would dilute the misses under load.
    loaded = replace(phase, steps=tuple(step for step in phase.steps if step not in blocked))
    # The other host steps would leave too few pairs for a share.
    compared = replace(loaded, steps=tuple(step for step in loaded.steps if not (blocked and _is_host_step(step))))
    variants = tuple(map(_accept_most_pairs, analysis.evaluate_variants(compared)))
    result = analysis.build_result(compared, variants)
    result = replace(result, capacity=Capacity(RESOURCE, UNIT, "between pods", None, None))
    check = check_objective(loaded, "network load", _SHARED_LINK_ADVICE, code=Code.NETWORK_LOAD_MISSES_OBJECTIVE)
    stops = [reason for step in phase.steps if step.stopped for reason in find_invalid_reasons(phase, step)]
    check = replace(check, gaps=(*stops, *check.gaps))
    result = apply_objective(result, check)
    if check.failures or check.gaps:
        return result
    if result.verdict is Verdict.UNKNOWN or describe_first_outage(phase, phase.steps):
        return result
    return _add_answer(result, variants, blocked)


def _accept_most_pairs(result: VariantResult) -> VariantResult:
    """A range that includes the limit is only a doubt, if the mean and most pairs are above the limit."""
    share = result.share
    if result.verdict is not Verdict.UNKNOWN or share is None or share.pairs < analysis.MIN_PAIRS:
        return result
    good_pairs = sum(pod >= MIN_OVERLAY_RATIO * host for pod, host in result.variant.list_pairs())
    is_accepted = share.ratio >= MIN_OVERLAY_RATIO and good_pairs >= MIN_GOOD_PAIRS_SHARE * share.pairs
    return replace(result, verdict=Verdict.PASS) if is_accepted else result


def _add_answer(result: PhaseResult, variants: Sequence[VariantResult], blocked: Sequence[StepEvidence]) -> PhaseResult:
    """Answer with the TCP variant that was fastest between pods."""
    best, best_bps = None, 0.0
    for candidate in variants:
        throughput = candidate.variant.summarize_throughput("pod")
        if candidate.variant.tcp and throughput is not None and throughput.median_bps > best_bps:
            best, best_bps = candidate, throughput.median_bps
    if best is None:
        return result
    scope = "between pods" if best.share is None else f"between pods, {best.share.ratio:.0%} of host throughput"
    if blocked:
        scope += f", share of host throughput unknown ({host_port.format_ports(blocked)} closed)"
    rate_mbps = get_number(best.variant.steps[0].step.params, "rate_mbps")
    if rate_mbps and best_bps >= MIN_DELIVERED_RATIO * rate_mbps * 1e6:
        # The network may carry far more, so this is not its capacity.
        capacity = Capacity(RESOURCE, UNIT, scope, best_bps / 1e9, None, paced_at=rate_mbps / 1000)
        return replace(result, measured=f"paced at {format_gbit(rate_mbps * 1e6)} {UNIT} {scope}", capacity=capacity)
    answer = Measurement(
        CAPACITY.name.format(unit="bps"), best_bps, "iperf3, receiver", len(best.variant.get_valid_steps("pod"))
    )
    return replace(
        result,
        measured=f"{format_gbit(best_bps)} {UNIT} {scope}",
        capacity=Capacity(RESOURCE, UNIT, scope, best_bps / 1e9, None),
        measurements=(answer, *result.measurements),
    )
