"""From the API's word that a step's load has ended to the hosts' proof of it (I5).

The API also calls a pod ended whose node is silent, and that node may yet start it. So where load
has not shown that it ran, no proof counts before its last moment to begin.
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
"""A container that ended by itself is torn down in well under this; what is left then is killed."""
LOOK_PERIOD_S = 1.0
"""Between two looks for what is awaited: load that is to appear, or to be gone."""


def begin(state: RunState, at_s: float) -> Decision:
    """On to the proof when the load of all nodes is said to have ended by itself."""
    if not {r.node for r in state.finished} >= set(state.step.nodes):
        return state, ()
    if state.stage not in (Stage.APPEARING, Stage.LOADING):
        return state, ()
    verdict = merge(_seen_verdict(state, r.node, r.verdict) for r in state.finished)
    state = replace(state, verdicts=(*state.verdicts, verdict), looked_s=at_s)
    # A guard has seen the first pod of a node. Of the others there is their output, if they pass.
    if state.arrivals_until_s is None or verdict is Verdict.PASS:
        return _ask(state, at_s)
    return replace(state.entering(Stage.PROVING, at_s), proofs_since_s=at_s), ()


def _seen_verdict(state: RunState, node: str, verdict: Verdict) -> Verdict:
    """A load that no guard ever saw proves nothing, whatever its output says (I4)."""
    return verdict if node in state.seen or verdict is Verdict.FAIL else Verdict.UNKNOWN


def _ask(state: RunState, at_s: float) -> Decision:
    state = replace(state, proofs_since_s=at_s, arrivals_until_s=None, looked_s=at_s)
    return state.entering(Stage.PROVING, at_s), (fx.ProveClean(state.plan.guarded),)


def seen(state: RunState, event: ev.LoadSeen) -> Decision:
    """A guard sees load while late pods are waited for. What was seen before has its time to go,
    within the step's deadline; and the answer to a look from before the end is no news."""
    grace_s = PROVING_LIMIT_S if event.host in state.seen else LOOK_PERIOD_S
    gone_by_s = min(_deadline_s(state), state.stage_since_s + grace_s)
    if state.arrivals_until_s is None or event.at_s < gone_by_s:
        return state, ()
    why = f"load runs on {event.host}, though the API has called it ended"
    return stop(state, event.at_s, StopReason.LEFTOVERS, why)


def take(state: RunState, proof: HostProof, at_s: float) -> Decision:
    """A host's word; with the last one the step is over."""
    quiet = state.stage in (Stage.COOLING, Stage.MOVING)
    if quiet and has_survivors(proof):
        why = f"load was found on {proof.host} after its proof of death"
        return stop(state, at_s, StopReason.LEFTOVERS, why)
    overdue = state.stage is Stage.PROVING and at_s >= _deadline_s(state)
    if overdue and has_survivors(proof):
        why = f"load runs on {proof.host} beyond its deadline, though the API has called it ended"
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
    """A tick: look for late pods, or ask again where a host was not clean."""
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
    # A look that finds nothing proves nothing (I4), and at the deadline that matters (I2).
    due = 0.0 <= at_s - _deadline_s(state) <= 2 * LOOK_PERIOD_S
    return state, ((fx.ProveClean if due else fx.WatchLoad)(state.step.nodes),)


def _proven_by_s(state: RunState) -> float:
    """Waiting for proofs must not keep load alive beyond the step's deadline (I2): survivors are
    killed then, and a host that has not said is given the time for one answer. Hosts that were
    first asked after it have been looked at each second until then."""
    limit_s, deadline_s = state.stage_since_s + PROVING_LIMIT_S, _deadline_s(state)
    if any(proof.state is HostState.SURVIVORS for proof in state.proofs.values()):
        return min(limit_s, deadline_s)
    if state.stage_since_s > deadline_s + LOOK_PERIOD_S:
        return limit_s
    return min(limit_s, deadline_s + PROOF_AFTER_S)


def _deadline_s(state: RunState) -> float:
    return (state.load_since_s or 0.0) + state.step.deadline_s


def cool(state: RunState, at_s: float) -> Decision:
    """What comes next is known from here on: its gates are watched, so that they have good values
    before it."""
    verdicts, skipped = pass_over(state.plan, state.verdicts)
    state = replace(state, verdicts=verdicts)
    gates = dict.fromkeys((*state.step.gates, *(g for s in state.upcoming for g in s.gates)))
    return state.entering(Stage.COOLING, at_s).watching(tuple(gates), at_s), skipped
