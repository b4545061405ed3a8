"""Check that load pods can be scheduled on a node: taints, cordon and hostname label.

Preflight, `run` and `plan --dry-run=server` all use this check.
"""

import json
from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.access.kube import taints
from stressor.access.kube.model import NodeFacts
from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.phase_change import format_set_options
from stressor.base.model.hosts import Host, Role, Taint
from stressor.base.model.plans import Step

SCHEDULING_CHECK = "placement"
_SCHEDULING = Check(SCHEDULING_CHECK)


def check_step_scheduling(host: Host, node: NodeFacts, steps: Sequence[Step]) -> tuple[CheckFinding, ...]:
    """A FAIL for everything that keeps the pods of `steps` off the node; empty if nothing does."""
    phases_by_taints: dict[tuple[Taint, ...], list[str]] = {}
    for step in {step.phase: step for step in steps}.values():
        tolerations = taints.list_tolerations(step, host.name)
        blocking = taints.find_blocking_taints(node.taints, tolerations, cordoned=node.unschedulable)
        phases_by_taints.setdefault(blocking, []).append(step.phase)
    findings = []
    for blocking, phases in phases_by_taints.items():
        for text, remedy, code in _describe_problems(host, node, blocking, f"phase {', '.join(phases)}"):
            finding = _SCHEDULING.fail(text, remedy, host.name, code=code)
            findings.append(_advise_tolerations(finding, blocking, phases))
    return tuple(dict.fromkeys(findings))


def check_worker_scheduling(host: Host, node: NodeFacts) -> tuple[CheckFinding, ...]:
    """Without a phase file: a WARN for everything that would keep a `role: worker` phase off."""
    blocking = taints.find_blocking_taints(node.taints, (), cordoned=node.unschedulable)
    problems = _describe_problems(host, node, blocking, "a phase with `role: worker`")
    findings = [_SCHEDULING.warn(text, remedy, host.name, code=code) for text, remedy, code in problems]
    return tuple(_advise_tolerations(finding, blocking, ("PHASE",)) for finding in findings)


def _advise_tolerations(finding: CheckFinding, blocking: Sequence[Taint], phases: Sequence[str]) -> CheckFinding:
    if finding.code != "taint-not-tolerated":
        return finding
    tolerable = [taint for taint in blocking if not taints.is_node_condition(taint.key)]
    settings = tuple(f"{phase}.tolerations={_format_tolerations(tolerable)}" for phase in phases)
    return replace(finding, remedy=f"{finding.remedy}, or add {format_set_options(settings)}", settings=settings)


def _describe_problems(
    host: Host, node: NodeFacts, blocking: Sequence[Taint], subject: str
) -> Iterator[tuple[str, str, str]]:
    """Yield the text, remedy and code of each problem."""
    for taint in blocking:
        if taint == taints.CORDON:
            yield f"node {node.name} is cordoned", f"`kubectl uncordon {node.name}`", "node-cordoned"
        elif taints.is_node_condition(taint.key):
            yield (
                f"node {node.name} is unhealthy: it has the taint {taints.format_taint(taint)}",
                f"fix the node first: `kubectl describe node {node.name}`",
                "node-unhealthy",
            )
    if tolerable := [taint for taint in blocking if not taints.is_node_condition(taint.key)]:
        listed = ", ".join(map(taints.format_taint, tolerable))
        yield (
            f"{subject} does not tolerate the taint {listed} of node {node.name}",
            _suggest_other_hosts(host),
            "taint-not-tolerated",
        )
    if not node.hostname:
        remedy = f"`kubectl label node {node.name} kubernetes.io/hostname={node.name}`"
        yield f"node {node.name} has no kubernetes.io/hostname label", remedy, "hostname-label-missing"


def _suggest_other_hosts(host: Host) -> str:
    if host.roles >= {Role.CONTROL_PLANE, Role.WORKER}:
        return f"remove {host.name} from the inventory's workers group"
    return "place the load on other nodes"


def _format_tolerations(blocking: Sequence[Taint]) -> str:
    """Keys and values are quoted, because YAML would read `true` or `1` as other types."""
    items = []
    for toleration in taints.build_tolerations(blocking):
        value = f" value: {json.dumps(toleration.value)}," if toleration.value else ""
        items.append(f"{{key: {json.dumps(toleration.key)},{value} effect: {toleration.effect}}}")
    return f"[{', '.join(items)}]"
