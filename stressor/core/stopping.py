"""The single stop path: breaches, operator requests, deadlines, lost guards and late ticks all use `stop_run`.

ABORTING never leads back to load (I3). Before the first start effect, a stop is a refusal and the guards are disarmed.
After it, load may exist, so hosts are killed and proven clean first. API cleanup follows and never changes the verdict.
"""

from dataclasses import replace

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core import unseen
from stressor.core.proof_order import has_survivors
from stressor.core.state import RunState, Stage, Stop
from stressor.core.verdict import exit_code, merge, refusal_code, stop_code
from stressor.errors import ExitCode
from stressor.formatting import format_number
from stressor.model import PROVEN, Breach, HostProof, StopReason, Verdict

Decision = tuple[RunState, tuple[fx.Effect, ...]]

COLD_AFTER_S = 0.5
"""If a guard has not acknowledged the kill by then, also kill over a new SSH connection. Armed guards answered within
0.1 s on 200 hosts."""
PROOF_AFTER_S = 3.0
"""The same for an acknowledged kill without proof. The guard's two scans take under a second."""
COLD_AGAIN_S = 8.0
"""Interval between attempts. One attempt takes up to 7 s."""
COLD_AT_ONCE = 32
"""The limit on concurrent SSH handshakes. Beyond it, retries only lengthen the queue (733 kills for 200 hosts)."""
BUDGET_S = 30.0
"""After this time the verdict uses the evidence so far. `stressor abort` can be repeated."""
START_BY_S = 62.0
"""A clean host may still receive load until then: a start expires 2 s after its request, and the entry point refuses to
start load 60 s after Job creation."""
POD_CHECK_S = 6.0
"""After START_BY_S, for the API to show that a Job had no pod: one poll and two requests of 2 s."""
CLEANING_LIMIT_S = 40.0
"""Bounds a cleanup process that cannot be killed. The process has its own, shorter timeout."""


def stop(state: RunState, at_s: float, reason: StopReason, detail: str, breach: Breach | None = None) -> Decision:
    """Stop the run: refuse if no load was started, otherwise kill and prove.

    If load may still start, its Jobs are suspended at once. The proof still waits for the start deadline, because the
    API may be down. A transferred etcd leader is reported but not restored.
    """
    if state.stop is not None:
        return state, ()
    if not state.lead.whole:
        detail = f"{detail}; {state.lead.told()}"
    state = replace(state, stop=Stop(at_s, reason, detail))
    if not state.started:
        return _refuse(state, at_s, int(refusal_code(reason)), detail)
    state = replace(state, stage=Stage.ABORTING, stage_since_s=at_s)
    state = replace(state, proofs={}, proofs_since_s=at_s)
    early = state.arrivals_until_s is not None
    hold_back = (fx.CleanUp(suspend_only=True),) if early else ()
    return state, (fx.StopLoad(reason, detail, breach), *hold_back)


def breached(state: RunState, at_s: float, breach: Breach) -> Decision:
    """Stop because a gate fired or went stale."""
    reason = StopReason.STALE if breach.stale else StopReason.THRESHOLD
    return stop(state, at_s, reason, _describe(breach, at_s), breach)


def dropped(state: RunState, event: ev.StartDropped) -> Decision:
    """Stop after a failed start. It counts as a refusal if the run never created a Job."""
    # Earlier steps may have been skipped, but none has reached its proof.
    first = state.proofs_since_s == 0.0 and event.created == 0
    state = replace(_none_created(state, event), started=not first)
    return stop(state, event.at_s, StopReason.START_FAILED, f"load not started: {event.reason}")


def lock_held(state: RunState, at_s: float, detail: str) -> Decision:
    """Stop because another run's guard is alive on a host."""
    if state.started or state.stop is not None:
        return stop(state, at_s, StopReason.GUARD_LOST, detail)
    state = replace(state, stop=Stop(at_s, StopReason.GUARD_LOST, detail))
    return _refuse(state, at_s, int(ExitCode.LOCK_HELD), detail)


def step(state: RunState, event: ev.Event) -> Decision:
    """Collect proofs, send kills over SSH and decide when the run ends.

    A run whose steps all completed also comes here for cleanup. Its load is already proven dead, so a lost guard or a
    stop request changes nothing.
    """
    again: tuple[fx.Effect, ...] = ()
    match event:
        case ev.GuardAcknowledged(verb="kill"):
            state = replace(state, kill_acked=state.kill_acked | {event.host})
        case ev.HostProven():
            if state.is_outdated(event.proof, event.at_s):
                # The proof may still be true, and the next SSH kill is seconds away.
                again = (fx.ProveClean((event.proof.host,)),)
            state = _note(state, event.proof, event.at_s)
            if event.cold:
                state = replace(state, cold_open=state.cold_open - {event.proof.host})
        case ev.StartDropped():
            state = _none_created(state, event)
        case ev.CleanupDone() if state.stage is Stage.CLEANING:
            state = replace(state, cleaned=True)
        case _:
            pass
    state, kills = _flag_unseen_load(state, event.at_s)
    state, effects = _onward(state, event)
    return state, (*again, *kills, *effects)


def _flag_unseen_load(state: RunState, at_s: float) -> Decision:
    """Mark hosts whose scans may miss a pod as unprovable, and inform them with an SSH kill. An unmarked pod counts at
    once; the others count when no more evidence can arrive."""
    is_final = state.arrivals_until_s is None and at_s - state.stage_since_s > POD_CHECK_S
    loads = (unseen.find_unseen_load if is_final else unseen.find_unmarked_load)(state)
    changed = {host: load for host, load in loads.items() if state.unseen_load.get(host) != load}
    if not changed:
        return state, ()
    state = replace(state, unseen_load={**state.unseen_load, **changed})
    return _go_cold(state, tuple(changed), at_s)


def finish(state: RunState, at_s: float) -> Decision:
    """End the run with the exit code that the evidence supports (I5).

    If any host is unproven, the guards stay armed and keep killing until the run's deadline.
    """
    code, summary = _verdict(state)
    ended = replace(state, stage=Stage.ENDED, stage_since_s=at_s)
    disarm = () if state.unproven(state.plan.guarded) else (fx.Disarm(),)
    return ended, (*disarm, fx.Finish(code, summary))


def refuse(state: RunState, at_s: float, detail: str) -> Decision:
    """End a run that must not start."""
    return _refuse(state, at_s, int(ExitCode.REFUSED), detail)


def _onward(state: RunState, event: ev.Event) -> Decision:
    """Advance on every event, so that missing ticks cannot delay an abort."""
    if state.stage is Stage.ABORTING:
        return _press(state, event.at_s)
    if event.at_s - state.stage_since_s > CLEANING_LIMIT_S:
        return finish(state, event.at_s)
    if state.stop is not None:
        return _close(state, event.at_s)
    if state.cleaned:
        return finish(state, event.at_s)
    return state, (fx.Beat(),) if isinstance(event, ev.Tick) else ()


def _close(state: RunState, at_s: float) -> Decision:
    """Kill survivors that are first reported during API cleanup, and wait for the result before ending."""
    unproven = state.unproven(state.plan.guarded)
    state, kills = _go_cold(state, tuple(h for h in unproven if h not in state.cold_s), at_s)
    awaited = (h in state.cold_open and state.cold_s[h] >= state.stage_since_s for h in unproven)
    return finish(state, at_s) if state.cleaned and not any(awaited) else (state, kills)


def _refuse(state: RunState, at_s: float, code: int, detail: str) -> Decision:
    ended = replace(state, stage=Stage.ENDED, stage_since_s=at_s)
    return ended, (fx.Disarm(), fx.Finish(code, f"nothing was started: {detail}"))


def _none_created(state: RunState, event: ev.StartDropped) -> RunState:
    none = event.step == state.step.index and event.created == 0
    return replace(state, arrivals_until_s=None) if none else state


def _note(state: RunState, proof: HostProof, at_s: float) -> RunState:
    """Replace older evidence with newer. A missing answer never replaces a proof, and an empty scan never replaces a
    kill count. Survivors after a proof trigger a new SSH kill."""
    if not state.counts(proof, at_s):
        return state
    old = state.proofs.get(proof.host)
    if old is not None and old.state in PROVEN:
        silent = proof.state not in PROVEN and not has_survivors(proof)
        again = proof.state in PROVEN and proof.stopped == 0
        if silent or again:
            return state
        state = replace(state, cold_s={h: s for h, s in state.cold_s.items() if h != proof.host})
    return state.noting(proof, at_s)


def _clean(state: RunState, at_s: float) -> Decision:
    cleaning = replace(state, stage=Stage.CLEANING, stage_since_s=at_s)
    return cleaning, (fx.CleanUp(suspend_only=True),)


def _press(state: RunState, at_s: float) -> Decision:
    if state.arrivals_until_s is not None:
        if at_s >= state.arrivals_until_s:
            return _prove_again(state, at_s)
    elif _is_proven(state) or at_s - state.stage_since_s > BUDGET_S:
        return _clean(state, at_s)
    hosts = tuple(h for h in state.unproven(state.plan.guarded) if _needs_cold(state, h, at_s))
    return _go_cold(state, hosts, at_s)


def _is_proven(state: RunState) -> bool:
    return not state.unproven(state.plan.guarded) and not unseen.find_unseen_load(state)


def _go_cold(state: RunState, hosts: tuple[str, ...], at_s: float) -> Decision:
    cold_s = {**state.cold_s, **dict.fromkeys(hosts, at_s)}
    state = replace(state, cold_s=cold_s, cold_open=state.cold_open.union(hosts))
    return state, tuple(_build_cold_kill(state, host, at_s) for host in hosts)


def _build_cold_kill(state: RunState, host: str, at_s: float) -> fx.ColdKill:
    """Where no scan can find the load, the host stays unverified until the pod's deadline."""
    load = state.unseen_load.get(host)
    if load is None:
        return fx.ColdKill(host)
    left_s = (state.load_since_s or 0.0) + START_BY_S + state.step.deadline_s - at_s
    unverified_s = 0.0 if load.is_findable else max(0.0, left_s)
    return fx.ColdKill(host, load.reason, load.pod_uids, unverified_s)


def _prove_again(state: RunState, at_s: float) -> Decision:
    """The start deadline has passed. Discard the proofs of nodes where load could have started late: those where none
    was seen, or all nodes if each had several pods."""
    hosts = tuple(h for h in state.step.nodes if state.pods > 1 or h not in state.seen)
    kept = {h: proof for h, proof in state.proofs.items() if h not in hosts}
    state = replace(state, arrivals_until_s=None, stage_since_s=at_s)
    return replace(state, proofs=kept, proofs_since_s=at_s), (fx.ProveClean(hosts),)


def _needs_cold(state: RunState, host: str, at_s: float) -> bool:
    asked_s = state.cold_s.get(host)
    if asked_s is not None:
        queued = host in state.cold_open and len(state.cold_open) > COLD_AT_ONCE
        return at_s - asked_s > COLD_AGAIN_S and not queued
    patience_s = PROOF_AFTER_S if host in state.kill_acked else COLD_AFTER_S
    return at_s - state.stage_since_s > patience_s


def _verdict(state: RunState) -> tuple[int, str]:
    missing = state.unproven(state.plan.guarded)
    if missing:
        why = "load appeared after all steps had ended" if state.stop is None else state.stop.detail
        cause = unseen.describe_unseen_load(dict(state.unseen_load)) if state.unseen_load else ""
        why = why if cause in why else f"{why}; {cause}"
        return int(ExitCode.NOT_PROVEN_DEAD), f"NOT PROVEN DEAD on {', '.join(missing)}: {why}"
    if state.stop is None:
        verdict = merge((*state.verdicts, *(() if state.lead.whole else (Verdict.UNKNOWN,))))
        summary = f"all steps completed: {verdict}"
        return int(exit_code(verdict)), "; ".join(filter(None, (summary, state.lead.told())))
    code = int(stop_code(state.stop.reason, proven=True))
    return code, f"stopped, every host proven clean: {state.stop.detail}"


def _describe(breach: Breach, at_s: float) -> str:
    gate = breach.gate
    if breach.value is None:
        return f"{gate.signal} at {breach.source}: no valid sample for {at_s - breach.since_s:.1f} s"
    held = f" for {format_number(gate.hold_s)} s" if gate.hold_s else ""
    return (
        f"{gate.signal} at {breach.source} is {format_number(breach.value)}, {gate.comparison} "
        f"the limit of {format_number(gate.limit)}{held}"
    )
