"""The proving stage: from the API's report that a step's load has ended to each host's proof of it (I5).

The API also reports a pod as ended if its node is silent, and that node may still start it. So unless the load is known
to have run, no proof counts before its start deadline.
"""

from dataclasses import replace

from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import PROVEN, HostProof, StopReason, Verdict
from stressor.base.model.proof_order import has_survivors
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import skip_blocked_phases
from stressor.engine.controller.parts import is_part_source, list_result_sources
from stressor.engine.controller.pod_coverage import describe_unseen_load, find_unseen_load
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.stop import PROOF_AFTER_S, Decision, stop_run

PROVING_LIMIT_S = 10.0
"""A finished container is torn down well within this time. Anything still running then is killed."""
SLOW_PROOF_LIMIT_S = 30.0
"""The limit while no host reports survivors. A guard lets the scans of a crowded host take that long."""
SCAN_PERIOD_S = 1.0
"""Scan interval while waiting for load to appear or disappear."""


def begin_proving(state: RunState, at_s: float) -> Decision:
    """Enter the proving stage once the load of every node is reported as finished."""
    if not {r.node for r in state.finished} >= set(list_result_sources(state.step)):
        return state, ()
    if state.stage not in (Stage.APPEARING, Stage.LOADING):
        return state, ()
    verdict = merge_verdicts(_downgrade_unseen_verdict(state, r.node, r.verdict) for r in state.finished)
    # Only the run's verdict excuses a missing reference. The wait for late pods and the proofs still apply (I5).
    counted = Verdict.PASS if verdict is Verdict.UNKNOWN and _is_missing_reference(state) else verdict
    state = replace(state, verdicts=(*state.verdicts, counted), last_scan_s=at_s)
    # A guard saw each node's first pod. A PASS means that the other pods produced output, so they ran too.
    if state.arrivals_until_s is None or (verdict is Verdict.PASS and not state.has_paced_pods):
        return request_proofs(state, at_s)
    return replace(state.enter_stage(Stage.PROVING, at_s), proofs_since_s=at_s), ()


def _is_missing_reference(state: RunState) -> bool:
    is_missing = state.traits[state.step.kind].is_missing_reference
    return is_missing is not None and is_missing(state.plan, state.step, state.finished)


def _downgrade_unseen_verdict(state: RunState, node: str, verdict: Verdict) -> Verdict:
    """Load that no guard saw cannot pass, whatever its output (I4). A node's own result covers its parts."""
    return verdict if node in state.seen or verdict is Verdict.FAIL or is_part_source(node) else Verdict.UNKNOWN


def request_proofs(state: RunState, at_s: float) -> Decision:
    state = replace(state, proofs_since_s=at_s, arrivals_until_s=None, last_scan_s=at_s)
    return state.enter_stage(Stage.PROVING, at_s), (fx.ProveClean(state.plan.guarded),)


def handle_load_after_end(state: RunState, event: ev.LoadSeen) -> Decision:
    """Handle load seen while waiting for late pods. Load seen earlier gets time to exit, within the step's deadline.
    The result of a scan from before the end is ignored."""
    grace_s = PROVING_LIMIT_S if event.host in state.seen else SCAN_PERIOD_S
    gone_by_s = min(_get_step_deadline_s(state), state.stage_since_s + grace_s)
    if state.arrivals_until_s is None or event.at_s < gone_by_s:
        return state, ()
    detail = f"load is still running on {event.host}, although the API reports it as ended"
    return stop_run(state, event.at_s, StopReason.LEFTOVERS, detail)


def handle_proof(state: RunState, proof: HostProof, at_s: float) -> Decision:
    """Record a host's proof. The last one completes the step."""
    if state.stage is Stage.COOLING and has_survivors(proof):
        detail = f"load was found on {proof.host} after the host was proven clean"
        return stop_run(state, at_s, StopReason.LEFTOVERS, detail)
    overdue = state.stage is Stage.PROVING and at_s >= _get_step_deadline_s(state)
    if overdue and has_survivors(proof):
        detail = f"load on {proof.host} is past its deadline, although the API reports it as ended"
        return stop_run(state, at_s, StopReason.LEFTOVERS, detail)
    is_requested = state.stage is Stage.PROVING and state.arrivals_until_s is None
    if not is_requested or not state.is_valid_evidence(proof, at_s):
        return state, ()
    state = state.record_proof(proof, at_s)
    if state.list_unproven(state.plan.guarded):
        return state, ()
    if loads := find_unseen_load(state):
        return stop_run(state, at_s, StopReason.LEFTOVERS, describe_unseen_load(loads))
    return begin_cooldown(state, at_s)


def advance_proving(state: RunState, at_s: float) -> Decision:
    """On a tick, scan for late pods or repeat the proof request to hosts that were not clean."""
    if state.arrivals_until_s is None and at_s > get_proof_deadline_s(state):
        hosts = ", ".join(state.list_unproven(state.plan.guarded))
        detail = f"load ended, but {hosts} could not be proven clean"
        return stop_run(state, at_s, StopReason.LEFTOVERS, detail)
    if at_s - (state.last_scan_s or 0.0) < SCAN_PERIOD_S:
        return state, ()
    state = replace(state, last_scan_s=at_s)
    if state.arrivals_until_s is None:
        unproven = tuple(h for h, p in state.proofs.items() if p.state not in PROVEN)
        return state, (fx.ProveClean(unproven),) if unproven else ()
    if at_s >= state.arrivals_until_s:
        return request_proofs(state, at_s)
    # An empty scan is not proof (I4), so request real proofs around the deadline (I2).
    due = 0.0 <= at_s - _get_step_deadline_s(state) <= 2 * SCAN_PERIOD_S
    return state, (fx.ProveClean(state.step.nodes, is_interim=True) if due else fx.WatchLoad(state.step.nodes),)


def get_proof_deadline_s(state: RunState) -> float:
    """Return when to stop waiting for proofs, which must not keep load alive past the step's deadline (I2).

    Survivors are killed at the deadline; a silent host gets time for one answer. Hosts first asked after the deadline
    were scanned every second until then.
    """
    deadline_s = _get_step_deadline_s(state)
    # Only a clean proof clears these. A later answer such as "still scanning" does not (I11).
    if any(state.survivor_scans.values()):
        return min(state.stage_since_s + PROVING_LIMIT_S, deadline_s)
    limit_s = state.stage_since_s + SLOW_PROOF_LIMIT_S
    if state.stage_since_s > deadline_s + SCAN_PERIOD_S:
        return limit_s
    return min(limit_s, deadline_s + PROOF_AFTER_S)


def _get_step_deadline_s(state: RunState) -> float:
    return (state.load_since_s or 0.0) + state.step.deadline_s


def begin_cooldown(state: RunState, at_s: float) -> Decision:
    """Enter the cool-down. If the next step depends on this one's requests, `next_step` prepares it later."""
    state = state.enter_stage(Stage.COOLING, at_s)
    return (state, ()) if state.search.is_pending else prepare_next_step(state, at_s)


def prepare_next_step(state: RunState, at_s: float) -> Decision:
    """Skip blocked phases and start monitoring the next step's gates, so that they have samples before it starts."""
    verdicts, skipped = skip_blocked_phases(state.plan, state.verdicts)
    state = replace(state, verdicts=verdicts)
    gates = dict.fromkeys((*state.step.gates, *(g for s in state.upcoming_steps for g in s.gates)))
    return state.monitor_gates(tuple(gates), at_s), skipped
