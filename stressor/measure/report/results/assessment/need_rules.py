"""The rows of the need: one for each of its loads, and one for holding them all at once."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.need import DEFAULT_PODS_PER_WORKER, NeedLoad
from stressor.base.common.units import format_amount, format_number
from stressor.measure.report.model import PodRequirement
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.fit import evaluate_fit
from stressor.measure.report.results.assessment.hold import (
    ALL_DIGITS,
    HOLD_CODE,
    UNITS,
    Hold,
    evaluate_hold,
    evaluate_load,
)
from stressor.measure.report.results.assessment.model import ASSESS_COMMAND, USER_SOURCE, Answer, Rule, Status
from stressor.measure.report.results.assessment.observations import Observation
from stressor.measure.report.results.assessment.required import IN_USE_LOADS, Need, parse_share
from stressor.measure.report.results.assessment.searches import describe_headroom, evaluate_old_stages, evaluate_rate

NEED_CODES = frozenset({HOLD_CODE, *NeedLoad})
_OWN_CHOICE = "the default, which is our own choice"
_DEFAULT_SOURCES = {
    NeedLoad.PODS: f"the default: {DEFAULT_PODS_PER_WORKER} on each worker, as in Kubernetes' scalability tests",
    NeedLoad.API: "the default: the rate of changes that Kubernetes' SLOs assume",
    NeedLoad.TRAFFIC: "ClusterLoader2's limits for DNS; applying them to the rest is our own choice",
}
_TEXTS = {
    NeedLoad.PODS: ("Pods run", "The cluster does not run all required pods"),
    NeedLoad.API: ("API requests", "API requests: the cluster does not reach the required {}"),
    NeedLoad.POD_STARTS: ("Pod starts", "Pod starts: the cluster does not reach the required {}"),
    NeedLoad.CPU: ("CPU in use", "The workers do not deliver the required CPU"),
    NeedLoad.MEMORY: ("Memory in use", "The workers do not deliver the required memory"),
    NeedLoad.TRAFFIC: ("DNS, a Service and the pod network answer", "Applications cannot reach each other"),
}
"""Each row's title, and the problem if it is not met."""


def list_need_rules(evidence: Evidence, hold: Hold | None, blocking: Sequence[Observation]) -> Iterator[Rule]:
    need, is_old = evidence.need, hold is None and evidence.has_old_run
    answer = Answer(Status.NOT_MEASURED, evidence.untested_text, command=evidence.hold_command)
    if hold is not None:
        answer = evaluate_hold(hold, evidence, blocking)
    elif is_old:
        answer = evaluate_old_stages(evidence, blocking)
    source = "one window of Kubernetes' SLOs"
    yield Rule(HOLD_CODE, "The whole need is held at once", "5 min without a fault", source, "", answer)
    for load in NeedLoad:
        if is_old and need.is_default(load):
            continue  # The staged soak stands for the defaults, and the scope says so.
        needed, (title, problem) = _describe_needed(load, need, hold), _TEXTS[load]
        source = _DEFAULT_SOURCES.get(load, _OWN_CHOICE) if need.is_default(load) else USER_SOURCE
        answer = _evaluate_load(load, evidence, hold, blocking)
        if load is NeedLoad.PODS and need.requirements.pods:
            title, fit = _name_pods(need), _evaluate_fit(evidence)
            if fit.status is Status.NOT_MET:
                problem = "The nodes have too little room for the required pods"
            answer = fit if is_old else _add_fit(answer, fit)
        # An answer with causes rests on findings, which are fixes of their own.
        yield Rule(load, title, needed, source, "" if answer.causes else problem.format(needed), answer)


def _evaluate_load(load: NeedLoad, evidence: Evidence, hold: Hold | None, blocking: Sequence[Observation]) -> Answer:
    if load in IN_USE_LOADS and (excess := _find_excess(load, evidence)):
        return excess
    if hold is not None:
        answer = evaluate_load(load, hold, evidence, blocking)
        headroom = describe_headroom(load, evidence) if answer.status is Status.MET else ""
        return replace(answer, found=f"{answer.found}; {headroom}") if headroom else answer
    if load not in (NeedLoad.API, NeedLoad.POD_STARTS):
        return Answer(Status.NOT_MEASURED, evidence.untested_text, command=evidence.hold_command)
    answer = evaluate_rate(load, evidence.need.get_rate(load), evidence)
    if answer.status is Status.MET and not evidence.has_old_run:
        found = f"{answer.found} alone, but not tested beside the other loads"
        return Answer(Status.NOT_MEASURED, found, answer.run, evidence.hold_command)
    return answer


def _find_excess(load: NeedLoad, evidence: Evidence) -> Answer | None:
    """Return the answer for an amount in use that is more than a worker has."""
    need = evidence.need
    amount = None if parse_share(need.get_in_use(load)) else need.compute_in_use(load)
    for worker in need.workers:
        size = worker.cpu_cores if load is NeedLoad.CPU else worker.memory_bytes
        if amount is not None and size is not None and amount > size:
            found = f"{worker.name} has only {format_amount(size, UNITS[load])} (computed)"
            remedy = f"use larger workers, or lower `{load}_in_use`"
            return Answer(Status.NOT_MET, found, evidence.newest_run, ASSESS_COMMAND, found, remedy)
    return None


def _evaluate_fit(evidence: Evidence) -> Answer:
    # A limit that a fill met stands like any failure, also after an upgrade.
    phases = [phase.result for phase in evidence.phases if phase.has_run]
    answer = evaluate_fit(evidence.need.requirements.pods, evidence.facts, phases)
    return replace(answer, run=evidence.newest_run, command=ASSESS_COMMAND)


def _add_fit(held: Answer, fit: Answer) -> Answer:
    """A hold runs without one worker at most. Only the computed fit covers the loss of any, and that one's pods."""
    found = f"room: {fit.found}; running: {held.found}"
    if fit.status is Status.NOT_MET:
        return replace(fit, found=found)
    if fit.status is Status.NOT_MEASURED and held.status is Status.MET:
        return replace(fit, found=found, command="")  # Another run would compute the same.
    return replace(held, found=found)


def _name_pods(need: Need) -> str:
    pods = need.requirements.pods
    title = "Pods of " + " and of ".join(map(_describe_size, pods)) if len(pods) <= 2 else "The required pods"
    title += " fit together" if len(pods) > 1 else " fit"
    return title + (", with any one worker lost" if need.has_lost_worker else "")


def _describe_size(pods: PodRequirement) -> str:
    memory = f" and {format_amount(pods.memory_bytes, 'bytes')}" if pods.memory_bytes else ""
    return f"{pods.cpu_millicores}m CPU{memory}"


def _describe_needed(load: NeedLoad, need: Need, hold: Hold | None) -> str:
    if load is NeedLoad.TRAFFIC:
        return "99.9% of calls succeed, and 99% of lookups within 100 ms"
    if load in IN_USE_LOADS:
        in_use = need.get_in_use(load)
        return f"{in_use} of what is free on each worker" if parse_share(in_use) else f"{in_use} on each worker"
    if load is not NeedLoad.PODS:
        return format_amount(need.get_rate(load), UNITS[load], ALL_DIGITS)
    count: float | None = need.count_pods()
    # The plan knows best how many of the default pods had a slot.
    if hold and need.is_default(load) and not hold.need.pods and (delivery := hold.need.get_delivery(load)):
        count = delivery.needed
    return f"{DEFAULT_PODS_PER_WORKER} pods on each worker" if count is None else format_amount(count, "pods", 9)


def describe_need(need: Need, hold: Hold | None) -> str:
    """Name the load that a cluster is READY for. Without a hold, that is a run of a release before 0.6."""
    texts = {
        NeedLoad.PODS: _describe_needed(NeedLoad.PODS, need, hold),
        NeedLoad.API: _describe_needed(NeedLoad.API, need, hold),
        NeedLoad.POD_STARTS: f"{format_number(need.get_rate(NeedLoad.POD_STARTS))} pod starts/s",
    }
    *first, last = texts.values()
    if hold is None:
        first, last = [text for load, text in texts.items() if not need.is_default(load)], "the default need"
    return f"{', '.join(first)} and {last}" if first else last
