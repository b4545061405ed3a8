"""Recognise host steps whose client could not connect. Firewalls often allow only Kubernetes' own ports.

Such a step ends by itself: the client at once (REJECT) or at its connect timeout (DROP), and the server at its idle
timeout. It is only the reference for the pod steps, whose throughput is valid without it.
"""

from collections.abc import Iterable, Sequence

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Plan, Step
from stressor.measure.workloads.base.analysis import StepEvidence
from stressor.measure.workloads.network import spec


def is_port_closed(step: Step | StepEvidence, results: Iterable[LoadResult]) -> bool:
    return step.params.get("path") == "host" and has_failed_to_connect(step, results)


def has_failed_to_connect(step: Step | StepEvidence, results: Iterable[LoadResult]) -> bool:
    """Return whether the step's client made no connection, and its server waited in vain."""
    by_node = {result.node: result for result in results}
    if set(by_node) != set(step.nodes):
        return False
    server, client = by_node[step.nodes[0]], by_node[step.nodes[-1]]
    # A server that crashed, or could not bind, refuses its client too. That is no firewall.
    return client.metrics.get(spec.CONNECTIONS) == 0 and bool(server.metrics.get(spec.IDLE_EXITS))


def is_missing_reference(plan: Plan, step: Step, results: Sequence[LoadResult]) -> bool:
    """Return whether the port was closed in a phase that answers with its pod throughput."""
    paths = {other.params.get("path", "pod") for other in plan.steps if other.phase == step.phase}
    return step.phase in plan.objectives and "pod" in paths and is_port_closed(step, results)


def list_blocked_steps(steps: Iterable[StepEvidence]) -> list[StepEvidence]:
    """Return the host steps that could not connect. A firewall may change during the phase."""
    return [step for step in steps if not step.stopped and not step.is_cut_short and is_port_closed(step, step.results)]


def format_ports(blocked: Iterable[StepEvidence]) -> str:
    ports = dict.fromkeys(str(step.params.get("port", spec.DEFAULTS["port"])) for step in blocked)
    return f"port {', '.join(ports)}"


def build_finding(phase: str, blocked: Sequence[StepEvidence], severity: Verdict) -> Finding:
    server, client, ports = blocked[0].nodes[0], blocked[0].nodes[-1], format_ports(blocked)
    text = f"the share of host throughput is unknown: {client} could not connect to TCP {ports} on {server}"
    advice = f"allow {ports} between the nodes, or choose an open port with --set {phase}.params.port=PORT"
    code = Code.HOST_PORT_CLOSED if severity is Verdict.PASS else "host-network-not-measured"
    return Finding(severity, text, advice, code=code)
