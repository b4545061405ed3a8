"""Name what a verdict does not cover (I12)."""

from collections.abc import Iterator, Sequence

from stressor.base.common.codes import Code
from stressor.base.common.soak_results import can_rule_out_leak
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.results.assessment.evidence import Evidence
from stressor.measure.report.results.assessment.hold import Hold
from stressor.measure.report.results.assessment.model import ClusterFix
from stressor.measure.report.results.assessment.observations import get_test_name
from stressor.measure.report.results.assessment.rules import has_undeclared_hypervisors

_FULLY_LINKED_WORKERS = 3
"""In a ring of so many, each is the neighbour of all others."""


def describe_scope(evidence: Evidence, hold: Hold | None, fixes: Sequence[ClusterFix]) -> Iterator[str]:
    requirements = evidence.requirements
    optional = {
        "disk load": requirements.disk_iops is None,
        "network throughput": requirements.network_gbit_per_s is None,
        "a burst of pods": requirements.burst_pods is None,
        "the loss of a host (the nodes' hosts are not declared)": has_undeclared_hypervisors(evidence)
        and not requirements.needs_declared_hypervisors,
    }
    if not evidence.reports:
        yield "No load was applied."
    if names := [name for name, is_left_out in optional.items() if is_left_out]:
        yield f"Not required: {', '.join(names)}."
    if evidence.reports:
        yield "Not tested: ingress, persistent volumes, autoscaling, upgrades and a real loss of a node."
    if hold is None and evidence.has_old_run:
        yield (
            "A release before 0.6 tested each rate alone, and a share of the capacities instead of the need."
            " It ran no pods with the required requests, and did not test DNS or Services."
        )
    if hold:
        yield from _describe_untested_workers(evidence, hold)
    searches = [phase.result for phase in evidence.answers if phase.result.search]
    if names := [get_test_name(search.kind) for search in searches if search.verdict is Verdict.UNKNOWN]:
        yield f"No headroom is known where a search gave no answer: {format_name_list(dict.fromkeys(names))}."
    if evidence.is_managed:
        yield "The provider runs etcd and the API servers, so their disks and hosts were not checked."
    if evidence.facts is not None and not evidence.facts.checks:
        yield "The health of nodes, system pods and certificates was not recorded."
    tested = {get_test_name(phase.result.kind) for phase in evidence.answers}
    left_out = [get_test_name(entry.kind) for report in evidence.reports for entry in report.unmeasured]
    if names := [name for name in dict.fromkeys(left_out) if name not in tested]:
        yield f"Tests that the plan left out: {format_name_list(names)}."
    if evidence.reports and (note := _describe_unchecked_leaks(evidence)):
        yield note
    if count := sum(not fix.is_blocking and not fix.accepted for fix in fixes):
        yield f"Problems that do not rule out READY: {count}, listed among the fixes."


def _describe_untested_workers(evidence: Evidence, hold: Hold) -> Iterator[str]:
    if any(delivery.is_sample for delivery in hold.need.deliveries):
        yield "A sample of the workers held the need at its density, and the rest is computed."
    elif (unloaded := len(evidence.need.workers) - hold.need.workers) > 0:
        yield f"Workers that carried no load, and were not tested: {unloaded} of {len(evidence.need.workers)}."
    if hold.need.workers == 1:
        yield "One worker carried the load, so no traffic between nodes was tested."
    elif hold.need.workers > _FULLY_LINKED_WORKERS:
        yield "Traffic went around a ring of the workers, and not between every pair."


def _describe_unchecked_leaks(evidence: Evidence) -> str:
    for phase in (entry.result for entry in evidence.answers):
        lengths_s = [segment.length_s for segment in phase.soak.segments if segment.length_s] if phase.soak else []
        if not lengths_s or not can_rule_out_leak(min(lengths_s)) or phase.has_finding(Code.SOAK_TOO_SHORT):
            continue
        if phase.has_finding(Code.MEMORY_NOT_STEADY):
            continue
        if phase.has_finding(Code.MEMORY_TREND_UNKNOWN):
            return "Some programs were not checked for memory leaks, because their memory could not be read."
        if phase.has_finding(Code.CONTROL_PLANE_NOT_WATCHED):
            return "The provider's control plane was not checked for memory leaks."
        return ""
    return "Memory leaks were not checked: to check them, run readiness with --for 8h."
