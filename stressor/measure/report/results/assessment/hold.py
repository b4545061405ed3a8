"""Judge the need from one hold. Two holds that each meet a part of it do not add up."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from stressor.base.common.codes import Code
from stressor.base.common.need import MIN_HOLD_S, START_LIMIT_S, Delivery, NeedHold, NeedLoad
from stressor.base.common.soak_results import SoakSegment, is_hold_complete
from stressor.base.common.units import format_amount, format_duration, format_duration_literal, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.objective.render import format_length
from stressor.measure.report.results.assessment.demand import RunPhase, has_published_objective
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.model import Answer, Status
from stressor.measure.report.results.assessment.observations import Observation
from stressor.measure.report.results.assessment.required import ROUNDING, get_min_share

HOLD_CODE = "hold"
UNITS = {
    NeedLoad.PODS: "pods",
    NeedLoad.API: "requests/s",
    NeedLoad.POD_STARTS: "pods/s",
    NeedLoad.CPU: "cores",
    NeedLoad.MEMORY: "bytes",
    NeedLoad.TRAFFIC: "workers",
}
ALL_DIGITS = 15
NODE_ADVICE = "check the kubelet's and the CNI's logs on a node, and the speed of the container runtime's disk"
ADVICE = {
    NeedLoad.PODS: "read the events of a pod that does not start, or add workers",
    NeedLoad.API: "give the control-plane nodes more CPU, or remove the limit that the evidence names",
    NeedLoad.POD_STARTS: NODE_ADVICE,
    NeedLoad.CPU: "check for other work on the workers or on their hypervisor, or lower `cpu_in_use`",
    NeedLoad.MEMORY: "give the workers more memory, or lower `memory_in_use`",
    NeedLoad.TRAFFIC: "check the logs of the cluster's DNS, of kube-proxy and of the CNI",
}
TRAFFIC_FAULTS = (
    "pod-network-unreachable",
    "pod-network-large-packets-lost",
    "service-unreachable",
    "dns-lookups-failed",
    "dns-lookups-slow",
)
_ENOUGH_STARTS = 120
"""With a hundred starts, one late pod is 1%. A hold may deliver a tenth fewer than it planned."""


@dataclass(frozen=True, slots=True)
class Hold:
    """One unbroken hold of a need."""

    phase: RunPhase
    segment: SoakSegment
    need: NeedHold

    @property
    def is_complete(self) -> bool:
        return not self.need.margin and is_hold_complete(self.segment.length_s, MIN_HOLD_S)


def choose_hold(evidence: Evidence, blocking: Sequence[Observation]) -> Hold | None:
    """Return the hold that all rows rest on: one that refutes the need, one that meets it, or else the newest."""
    holds = list(_list_holds(evidence))
    statuses = [_judge_hold(hold, evidence, blocking) for hold in holds]
    for status in (Status.NOT_MET, Status.MET):
        if status in statuses:
            return holds[statuses.index(status)]
    return next(iter(holds), None)


def _list_holds(evidence: Evidence) -> Iterator[Hold]:
    for phase in evidence.answers:
        segments = phase.result.soak.segments if phase.result.soak else ()
        for segment in sorted(segments, key=lambda segment: -segment.length_s):
            if segment.load and segment.load.need:
                yield Hold(phase, segment, segment.load.need)


def _judge_hold(hold: Hold, evidence: Evidence, blocking: Sequence[Observation]) -> Status:
    answers = [evaluate_load(load, hold, evidence, blocking) for load in NeedLoad]
    answers += (evaluate_hold(hold, evidence, blocking), evaluate_writes(hold, evidence))
    # Accepting the objective for pod starts must not hide a hold that has all the rest.
    if "pod-startup" not in evidence.need.requirements.accept:
        answers.append(evaluate_starts(hold, evidence))
    statuses = [answer.status for answer in answers]
    if not all(has_health_check(name, hold, evidence) for name in evidence.need.requirements.health_checks):
        statuses.append(Status.NOT_MEASURED)
    return min(statuses, key=list(Status).index)


def has_health_check(name: str, hold: Hold, evidence: Evidence) -> bool:
    facts = [fact for report in evidence.reports if report.run == hold.segment.run for fact in report.health_checks]
    return any(fact.name == name and fact.requests for fact in facts)


def list_phase_blockers(phase: RunPhase, blocking: Sequence[Observation]) -> list[Observation]:
    return [entry for entry in blocking if (entry.run, entry.phase) == (phase.run, phase.result.phase)]


def evaluate_hold(hold: Hold, evidence: Evidence, blocking: Sequence[Observation]) -> Answer:
    """Say whether the hold lasted and passed. Its loads have their own rows."""
    run, command, length = hold.phase.run, evidence.hold_command, format_length(hold.segment.length_s)
    blockers = list_phase_blockers(hold.phase, blocking)
    if any(entry.status is Status.NOT_MET for entry in blockers):
        return Answer(Status.NOT_MET, hold.need.margin or f"failed in a hold of {length}", run)
    if not hold.is_complete:
        return Answer(Status.NOT_MEASURED, hold.need.margin or f"held for only {length}", run, command)
    if run in evidence.outdated:
        return Answer(Status.NOT_MEASURED, evidence.untested_text, run, command)
    if blockers or hold.phase.result.was_stopped:
        advised = next((entry.command for entry in blockers if entry.command), command)
        return Answer(Status.NOT_MEASURED, f"a hold of {length} gave no answer", run, advised)
    return Answer(Status.MET, f"held for {length} on {format_amount(hold.need.workers, 'workers')}", run)


def evaluate_load(load: NeedLoad, hold: Hold, evidence: Evidence, blocking: Sequence[Observation]) -> Answer:
    run, command, need = hold.phase.run, evidence.hold_command, evidence.need
    delivery = hold.need.get_delivery(load)
    if delivery is None:
        return Answer(Status.NOT_MEASURED, "not a part of the hold", run, command)
    if load is NeedLoad.TRAFFIC:
        faults = [entry for entry in list_phase_blockers(hold.phase, blocking) if entry.code in TRAFFIC_FAULTS]
        if faults := [entry for entry in faults if entry.status is Status.NOT_MET]:
            found = " ".join(dict.fromkeys(f"{fault.problem}." for fault in faults))
            return Answer(Status.NOT_MET, found, run, causes=tuple(fault.code for fault in faults))
    scale = need.compute_scale(load, hold.need)
    is_covered = scale is not None and scale <= 1 + ROUNDING
    whole = delivery.planned if delivery.is_sample else delivery.needed
    target = whole * min(1.0, 1.0 if scale is None else scale) * (1 - ROUNDING)
    # The allowance is for a load that tried the whole need. One that was known to be lower gets none.
    is_cut = delivery.planned < target and (delivery.is_cluster_limit or delivery.is_generator_limit)
    least = get_min_share(load) * target
    is_short = is_cut or not delivery.planned or delivery.delivered is None or delivery.delivered < least
    found = _describe_delivery(delivery, least, is_short=is_short)
    can_refute = need.includes_pods(hold.need) if load is NeedLoad.PODS else scale is not None
    if is_short and delivery.is_cluster_limit and can_refute:
        return Answer(Status.NOT_MET, found, run, evidence=found, remedy=ADVICE[load])
    if not delivery.planned or (delivery.is_generator_limit and (is_short or not is_covered)):
        return Answer(Status.NOT_MEASURED, found, run)  # Another run would end in the same way.
    if not is_covered:
        return Answer(Status.NOT_MEASURED, f"{found}, in a hold of a lighter or different need", run, command)
    if is_short:
        return Answer(Status.NOT_MEASURED, found, run, command)
    if not hold.is_complete:
        return Answer(Status.NOT_MEASURED, f"{found}, but not for a whole hold of five minutes", run, command)
    return Answer(Status.MET, found, run)


def _describe_delivery(delivery: Delivery, least: float, *, is_short: bool) -> str:
    unit = UNITS[delivery.load]
    if not delivery.planned:
        text = "left out"
    elif delivery.delivered is None:
        text = "no result"
    else:
        text = format_found(delivery.delivered, unit, least)
        if is_short:
            whole = delivery.planned if delivery.is_sample else delivery.needed
            text = f"only {text} of {format_amount(whole, unit)}"
        if delivery.load in (NeedLoad.CPU, NeedLoad.MEMORY):
            text += " on the worker with the least"
    if delivery.is_sample:
        text += f", as a sample for {format_amount(delivery.needed, unit, ALL_DIGITS)} at the same density"
    return f"{text} ({delivery.reason})" if delivery.reason else text


def format_found(found: float, unit: str, need: float) -> str:
    """Show more than three digits if rounding would put the value on the other side of the need."""
    digits = 3
    while unit != "bytes" and digits < ALL_DIGITS and (float(format_number(found, digits)) >= need) != (found >= need):
        digits += 1
    return format_amount(found, unit, digits)


def evaluate_writes(hold: Hold, evidence: Evidence) -> Answer:
    """Slow writes are findings of the hold, and are looked for first."""
    result, run = hold.phase.result, hold.phase.run
    untested = Answer(Status.NOT_MEASURED, "the hold gave no answer", run, evidence.hold_command)
    if result.requests is None or not has_published_objective(result.requests):
        return replace(untested, found="not tested with changes within 1 s")
    servers = result.requests.servers
    sent, missed = sum(server.sent for server in servers), sum(server.missed for server in servers)
    is_judged = result.verdict is not Verdict.UNKNOWN and not result.has_finding(Code.LATENCY_NOT_JUDGED)
    if not sent or not is_judged or not hold.is_complete:
        return untested
    return Answer(Status.MET, f"{sent - missed} of {sent} within 1 s during the hold", run)


def evaluate_starts(hold: Hold, evidence: Evidence) -> Answer:
    starts, run, command = hold.need.starts, hold.phase.run, evidence.hold_command
    if starts is None or not starts.count:
        return Answer(Status.NOT_MEASURED, "no pod start was timed during the hold", run, command)
    found = f"{starts.count - starts.late} of {starts.count} within {format_duration(START_LIMIT_S)}"
    if starts.median_s is not None:
        found += f", typically {format_duration(starts.median_s)}"
    if 100 * starts.late <= starts.count:
        if not hold.is_complete:
            return Answer(Status.NOT_MEASURED, f"{found}, but not for a whole hold of five minutes", run, command)
        return Answer(Status.MET, found, run)
    # Among fewer than a hundred pods, one late pod neither shows 99% nor refutes it.
    if starts.late == 1:
        minutes = math.ceil(round(_ENOUGH_STARTS / evidence.need.get_rate(NeedLoad.POD_STARTS) / 60, 6))
        longer = f"{command} --for {format_duration_literal(max(2 * MIN_HOLD_S, 60.0 * minutes))}"
        return Answer(Status.NOT_MEASURED, f"{found}, which is too close to the limit", run, longer)
    return Answer(Status.NOT_MET, found, run, evidence=f"during the hold, {found}", remedy=NODE_ADVICE)
