"""The answer of a capacity search, and every way in which it must not pass."""

from dataclasses import replace

import pytest

from stressor.base.common.search_results import SearchLimit, TrialOutcome, TrialPurpose
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.measure.registry import evaluate_phase
from tests.support.search_evidence import (
    BRACKETED,
    CONFIRM_STEP,
    LIMIT_STEP,
    RISE_STEP,
    build_search,
    change_step,
    change_trial,
)

SEARCH = build_search()


def assert_no_answer(result, verdict=Verdict.UNKNOWN):
    assert result.verdict is verdict
    assert (result.capacity.carried, result.capacity.search.ended_by, result.measurements) == (None, None, ())


def add_outage(phase, from_s):
    failed = [ProbeWindow("cp-b", ProbeVerb.GET, from_s + n, from_s + n + 1, (), errors=4) for n in range(12)]
    return replace(phase, probe=sorted((*phase.probe, *failed), key=lambda window: window.from_s))


def test_confirmed_level_is_the_answer():
    result = evaluate_phase(change_trial(SEARCH, CONFIRM_STEP, missed=1))
    capacity, summary = result.capacity, result.capacity.search
    assert result.verdict is Verdict.PASS
    assert (capacity.carried, capacity.exceeded, capacity.limited_by) == (200, 300, "4 writes missed")
    assert (summary.ended_by, summary.confirmed_s, summary.sent, summary.missed) == (SearchLimit.OBJECTIVE, 20, 120, 1)
    assert [(entry.name, entry.value) for entry in result.measurements] == [("capacity_cores", 200)]


@pytest.mark.parametrize(("sent", "has_note"), [(298, True), (299, False)])
def test_answer_says_if_too_few_requests_confirm_it(sent, has_note):
    result = evaluate_phase(change_trial(SEARCH, CONFIRM_STEP, sent=sent))
    notes = [finding.text for finding in result.findings if finding.code == "capacity-requests-few"]
    assert notes == [f"the answer rests on {sent} requests; a claim of 99% needs 299"] * has_note


def test_confirmation_before_a_miss_at_its_level_does_not_count():
    *earlier, confirmed, idle_check = SEARCH.trials
    missed = replace(confirmed, outcome=TrialOutcome.MISSED, missed=4)
    result = evaluate_phase(replace(SEARCH, trials=(*earlier, confirmed, missed, confirmed, idle_check)))
    assert (result.capacity.search.confirmed_s, result.capacity.search.sent) == (20, 120)


@pytest.mark.parametrize(("stalled_step", "is_disturbed"), [(RISE_STEP, True), (LIMIT_STEP, False)])
def test_only_a_stall_at_or_below_the_answer_disturbs_it(stalled_step, is_disturbed):
    outlasted = change_trial(SEARCH, CONFIRM_STEP, purpose=TrialPurpose.OUTLAST_STALLS)
    result = evaluate_phase(change_trial(outlasted, stalled_step, has_stall=True))
    assert (result.capacity.carried, result.capacity.search.is_disturbed) == (200, is_disturbed)


@pytest.mark.parametrize(("achieved", "carried"), [(185.0, 185.0), (204.0, 200.0)])
def test_answer_is_above_neither_the_level_nor_the_achieved_load(achieved, carried):
    assert evaluate_phase(change_trial(SEARCH, CONFIRM_STEP, achieved=achieved)).capacity.carried == carried


@pytest.mark.parametrize(
    ("stop", "ended_by", "exceeded"),
    [
        (RampStop(RampStopReason.CEILING, "ceiling", 1), SearchLimit.CEILING, None),
        (RampStop(RampStopReason.SHORTFALL, "short", 1, CONFIRM_STEP), SearchLimit.GENERATOR, None),
        (RampStop(RampStopReason.INVALID_STEP, "invalid", 1, LIMIT_STEP), SearchLimit.NOT_MEASURED, None),
        (RampStop(RampStopReason.NEAR_GATE, "margin", 1, LIMIT_STEP), SearchLimit.MARGIN, 300),
    ],
)
def test_only_a_bad_level_bounds_the_answer(stop, ended_by, exceeded):
    capacity = evaluate_phase(replace(SEARCH, ramp_stop=stop)).capacity
    assert (capacity.carried, capacity.search.ended_by, capacity.exceeded) == (200, ended_by, exceeded)


@pytest.mark.parametrize("outcome", [None, TrialOutcome.MISSED, TrialOutcome.INVALID])
def test_answer_needs_a_good_idle_check_afterwards(outcome):
    *earlier, check = SEARCH.trials
    checks = [] if outcome is None else [replace(check, outcome=outcome)]
    result = evaluate_phase(replace(SEARCH, trials=(*earlier, *checks)))
    assert_no_answer(result)
    assert "idle cluster" in result.reasons[0]


def test_stopped_run_names_its_best_level_as_unconfirmed():
    phase = change_step(replace(SEARCH, ramp_stop=None, trials=SEARCH.trials[:3]), CONFIRM_STEP, stopped=True)
    result = evaluate_phase(phase)
    assert_no_answer(result)
    assert (result.capacity.search.unconfirmed, result.reasons) == (200, ("the run ended before the search did",))


@pytest.mark.parametrize("reason", RampStopReason)
def test_search_without_a_confirmed_level_never_passes(reason):
    result = evaluate_phase(replace(SEARCH, ramp_stop=RampStop(reason, "the cause", None, LIMIT_STEP)))
    has_failed = reason in (
        RampStopReason.BRACKETED,
        RampStopReason.NEAR_GATE,
        RampStopReason.SATURATED,
        RampStopReason.OUT_OF_MEMORY,
    )
    assert_no_answer(result, Verdict.FAIL if has_failed else Verdict.UNKNOWN)
    assert "the cause" in (result.bottleneck, *result.reasons)


def test_outage_above_the_answer_only_bounds_it():
    result = evaluate_phase(add_outage(SEARCH, SEARCH.steps[LIMIT_STEP].held.from_s + 2))
    assert (result.verdict, result.capacity.carried) == (Verdict.PASS, 200)


@pytest.mark.parametrize("from_s", [SEARCH.steps[CONFIRM_STEP].held.from_s + 2, SEARCH.after.from_s])
def test_i12_outage_during_or_after_the_confirmation_fails(from_s):
    result = evaluate_phase(add_outage(SEARCH, from_s))
    assert_no_answer(result, Verdict.FAIL)
    assert result.findings[0].code == "api-outage"


def test_i12_outage_in_the_last_idle_check_counts_after_a_bad_level_too():
    before, rise, missed, confirmed, after = SEARCH.trials
    trials = (before, rise, replace(confirmed, step=LIMIT_STEP), replace(missed, step=CONFIRM_STEP), after)
    phase = replace(SEARCH, trials=trials, ramp_stop=replace(BRACKETED, limit_step=CONFIRM_STEP))
    assert evaluate_phase(phase).verdict is Verdict.PASS
    result = evaluate_phase(add_outage(phase, after.from_s))
    assert result.verdict is not Verdict.PASS
    assert result.capacity.carried is None


def test_i4_silent_probe_prevents_a_pass():
    assert evaluate_phase(replace(SEARCH, probe=())).verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    "phase",
    [
        *(replace(SEARCH, trials=tuple(trial for trial in SEARCH.trials if trial.step != lost)) for lost in range(3)),
        replace(SEARCH, trials=()),
        replace(SEARCH, ramp=replace(SEARCH.ramp, levels=SEARCH.ramp.levels[1:])),
        replace(SEARCH, ramp_stop=replace(BRACKETED, confirmed_level=9)),
        replace(SEARCH, ramp_stop=replace(BRACKETED, reason=RampStopReason.NOT_RECOVERED)),
        change_trial(SEARCH, CONFIRM_STEP, level=9),
        change_trial(SEARCH, CONFIRM_STEP, purpose=TrialPurpose.RISE),
        change_trial(SEARCH, CONFIRM_STEP, outcome=TrialOutcome.INVALID),
        *(change_trial(SEARCH, CONFIRM_STEP, achieved=achieved) for achieved in (None, 0.0, float("nan"))),
    ],
)
def test_i11_damaged_records_give_no_answer(phase):
    result = evaluate_phase(phase)
    assert_no_answer(result)
    assert result.reasons
