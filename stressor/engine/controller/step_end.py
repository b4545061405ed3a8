"""The ending stage: kill one step's load early, without stopping the run.

It needs only the guards, because the step may be harming the API. The run continues only after the usual proof (I5).
Without one, it takes the stop path, as does every breach during this stage.
"""

from dataclasses import replace

from stressor.base.model.outcomes import HostProof, StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import pod_grants, proving, rate_limit
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.stop import Decision, stop_run


def end_step(state: RunState, at_s: float, reason: str) -> Decision:
    """Kill the step's pods and withdraw its grants. Its launch must be over, so it must be past STARTING."""
    # The load was cut short, so nothing that it reports can pass (I4).
    state = replace(state, verdicts=(*state.verdicts, Verdict.UNKNOWN))
    if not state.is_draining:
        state = replace(state, capacity=replace(state.capacity, early_end_s=at_s))
    state, kills = _kill_on_all_nodes(state, at_s, reason)
    if not rate_limit.is_request_load(state.step, state.traits) and not state.is_paced:
        state, withdrawals = pod_grants.end_churn(state, at_s)
        state, fill_withdrawals = pod_grants.end_fill(state, at_s)
        return state, (*withdrawals, *fill_withdrawals, *kills)
    return state, (fx.GrantRequests(state.step.index, 0, at_s, last=True), *kills)


def drain_step(state: RunState, at_s: float, reason: str) -> Decision:
    """Withdraw the grants of a fill that missed, so that `run.pacing.paced_step` deletes its pods in turn.

    Killing them together would load the node far more than holding them. The step stays in its stage, where its
    deadline, the margins and the gates still kill it.
    """
    state = replace(state, is_draining=True, capacity=replace(state.capacity, early_end_s=at_s))
    return state, (fx.GrantRequests(state.step.index, 0, at_s, last=True), fx.EndStep(state.step.index, (), reason))


def _kill_on_all_nodes(state: RunState, at_s: float, reason: str = "") -> Decision:
    state = replace(state.enter_stage(Stage.ENDING, at_s), proofs={}, proofs_since_s=at_s, last_scan_s=at_s)
    return state, (fx.EndStep(state.step.index, state.step.nodes, reason),)


def handle_kill_result(state: RunState, proof: HostProof, at_s: float) -> Decision:
    """Record a guard's answer. Once the nodes are clean and no pod can start, request the step's proofs."""
    if not state.is_valid_evidence(proof, at_s):
        return state, ()
    state = state.record_proof(proof, at_s)
    if state.arrivals_until_s is not None or state.list_unproven(state.step.nodes):
        return state, ()
    # A repeated kill may still be queued on a node, where it would hit the next step. A new proof is queued behind it.
    return proving.request_proofs(replace(state, proofs={}), at_s)


def advance_ending(state: RunState, at_s: float) -> Decision:
    """On a tick, repeat the kill where load survives or may still start, and stop the run if that takes too long."""
    unproven = state.list_unproven(state.step.nodes)
    if not unproven:
        # The nodes are only waiting for late pods. The time limit starts again if one of those survives.
        state = replace(state, stage_since_s=at_s)
    elif at_s > proving.get_proof_deadline_s(state):
        detail = f"the step was ended early, but {', '.join(unproven)} could not be proven clean"
        return stop_run(state, at_s, StopReason.LEFTOVERS, detail)
    if state.arrivals_until_s is not None and at_s >= state.arrivals_until_s:
        # Earlier answers do not cover a pod that started at the last moment.
        return _kill_on_all_nodes(replace(state, arrivals_until_s=None), at_s)
    if at_s - (state.last_scan_s or 0.0) < proving.SCAN_PERIOD_S:
        return state, ()
    hosts = unproven if state.arrivals_until_s is None else state.step.nodes
    return replace(state, last_scan_s=at_s), (fx.EndStep(state.step.index, hosts),)
