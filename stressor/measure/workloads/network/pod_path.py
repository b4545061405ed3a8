"""Recognise pod steps whose client could not connect to a server that was waiting for it."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from stressor.base.common.results import Finding, PhaseResult
from stressor.base.common.text import format_name_list
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import POLICIES_TOPIC, PhaseEvidence, StepEvidence, sort_findings
from stressor.measure.workloads.network.host_port import has_failed_to_connect


def is_pod_path(params: Mapping[str, object]) -> bool:
    return params.get("path", "pod") == "pod"


def add_failed_connections(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """Fail the phase if its pods could not connect, unless a NetworkPolicy explains that."""
    steps = [step for step in phase.steps if is_pod_path(step.params) and not step.stopped and not step.is_cut_short]
    failed = [step for step in steps if has_failed_to_connect(step, step.results)]
    if not failed:
        return result
    server, client = failed[0].nodes[0], failed[0].nodes[-1]
    text = f"a pod on {client} could not connect to a pod on {server} in {len(failed)} of {len(steps)} steps"
    if policies := _list_policies(failed):
        text += f"; the run's namespace has network policies ({format_name_list(policies)})"
        advice = "exempt namespaces with the label stressor.dev/run from the rule that adds them, then run again"
        finding = Finding(Verdict.UNKNOWN, text, advice, code="pod-network-policy")
        return replace(result, findings=sort_findings((finding, *result.findings)))
    advice = (
        "check the network plug-in on both nodes, the firewall for its tunnel or routes between them, "
        "and any policy that denies traffic between pods"
    )
    finding = Finding(Verdict.FAIL, text, advice, code="pod-network-unreachable")
    return replace(result, verdict=Verdict.FAIL, bottleneck=text, findings=sort_findings((finding, *result.findings)))


def _list_policies(steps: Sequence[StepEvidence]) -> list[str]:
    policies: set[str] = set()
    for step in steps:
        names = step.get_first_fact(POLICIES_TOPIC).get("names")
        if isinstance(names, list | tuple):
            policies.update(map(str, names))
    return sorted(policies)
