"""Proving: from the API's report that a step's load has ended to each host's proof of it (I5).

The API also reports a pod as ended if its node is silent, and that node may still start it. So unless the load is known
to have run, no proof counts before its start deadline.
"""

from dataclasses import replace

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.needs import pass_over
from stressor.core.proof_order import has_survivors
from stressor.core.state import RunState, Stage
from stressor.core.stopping import PROOF_AFTER_S, Decision, stop
from stressor.core.unseen import describe_unseen_load, find_unseen_load
from stressor.core.verdict import merge
from stressor.model import PROVEN, HostProof, HostState, StopReason, Verdict

PROVING_LIMIT_S = 10.0
"""A finished container is torn down well within this time. Anything still running then is killed."""
LOOK_PERIOD_S = 1.0
"""Scan interval while waiting for load to appear or disappear."""


def begin(state: RunState, at_s: float) -> Decision:
    """Enter the proving stage once the load of every node is reported as finished."""
    if not {r.node for r in state.finished} >= set(state.step.nodes):
        return state, ()
    if state.stage not in (Stage.APPEARING, Stage.LOADING):
        return state, ()
    verdict = merge(_seen_verdict(state, r.node, r.verdict) for r in state.finished)
    state = replace(state, verdicts=(*state.verdicts, verdict), looked_s=at_s)
    # A guard saw each node's first pod. A PASS means that the other pods produced output, so they ran too.
    if state.arrivals_until_s is None or verdict is Verdict.PASS:
        return _ask(state, at_s)
    return replace(state.entering(Stage.PROVING, at_s), proofs_since_s=at_s), ()


def _seen_verdict(state: RunState, node: str, verdict: Verdict) -> Verdict:
    """Load that no guard saw cannot pass, whatever its output (I4)."""
    return verdict if node in state.seen or verdict is Verdict.FAIL else Verdict.UNKNOWN


def _ask(state: RunState, at_s: float) -> Decision:
    state = replace(state, proofs_since_s=at_s, arrivals_until_s=None, looked_s=at_s)
    return state.entering(Stage.PROVING, at_s), (fx.ProveClean(state.plan.guarded),)


def seen(state: RunState, event: ev.LoadSeen) -> Decision:
    """Handle load seen while waiting for late pods. Load seen earlier gets time to exit, within the step's deadline.
    The result of a scan from before the end is ignored."""
    grace_s = PROVING_LIMIT_S if event.host in state.seen else LOOK_PERIOD_S
    gone_by_s = min(_deadline_s(state), state.stage_since_s + grace_s)
    if state.arrivals_until_s is None or event.at_s < gone_by_s:
        return state, ()
    why = f"load is still running on {event.host}, although the API reports it as ended"
    return stop(state, event.at_s, StopReason.LEFTOVERS, why)


def take(state: RunState, proof: HostProof, at_s: float) -> Decision:
    """Record a host's proof. The last one completes the step."""
    quiet = state.stage in (Stage.COOLING, Stage.MOVING)
    if quiet and has_survivors(proof):
        why = f"load was found on {proof.host} after the host was proven clean"
        return stop(state, at_s, StopReason.LEFTOVERS, why)
    overdue = state.stage is Stage.PROVING and at_s >= _deadline_s(state)
    if overdue and has_survivors(proof):
        why = f"load on {proof.host} is past its deadline, although the API reports it as ended"
        return stop(state, at_s, StopReason.LEFTOVERS, why)
    asked = state.stage is Stage.PROVING and state.arrivals_until_s is None
    if not asked or not state.counts(proof, at_s):
        return state, ()
    state = state.noting(proof, at_s)
    if state.unproven(state.plan.guarded):
        return state, ()
    if loads := find_unseen_load(state):
        return stop(state, at_s, StopReason.LEFTOVERS, describe_unseen_load(loads))
    return cool(state, at_s)


def go_on(state: RunState, at_s: float) -> Decision:
    """On a tick, scan for late pods or repeat the proof request to hosts that were not clean."""
    if state.arrivals_until_s is None and at_s > _proven_by_s(state):
        hosts = ", ".join(state.unproven(state.plan.guarded))
        why = f"load ended, but {hosts} could not be proven clean"
        return stop(state, at_s, StopReason.LEFTOVERS, why)
    if at_s - (state.looked_s or 0.0) < LOOK_PERIOD_S:
        return state, ()
    state = replace(state, looked_s=at_s)
    if state.arrivals_until_s is None:
        doubtful = tuple(h for h, p in state.proofs.items() if p.state not in PROVEN)
        return state, (fx.ProveClean(doubtful),) if doubtful else ()
    if at_s >= state.arrivals_until_s:
        return _ask(state, at_s)
    # An empty scan is not proof (I4), so request real proofs around the deadline (I2).
    due = 0.0 <= at_s - _deadline_s(state) <= 2 * LOOK_PERIOD_S
    return state, ((fx.ProveClean if due else fx.WatchLoad)(state.step.nodes),)


def _proven_by_s(state: RunState) -> float:
    """Return when to stop waiting for proofs, which must not keep load alive past the step's deadline (I2).

    Survivors are killed at the deadline; a silent host gets time for one answer. Hosts first asked after the deadline
    were scanned every second until then.
    """
    limit_s, deadline_s = state.stage_since_s + PROVING_LIMIT_S, _deadline_s(state)
    if any(proof.state is HostState.SURVIVORS for proof in state.proofs.values()):
        return min(limit_s, deadline_s)
    if state.stage_since_s > deadline_s + LOOK_PERIOD_S:
        return limit_s
    return min(limit_s, deadline_s + PROOF_AFTER_S)


def _deadline_s(state: RunState) -> float:
    return (state.load_since_s or 0.0) + state.step.deadline_s


def cool(state: RunState, at_s: float) -> Decision:
    """Enter the cool-down and start monitoring the next step's gates, so that they have samples before it starts."""
    verdicts, skipped = pass_over(state.plan, state.verdicts)
    state = replace(state, verdicts=verdicts)
    gates = dict.fromkeys((*state.step.gates, *(g for s in state.upcoming for g in s.gates)))
    return state.entering(Stage.COOLING, at_s).watching(tuple(gates), at_s), skipped
