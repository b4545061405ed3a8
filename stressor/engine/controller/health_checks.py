"""The rules for the operator's health checks, beyond their gate: a margin in searches, and the time to recover."""

from dataclasses import replace

from stressor.base.model.signals import HEALTH_GATE, HEALTH_SIGNAL, Breach, Sample
from stressor.engine.controller.state import LOAD_STAGES, RunState
from stressor.engine.controller.thresholds import get_last_valid_s

RECENT_REQUESTS, MARGIN_FAILURES = 3, 2
RECOVERY_LIMIT_S = 60.0


def record_sample(state: RunState, sample: Sample) -> RunState:
    if sample.signal != HEALTH_SIGNAL:
        return state
    recent = (*state.health_samples.get(sample.source, ()), sample)[-RECENT_REQUESTS:]
    return state.with_changes(health_samples={**state.health_samples, sample.source: recent})


def record_margin(state: RunState, at_s: float) -> RunState:
    """Record the first service that fails during a watched step. A capacity search or a need's hold then ends it."""
    search = state.search
    if not search.is_pending or search.failed_service or HEALTH_SIGNAL not in state.plan.sources:
        return state
    name, description = _find_failing_service(state, at_s)
    if not name:
        return state
    search = replace(search, failed_service=name)
    ramp = state.plan.ramps.get(state.step.phase)
    rules = None if ramp is None else ramp.rules
    has_failed_before = any(trial.failed_service == name for trial in state.capacity.trials)
    # One failure need not come from the load, so its level gets another try where the search allows that.
    is_transient = rules is not None and not rules.has_final_margins and not has_failed_before
    if not search.near_gate or search.is_near_gate_transient:
        search = replace(search, near_gate=description, near_signal=HEALTH_SIGNAL, is_near_gate_transient=is_transient)
    if rules is not None or state.is_need_hold:
        search = replace(search, recover_by_s=at_s + RECOVERY_LIMIT_S)
    return replace(state, search=search)


def _find_failing_service(state: RunState, at_s: float) -> tuple[str, str]:
    """Return its name and what happened, or two empty strings."""
    for name, samples in state.health_samples.items():
        failed = [sample for sample in samples if sample.value != 1.0 and sample.at_s >= (state.load_since_s or 0.0)]
        if len(failed) >= MARGIN_FAILURES:
            return name, f"{len(failed)} of the last {len(samples)} health checks failed: {failed[-1].detail}"
    # With a long time limit, the gate would be stale before a second request has timed out.
    for monitor in state.monitors:
        if monitor.gate.signal != HEALTH_SIGNAL:
            continue
        silent_s = at_s - get_last_valid_s(monitor)
        if silent_s > HEALTH_GATE.hold_s:
            return monitor.source, f"{monitor.source} did not answer its health check for {silent_s:.1f} s"
    return "", ""


def is_excused(state: RunState, breach: Breach) -> bool:
    """A service that a search has overloaded may take time to recover, but only without load."""
    may_recover = breach.at_s < state.search.recover_by_s and state.stage not in LOAD_STAGES
    return may_recover and breach.source in state.plan.sources.get(HEALTH_SIGNAL, ())


def are_services_healthy(state: RunState, at_s: float) -> bool:
    """Return whether load may start (I1). After a margin, one good answer is too little to show a recovery."""
    needed = RECENT_REQUESTS if at_s < state.search.recover_by_s else 1
    for name in state.plan.sources.get(HEALTH_SIGNAL, ()):
        samples = state.health_samples.get(name, ())[-needed:]
        # While the gate is excused, it no longer notices that the samples are old (I4).
        is_fresh = bool(samples) and at_s - samples[-1].at_s <= HEALTH_GATE.hold_s
        if not is_fresh or any(sample.value != 1.0 for sample in samples):
            return False
    return True


def describe_breach(state: RunState, breach: Breach) -> str:
    """Describe a health check that stopped the run; "" for any other breach."""
    if breach.gate.signal != HEALTH_SIGNAL:
        return ""
    text = f"the health check {breach.source} has failed for {breach.at_s - breach.since_s:.0f} s"
    samples = state.health_samples.get(breach.source, ())
    return f"{text}: {samples[-1].detail}" if samples and samples[-1].detail else text
