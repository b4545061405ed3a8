"""The single stop path: breaches, operator requests, deadlines, lost guards and late ticks all use `stop_run`.

ABORTING never leads back to load (I3). Before the first start effect, a stop is a refusal and the guards are disarmed.
After it, load may exist, so hosts are killed and proven clean first. API cleanup follows and never changes the verdict.
"""

from dataclasses import replace

from stressor.base.common.units import format_number
from stressor.base.common.verdict import (
    get_refusal_exit_code,
    get_stop_exit_code,
    is_operator_request,
    merge_verdicts,
    verdict_to_exit_code,
)
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import PROVEN, HostProof, StopReason, Verdict
from stressor.base.model.proof_order import has_survivors
from stressor.base.model.signals import Breach
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller import health_checks, pod_coverage, silence
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.slow_disk import describe_idle_breach
from stressor.engine.controller.state import RunState, Stage, StopCause

Decision = tuple[RunState, tuple[fx.Effect, ...]]

SSH_KILL_AFTER_S = 0.5
"""If a guard has not acknowledged the kill by then, also kill over a new SSH connection. Armed guards answered within
0.1 s on 200 hosts."""
PROOF_AFTER_S = 3.0
"""The same for an acknowledged kill without proof. The guard's two scans take under a second, except on a
crowded host."""
SSH_KILL_RETRY_S = 8.0
"""Interval between attempts. One attempt takes up to 7 s. The executor skips a retry while a longer one advances."""
MAX_PENDING_SSH_KILLS = 32
"""The limit on concurrent SSH handshakes. Beyond it, retries only lengthen the queue (733 kills for 200 hosts)."""
MAX_UNHURRIED_SSH_KILLS = 4
"""The limit for hosts that have no load and whose guard acknowledged the kill. If many of them are slow to scan, they
probably share their CPUs, and a new connection to each would starve them all."""
ABORT_BUDGET_S = 30.0
"""After this time the verdict uses the evidence so far. `stressor abort` can be repeated."""
START_BY_S = 62.0
"""A clean host may still receive load until then: a start expires 2 s after its request, and the entry point refuses to
start load 60 s after Job creation."""
POD_CHECK_S = 6.0
"""After START_BY_S, for the API to show that a Job had no pod: one poll and two requests of 2 s."""
CLEANING_LIMIT_S = 40.0
"""Bounds a cleanup process that cannot be killed. The process has its own, shorter timeout."""


def stop_run(
    state: RunState,
    at_s: float,
    reason: StopReason,
    detail: str,
    breach: Breach | None = None,
    *,
    is_automatic: bool = False,
) -> Decision:
    """Stop the run: refuse if no load was started, otherwise kill and prove.

    If load may still start, its Jobs are suspended at once. The proof still waits for the start deadline, because the
    API may be down.
    """
    if state.stop is not None:
        return state, ()
    state = replace(state, stop=StopCause(at_s, reason, detail, is_automatic))
    if not state.started:
        return _end_without_load(state, at_s, int(get_refusal_exit_code(reason)), detail)
    state = replace(state.enter_stage(Stage.ABORTING, at_s), proofs={}, proofs_since_s=at_s)
    may_still_start = state.arrivals_until_s is not None
    suspend = (fx.CleanUp(suspend_only=True),) if may_still_start else ()
    gaps = silence.list_current_gaps(state, at_s)
    silent_hosts = tuple(dict.fromkeys(gap.host for gap in gaps if silence.is_recent(gap, at_s)))
    # The report must not count the time after any of these as measured (I4).
    contact_ends_s = [gap.from_s for gap in gaps]
    if reason is StopReason.PROBE_LOST:
        contact_ends_s.append(max(state.probe_until_s or 0.0, state.load_since_s or 0.0))
    last_contact_s = min(contact_ends_s, default=None)
    return state, (fx.StopLoad(reason, detail, breach, is_automatic, silent_hosts, last_contact_s), *suspend)


def stop_on_breach(state: RunState, at_s: float, breach: Breach) -> Decision:
    """Stop because a gate fired or went stale."""
    reason = StopReason.STALE if breach.stale else StopReason.THRESHOLD
    slow_disk = "" if state.started else describe_idle_breach(breach, state.search.idle_values)
    failed_service = health_checks.describe_breach(state, breach)
    detail = failed_service or slow_disk or _describe_breach(breach, at_s)
    if breach.stale and not failed_service:
        detail += silence.explain_stale_stop(state, breach.source, at_s)
    return stop_run(state, at_s, reason, detail, breach)


def handle_dropped_start(state: RunState, event: ev.StartDropped) -> Decision:
    """Stop after a failed start. It counts as a refusal if the run never created a Job."""
    # Earlier steps may have been skipped, but none has reached its proof.
    never_started = state.proofs_since_s == 0.0 and event.created == 0
    state = replace(_record_dropped_start(state, event), started=not never_started)
    # The end of such a run already says that nothing was started.
    detail = event.reason if never_started else f"load not started: {event.reason}"
    return stop_run(state, event.at_s, StopReason.START_FAILED, detail)


def handle_lock_held(state: RunState, at_s: float, detail: str) -> Decision:
    """Stop because another run's guard is alive on a host."""
    if state.started or state.stop is not None:
        return stop_run(state, at_s, StopReason.GUARD_LOST, detail)
    state = replace(state, stop=StopCause(at_s, StopReason.GUARD_LOST, detail))
    return _end_without_load(state, at_s, int(ExitCode.LOCK_HELD), detail)


def handle_event_after_stop(state: RunState, event: ev.Event) -> Decision:
    """Collect proofs, send kills over SSH and decide when the run ends.

    A run whose steps all completed also comes here for cleanup. Its load is already proven dead, so a lost guard or a
    stop request changes nothing.
    """
    reprove: tuple[fx.Effect, ...] = ()
    match event:
        case ev.GuardAcknowledged(command="kill"):
            state = replace(state, kill_acked=state.kill_acked | {event.host})
        case ev.HostProven():
            if state.is_outdated(event.proof, event.at_s):
                # The proof may still be true, and the next SSH kill is seconds away.
                reprove = (fx.ProveClean((event.proof.host,)),)
            state = _merge_proof(state, event.proof, event.at_s)
            if event.over_new_connection:
                state = replace(state, ssh_kills_pending=state.ssh_kills_pending - {event.proof.host})
        case ev.StartDropped():
            state = _record_dropped_start(state, event)
        case ev.CleanupDone() if state.stage is Stage.CLEANING:
            state = replace(state, cleaned=True)
        case _:
            pass
    state, kills = _flag_unseen_load(state, event.at_s)
    state, effects = _advance_shutdown(state, event)
    return state, (*reprove, *kills, *effects)


def _flag_unseen_load(state: RunState, at_s: float) -> Decision:
    """Mark hosts whose scans may miss a pod as unprovable, and inform them with an SSH kill. An unmarked pod counts at
    once; the others count when no more evidence can arrive."""
    is_final = state.arrivals_until_s is None and at_s - state.stage_since_s > POD_CHECK_S
    loads = (pod_coverage.find_unseen_load if is_final else pod_coverage.find_unmarked_load)(state)
    changed = {host: load for host, load in loads.items() if state.unseen_load.get(host) != load}
    if not changed:
        return state, ()
    state = replace(state, unseen_load={**state.unseen_load, **changed})
    return _request_ssh_kills(state, tuple(changed), at_s)


def finish_run(state: RunState, at_s: float) -> Decision:
    """End the run with the exit code that the evidence supports (I5).

    If any host is unproven, the guards stay armed and keep killing until the run's deadline.
    """
    code, summary = decide_outcome(state)
    disarm = () if state.list_unproven(state.plan.guarded) else (fx.Disarm(),)
    return state.enter_stage(Stage.ENDED, at_s), (*disarm, fx.Finish(code, summary, is_stopped_by_operator(state)))


def is_stopped_by_operator(state: RunState) -> bool:
    """Return whether the run ends as "stopped by the operator". An unproven host outranks that (I12)."""
    if state.stop is None or state.list_unproven(state.plan.guarded):
        return False
    return is_operator_request(state.stop.reason, is_automatic=state.stop.is_automatic)


def refuse_run(state: RunState, at_s: float, detail: str) -> Decision:
    """End a run that must not start."""
    return _end_without_load(state, at_s, int(ExitCode.REFUSED), detail)


def end_without_phases(state: RunState, at_s: float) -> Decision:
    """End a run whose phases were all skipped. An idle cluster that missed the objective is a result, not a refusal."""
    if Verdict.FAIL in state.verdicts:
        return _end_without_load(state, at_s, int(ExitCode.FAILED), "the idle cluster missed the objective")
    return _end_without_load(state, at_s, int(ExitCode.INCONCLUSIVE), "the idle cluster could not be judged")


def _advance_shutdown(state: RunState, event: ev.Event) -> Decision:
    """Advance on every event, so that missing ticks cannot delay an abort."""
    if state.stage is Stage.ABORTING:
        return _advance_abort(state, event.at_s)
    if event.at_s - state.stage_since_s > CLEANING_LIMIT_S:
        return finish_run(state, event.at_s)
    if state.stop is not None:
        return _advance_cleanup(state, event.at_s)
    if state.cleaned:
        return finish_run(state, event.at_s)
    return state, (fx.SendHeartbeat(),) if isinstance(event, ev.Tick) else ()


def _advance_cleanup(state: RunState, at_s: float) -> Decision:
    """Kill survivors that are first reported during API cleanup, and wait for the result before ending."""
    unproven = state.list_unproven(state.plan.guarded)
    state, kills = _request_ssh_kills(state, tuple(h for h in unproven if h not in state.ssh_kill_sent_s), at_s)
    awaited = (h in state.ssh_kills_pending and state.ssh_kill_sent_s[h] >= state.stage_since_s for h in unproven)
    return finish_run(state, at_s) if state.cleaned and not any(awaited) else (state, kills)


def _end_without_load(state: RunState, at_s: float, code: int, detail: str) -> Decision:
    return state.enter_stage(Stage.ENDED, at_s), (fx.Disarm(), fx.Finish(code, f"nothing was started: {detail}"))


def _record_dropped_start(state: RunState, event: ev.StartDropped) -> RunState:
    nothing_created = event.step == state.step.index and event.created == 0
    return replace(state, arrivals_until_s=None) if nothing_created else state


def _merge_proof(state: RunState, proof: HostProof, at_s: float) -> RunState:
    """Replace older evidence with newer. A missing answer never replaces a proof, and an empty scan never replaces a
    kill count. Survivors after a proof trigger a new SSH kill."""
    if not state.is_valid_evidence(proof, at_s):
        return state
    old = state.proofs.get(proof.host)
    if old is not None and old.state in PROVEN:
        is_inconclusive = proof.state not in PROVEN and not has_survivors(proof)
        is_redundant = proof.state in PROVEN and proof.stopped == 0
        if is_inconclusive or is_redundant:
            return state
        state = replace(state, ssh_kill_sent_s={h: s for h, s in state.ssh_kill_sent_s.items() if h != proof.host})
    return state.record_proof(proof, at_s)


def _advance_abort(state: RunState, at_s: float) -> Decision:
    if state.arrivals_until_s is not None:
        if at_s >= state.arrivals_until_s:
            return _repeat_proofs(state, at_s)
    elif _is_proven(state) or at_s - state.stage_since_s > ABORT_BUDGET_S:
        return state.enter_stage(Stage.CLEANING, at_s), (fx.CleanUp(suspend_only=True),)
    hosts = tuple(h for h in state.list_unproven(state.plan.guarded) if _is_ssh_kill_due(state, h, at_s))
    return _request_ssh_kills(state, _limit_unhurried_kills(state, hosts), at_s)


def _limit_unhurried_kills(state: RunState, due: tuple[str, ...]) -> tuple[str, ...]:
    """Never delay a host that was silent, has survivors or was given load. The others take turns."""
    if not due:
        return due
    loaded = {node for load in expand_parts((state.step,)) for node in load.nodes}
    with_survivors = {host for host, proof in state.proofs.items() if has_survivors(proof)}
    unhurried = state.kill_acked - loaded - with_survivors
    free = max(0, MAX_UNHURRIED_SSH_KILLS - len(state.ssh_kills_pending & unhurried))
    waiting = sorted((h for h in due if h in unhurried), key=lambda host: state.ssh_kill_sent_s.get(host, -1.0))
    # An attempt that never ended must not keep its host from being tried again.
    allowed = {*[host for host in waiting if host not in state.ssh_kills_pending][:free], *state.ssh_kills_pending}
    return tuple(host for host in due if host not in unhurried or host in allowed)


def _is_proven(state: RunState) -> bool:
    return not state.list_unproven(state.plan.guarded) and not pod_coverage.find_unseen_load(state)


def _request_ssh_kills(state: RunState, hosts: tuple[str, ...], at_s: float) -> Decision:
    sent_s = {**state.ssh_kill_sent_s, **dict.fromkeys(hosts, at_s)}
    state = replace(state, ssh_kill_sent_s=sent_s, ssh_kills_pending=state.ssh_kills_pending.union(hosts))
    return state, tuple(_build_ssh_kill(state, host, at_s) for host in hosts)


def _build_ssh_kill(state: RunState, host: str, at_s: float) -> fx.KillOverSsh:
    """Where no scan can find the load, the host stays unverified until the pod's deadline."""
    load = state.unseen_load.get(host)
    if load is None:
        return fx.KillOverSsh(host)
    remaining_s = (state.load_since_s or 0.0) + START_BY_S + state.step.deadline_s - at_s
    unverified_s = 0.0 if load.is_findable else max(0.0, remaining_s)
    return fx.KillOverSsh(host, load.reason, load.pod_uids, unverified_s)


def _repeat_proofs(state: RunState, at_s: float) -> Decision:
    """The start deadline has passed. Discard the proofs of nodes where load could have started late: those where none
    was seen, or all nodes if each had several pods."""
    hosts = tuple(h for h in state.step.nodes if state.has_several_pods or h not in state.seen)
    still_valid = {h: proof for h, proof in state.proofs.items() if h not in hosts}
    state = replace(state, arrivals_until_s=None, stage_since_s=at_s)
    return replace(state, proofs=still_valid, proofs_since_s=at_s), (fx.ProveClean(hosts),)


def _is_ssh_kill_due(state: RunState, host: str, at_s: float) -> bool:
    sent_s = state.ssh_kill_sent_s.get(host)
    if sent_s is not None:
        queued = host in state.ssh_kills_pending and len(state.ssh_kills_pending) > MAX_PENDING_SSH_KILLS
        return at_s - sent_s > SSH_KILL_RETRY_S and not queued
    waited_s = at_s - state.stage_since_s
    if host not in state.kill_acked:
        return waited_s > SSH_KILL_AFTER_S
    # `stressor abort` makes the first attempt on every host itself. A second one would take its CPU.
    stop = state.stop
    is_abort_command = stop is not None and stop.reason is StopReason.ABORTED_ELSEWHERE and not stop.is_automatic
    return waited_s > (SSH_KILL_RETRY_S if is_abort_command else PROOF_AFTER_S)


def decide_outcome(state: RunState) -> tuple[int, str]:
    """Return the exit code and summary that the evidence so far supports."""
    missing = state.list_unproven(state.plan.guarded)
    if missing:
        detail = "load appeared after all steps had ended" if state.stop is None else state.stop.detail
        cause = pod_coverage.describe_unseen_load(dict(state.unseen_load)) if state.unseen_load else ""
        detail = detail if cause in detail else f"{detail}; {cause}"
        return int(ExitCode.NOT_PROVEN_DEAD), f"NOT PROVEN DEAD on {', '.join(missing)}: {detail}"
    if state.stop is None:
        verdict = merge_verdicts(state.verdicts)
        return int(verdict_to_exit_code(verdict)), f"all steps completed: {verdict}"
    code = int(get_stop_exit_code(state.stop.reason, proven=True))
    return code, f"stopped, every host proven clean: {state.stop.detail}"


def _describe_breach(breach: Breach, at_s: float) -> str:
    gate = breach.gate
    if breach.value is None:
        return f"{gate.signal} at {breach.source}: no valid sample for {at_s - breach.since_s:.1f} s"
    held = f" for {format_number(gate.hold_s)} s" if gate.hold_s else ""
    return (
        f"{gate.signal} at {breach.source} is {format_number(breach.value)}, {gate.comparison} "
        f"the limit of {format_number(gate.limit)}{held}"
    )
