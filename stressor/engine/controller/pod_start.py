"""Decide when pods that Kubernetes cannot start end a step.

The run stops only on a report that confirms an earlier one, never on a timer. If the API stops answering, the step's
other limits apply (`controller.machine.APPEARING_LIMIT_S`).
"""

from collections.abc import Sequence
from dataclasses import replace

from stressor.base.model.outcomes import PendingPod, StopReason
from stressor.engine.controller import events as ev
from stressor.engine.controller import pod_coverage
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.stop import Decision, stop_run

GRACE_S = 10.0
"""How long a pod may stay blocked. The Job controller and the scheduler retry several times in this
period, and with the polling intervals the step still ends within 15 s of the first failure."""


def list_awaited_nodes(state: RunState) -> tuple[str, ...]:
    """The nodes of the current step whose guard has not seen load yet.

    A step with paced pods has none: there, a pod that cannot start is a result.
    """
    if state.stage not in (Stage.STARTING, Stage.APPEARING) or state.is_paced:
        return ()
    return tuple(node for node in state.step.nodes if node not in state.seen)


def handle_pending_pods(state: RunState, event: ev.PodsPending) -> Decision:
    """Stop the run if a node's pods have been blocked in every report for `GRACE_S`."""
    if event.step != state.step.index:
        return state, ()
    awaited = list_awaited_nodes(state)
    pods = tuple(pod for pod in event.pods if pod.node in awaited)
    blocked = [pod for pod in pods if pod.blocked]
    since_s = {pod.node: state.blocked_since_s.get(pod.node, event.at_s) for pod in blocked}
    state = replace(state, pending_pods=pods, blocked_since_s=since_s)
    blocked.sort(key=lambda pod: since_s[pod.node])
    if not blocked or event.at_s - since_s[blocked[0].node] < GRACE_S:
        return state, ()
    return stop_run(state, event.at_s, StopReason.START_FAILED, describe_blocked_pods(blocked))


def describe_blocked_pods(pods: Sequence[PendingPod]) -> str:
    """The first pod's cause and remedy in full, and the reason for each of the others."""
    first, *others = pods
    also = ", ".join(f"{pod.node} ({pod.reason})" for pod in others)
    text = f"pod cannot start on {first.node}: {describe_cause(first)}"
    return f"{text}. Also blocked: {also}" if also else text


def describe_cause(pod: PendingPod) -> str:
    """Kubernetes' reason and message, then the remedy."""
    cause = ": ".join(filter(None, (pod.reason, pod.message.rstrip("."))))
    return f"{cause}. To fix: {pod.remedy}" if pod.remedy else cause


def describe_timeout(state: RunState, limit_s: float) -> str:
    """The nodes where no load appeared in time, with the last status that the API reported.

    Empty if the step may go on: its pods are paced, and a guard would find any that starts.
    """
    if state.is_paced:
        loads = pod_coverage.find_unseen_load(state)
        return pod_coverage.describe_unseen_load(loads) if loads else ""
    nodes = sorted(list_awaited_nodes(state))
    text = f"no load process appeared on {', '.join(nodes)} within {limit_s:g} s"
    pod = next((pod for pod in state.pending_pods if pod.node in nodes), None)
    return text if pod is None else f"{text}; last status on {pod.node}: {describe_cause(pod)}"
