"""The evidence of a capacity search, for tests of its analyses."""

from dataclasses import replace

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.plans import Ramp, RampLevel, RampStop, RampStopReason, SearchRules
from tests.support.phase_evidence import build_phase, build_series, build_step
from tests.support.probe_windows import add_probe

LEVELS = (100.0, 200.0, 300.0)
RISE_STEP, LIMIT_STEP, CONFIRM_STEP = 0, 1, 2
BRACKETED = RampStop(RampStopReason.BRACKETED, "at 300, 4 writes missed", 1, LIMIT_STEP)


def build_trial(purpose, level, window, step=None):
    value = 0.0 if level == IDLE_LEVEL else LEVELS[level]
    trial = SearchTrial(purpose, level, value, TrialOutcome.GOOD, "", window.from_s, window.to_s, window.length_s)
    return replace(trial, server="cp-a", sent=120, p99_s=0.1, achieved=value or None, step=step)


def build_search(kind="cpu", node="cp-a", params=None):
    """Return a search in which 200 is good, 300 misses, and 200 is confirmed between two good idle checks."""
    phase = build_phase(kind, [build_step(index, (node,), params) for index in range(3)])
    rise, limit, confirm = (step.held for step in phase.steps)
    missed = build_trial(TrialPurpose.REPRODUCE, 2, limit, LIMIT_STEP)
    trials = (
        build_trial(TrialPurpose.IDLE_BEFORE, IDLE_LEVEL, replace(phase.before, to_s=phase.before.to_s - 1)),
        build_trial(TrialPurpose.RISE, 1, rise, RISE_STEP),
        replace(missed, outcome=TrialOutcome.MISSED, detail="4 writes missed"),
        build_trial(TrialPurpose.CONFIRM, 1, confirm, CONFIRM_STEP),
        build_trial(TrialPurpose.IDLE_AFTER, IDLE_LEVEL, phase.after),
    )
    ramp = Ramp("units", tuple(RampLevel(value, {}) for value in LEVELS), 1, 9, rules=SearchRules(0.25))
    phase = replace(phase, ramp=ramp, ramp_stop=BRACKETED, trials=trials, has_probe_writes=True, is_probe_planned=True)
    return add_probe(phase, lambda *_: 1.0)


def change_trial(phase, index, **changes):
    trials = [replace(trial, **changes) if trial.step == index else trial for trial in phase.trials]
    return replace(phase, trials=tuple(trials))


def change_step(phase, index, **changes):
    return replace(
        phase, steps=tuple(replace(step, **changes) if step.index == index else step for step in phase.steps)
    )


def add_series(phase, signal, source, idle, confirmed=None, limit=None):
    """Add one reading a second. It is `idle`, except during the two trials that are given another value."""
    readings = {float(second): idle for second in range(int(phase.after.to_s))}
    for index, value in ((CONFIRM_STEP, confirmed), (LIMIT_STEP, limit)):
        held = phase.steps[index].held
        if value is not None:
            readings |= {at_s: value for at_s in readings if held.from_s <= at_s <= held.to_s}
    return replace(phase, series={**phase.series, (signal, source): build_series(signal, source, readings)})
