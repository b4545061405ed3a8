"""The rule that chooses a capacity search's trials, on scripted and on random outcomes."""

import random
from dataclasses import replace
from itertools import pairwise

import pytest

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.plans import Ramp, RampLevel, RampStopReason, SearchRules
from stressor.base.model.signals import Comparison, Gate
from stressor.engine.controller.capacity.rule import NextTrial, choose_next_trial
from stressor.engine.controller.capacity.trial_limits import compute_trial_s
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.lab.simulation.capacity_runs import make_cpu_search, make_memory_search
from tests.support.capacity_plans import make_api_search

HOLD_S = 120.0
LEVELS = tuple(RampLevel(100 * 1.25 ** (level / 5), {"level": level}) for level in range(31))
RAMP = Ramp("requests/s", LEVELS, 5, 40, rules=SearchRules(0.25, first_level=15))
QUARTERS = make_memory_search(16).ramp
RATE = replace(RAMP, rules=replace(RAMP.rules, is_rate=True, backlog_metric="latency_s"))
WRITES_PER_S = 5.5 / 3
IDLE = SearchTrial(TrialPurpose.IDLE_BEFORE, IDLE_LEVEL, 0.0, TrialOutcome.GOOD, sent=110)
RESULTS = {
    "good": {"outcome": TrialOutcome.GOOD},
    "easy": {"outcome": TrialOutcome.GOOD, "p99_s": 0.1},
    "slower": {"outcome": TrialOutcome.GOOD, "p99_s": 0.11},
    "short": {"outcome": TrialOutcome.GOOD, "shortfall": "the generator fell behind"},
    "saturated": {"outcome": TrialOutcome.GOOD, "shortfall": "the API fell behind", "is_saturated": True},
    "missed": {"outcome": TrialOutcome.MISSED, "missed": 1},
    "stalled": {"outcome": TrialOutcome.MISSED, "missed": 9, "sent": 12, "has_stall": True, "is_transient": True},
    "paused": {"outcome": TrialOutcome.GOOD, "has_stall": True},
    "margin": {"outcome": TrialOutcome.MARGIN},
    "fsync": {"outcome": TrialOutcome.MARGIN, "margin_signal": "etcd_wal_fsync_p99_s", "is_transient": True},
    "election": {"outcome": TrialOutcome.MARGIN, "margin_signal": LEADER_CHANGES_SIGNAL},
    "invalid": {"outcome": TrialOutcome.INVALID},
}


def make_trial(ramp, choice, result, step, **changes):
    value = ramp.levels[choice.level].value
    served = 0.88 * value if "shortfall" in RESULTS[result] else value
    counts = {"achieved": served, "sent": round(WRITES_PER_S * compute_trial_s(choice.purpose, HOLD_S))}
    return SearchTrial(choice.purpose, choice.level, value, step=step, **{**counts, **RESULTS[result], **changes})


def follow_script(script, ramp=RAMP, idle=(IDLE,)):
    """Check each "PURPOSE LEVEL [RESULT]" against the rule's choice. Return the trials and the choice after them."""
    trials = list(idle)
    for number, entry in enumerate(filter(None, script.split(", "))):
        purpose, level, result = (*entry.split(), "good")[:3]
        choice = choose_next_trial(ramp, HOLD_S, trials)
        assert isinstance(choice, NextTrial), (entry, choice)
        assert (choice.purpose, choice.level) == (purpose, int(level)), entry
        trials.append(make_trial(ramp, choice, result, number))
    return trials, choose_next_trial(ramp, HOLD_S, trials)


DISK = replace(RAMP, rules=replace(RAMP.rules, is_rate=True, has_final_margins=True))
LARGE = replace(RAMP, rules=replace(RAMP.rules, first_level=5, has_large_rises=True))
UP_TO_20 = "rise 15, rise 20, rise 25 missed, rise 25 missed"
SATURATED = "rise 15, rise 20, rise 25 saturated, rise 25 saturated"
STALLS = "rise 15 stalled, rise 15, rise 20 stalled, rise 20, rise 25"
SCRIPTS = {
    "ceiling": (RAMP, "rise 15, rise 20, rise 25, confirm 30", "ceiling", 30),
    "ceiling of a rate": (RATE, "rise 15, rise 20, rise 25, rise 30, confirm 30", "ceiling", 30),
    "second miss": (RAMP, f"{UP_TO_20}, confirm 20, confirm 20", "bracketed", 20),
    "stray miss": (RAMP, "rise 15, rise 20 missed, rise 20, rise 25, confirm 30", "ceiling", 30),
    "stray shortfall": (RAMP, "rise 15, rise 20 short, rise 20, rise 25, confirm 30", "ceiling", 30),
    "saturation": (RATE, f"{SATURATED}, confirm 20, recheck 25 saturated", "saturated", 20),
    "recheck after a slow fsync": (RATE, f"rise 15 fsync, {SATURATED}, confirm 20, recheck 25", "saturated", 20),
    "margin in the recheck": (RATE, f"{SATURATED}, confirm 20, recheck 25 margin", "saturated", 20),
    "load falls behind": (RATE, f"{SATURATED}, confirm 20 short, confirm 16, recheck 25", "saturated", 16),
    "slow generator": (RATE, "rise 15, rise 20 short, rise 20 short, confirm 15, recheck 20", "shortfall", 15),
    "missed confirmation": (RAMP, f"{UP_TO_20}, confirm 20 missed" + ", confirm 16" * 3, "bracketed", 16),
    "one stall": (RAMP, f"{UP_TO_20}, confirm 20 stalled" + ", confirm 20" * 3, "bracketed", 20),
    "tolerated stall in every hold": (RAMP, UP_TO_20 + ", confirm 20 paused" * 3, "bracketed", 20),
    "one slow fsync": (RAMP, "rise 15, rise 20 fsync, rise 20, rise 25, confirm 30", "ceiling", 30),
    "second slow fsync": (RAMP, "rise 15 fsync, rise 15, rise 20 fsync, confirm 15, confirm 15", "near_gate", 15),
    "slow fsync after a miss": (
        RAMP,
        "rise 15, rise 20 missed, rise 20 fsync, confirm 15, confirm 15",
        "near_gate",
        15,
    ),
    "slow fsync under disk load": (DISK, "rise 15, rise 20 fsync, confirm 15", "near_gate", 15),
    "other margin": (RATE, "rise 15, rise 20 margin, confirm 15", "near_gate", 15),
    "election while confirming": (RAMP, f"{UP_TO_20}, confirm 20 election" + ", confirm 15" * 3, "near_gate", 15),
    "election at the first level": (RAMP, "rise 15 election, rise 0, confirm 0", "near_gate", 0),
    "first level is bad": (RAMP, "rise 15 margin, rise 0, rise 5, rise 10, confirm 10", "near_gate", 10),
    "lowest level is bad": (RAMP, "rise 15 margin, rise 0 missed, rise 0 missed", "bracketed", None),
    "nothing is measured": (RAMP, "rise 15 invalid, " * 2 + "rise 0 invalid, " * 2, "invalid_step", None),
    "two stalls need another hold": (RAMP, f"{STALLS}, confirm 30, confirm 30", "ceiling", 30),
    "four stalls need four holds": (
        RAMP,
        f"{STALLS}, confirm 30 stalled, confirm 30 stalled" + ", confirm 26" * 4,
        "bracketed",
        26,
    ),
    "a margin between two holds": (
        RAMP,
        f"{STALLS}, confirm 30, confirm 30 fsync, confirm 30, confirm 30",
        "ceiling",
        30,
    ),
    "one fill": (QUARTERS, "confirm 3", "ceiling", 3),
    "fill with a shortage": (QUARTERS, "confirm 3 short", "shortfall", 3),
    "fill that misses": (QUARTERS, "confirm 3 missed, confirm 2 margin, confirm 1, confirm 1", "near_gate", 1),
    "lowest level held before it stalled": (
        QUARTERS,
        "confirm 3 margin, confirm 2 margin, confirm 1 margin, confirm 0" + ", confirm 0 stalled" * 2,
        "unconfirmed",
        None,
    ),
    "a compaction after every second hold": (
        RAMP,
        f"{UP_TO_20}, confirm 20 stalled, confirm 20, confirm 20, confirm 20 stalled, confirm 16, confirm 16",
        "bracketed",
        16,
    ),
    "large rises": (LARGE, "rise 5 easy, rise 14 easy, rise 23 easy, rise 28 easy, confirm 30", "ceiling", 30),
    "too slow for a large rise": (
        LARGE,
        "rise 5 easy, rise 14 slower, rise 19, rise 24, rise 29, confirm 30",
        "ceiling",
        30,
    ),
    "no large rise for other load": (RAMP, "rise 15 easy, rise 20 easy, rise 25 easy, confirm 30", "ceiling", 30),
    "no large rise after a miss": (
        LARGE,
        "rise 5 easy, rise 14 missed, rise 9 easy, rise 14 easy, rise 19 easy, rise 24 easy, rise 29 easy, confirm 30",
        "ceiling",
        30,
    ),
    "no large rise after a margin": (
        LARGE,
        "rise 5 fsync, rise 5 easy, rise 10 easy, rise 15 easy, rise 20 easy, rise 25 easy, confirm 30",
        "ceiling",
        30,
    ),
    "slow fsync in a large rise": (
        LARGE,
        "rise 5 easy, rise 14 fsync, rise 9, rise 14 fsync, confirm 9, confirm 9",
        "near_gate",
        9,
    ),
    "margin where a large rise missed": (
        LARGE,
        "rise 5 easy, rise 14 missed, rise 9, rise 14 fsync, confirm 9, confirm 9",
        "near_gate",
        9,
    ),
    "large rise over the limit": (LARGE, "rise 5 easy, rise 14 margin, rise 9 easy, confirm 9", "near_gate", 9),
    "election in a large rise": (LARGE, "rise 5 easy, rise 14 election, confirm 5", "near_gate", 5),
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_scripted_outcomes_give_the_expected_trials_and_end(name):
    ramp, script, reason, level = SCRIPTS[name]
    _, stop = follow_script(script, ramp)
    assert (stop.reason, stop.confirmed_level) == (reason, level)


def test_only_cpu_and_the_api_have_large_rises():
    assert make_cpu_search(4).ramp.rules.has_large_rises
    assert make_api_search().ramp.rules.has_large_rises
    assert not QUARTERS.rules.has_large_rises


def test_search_gives_up_at_a_quarter_of_its_highest_good_level():
    levels = tuple(RampLevel(100 * 1.25 ** (level / 5), {"level": level}) for level in range(41))
    ramp = replace(RAMP, levels=levels, rules=SearchRules(0.25, first_level=39))
    script = "rise 39, " + ", ".join(f"confirm {level} missed" for level in (40, 36, 32, 24, 8))
    _, stop = follow_script(script, ramp)
    assert (stop.reason, stop.confirmed_level) == (RampStopReason.UNCONFIRMED, None)


@pytest.mark.parametrize(("tries", "mean"), [((288, 212), 250), ((220, 200), 210), ((110, 90), 0.8 * 244)])
def test_confirmation_rests_on_the_mean_of_both_saturated_tries(tries, mean):
    """The good rise before them served 244, which limits how far a collapse under overload lowers the answer."""
    trials, choice = follow_script("rise 15, rise 20", RATE)
    trials += [make_trial(RATE, choice, "saturated", 2 + number, achieved=rate) for number, rate in enumerate(tries)]
    assert LEVELS[choose_next_trial(RATE, HOLD_S, trials).level].value == pytest.approx(0.9 * mean, rel=0.03)


def test_confirmation_that_fell_far_behind_is_followed_by_one_below_its_throughput():
    trials, choice = follow_script(SATURATED, RATE)
    trials.append(make_trial(RATE, choice, "saturated", 4, achieved=160))
    assert LEVELS[choose_next_trial(RATE, HOLD_S, trials).level].value == pytest.approx(0.9 * 160, rel=0.03)


def test_shortage_during_a_stall_is_not_the_answer():
    first = choose_next_trial(QUARTERS, HOLD_S, ())
    trial = make_trial(QUARTERS, first, "short", 0, has_stall=True, is_transient=True)
    assert choose_next_trial(QUARTERS, HOLD_S, [trial]) == first


def test_i12_server_that_misses_a_few_in_every_trial_gets_no_answer():
    trials = [replace(IDLE, missed=3)]
    while isinstance(choice := choose_next_trial(QUARTERS, HOLD_S, trials), NextTrial):
        trials.append(make_trial(QUARTERS, choice, "good", len(trials), missed=2))
    assert (choice.reason, choice.confirmed_level) == (RampStopReason.UNCONFIRMED, None)
    assert "9 of 770 requests missed" in choice.detail


@pytest.mark.parametrize(("held_s", "level"), [(30.0, 2), (0.0, 1)])
def test_fill_that_was_killed_before_its_hold_goes_down_further(held_s, level):
    trial = make_trial(QUARTERS, choose_next_trial(QUARTERS, HOLD_S, ()), "margin", 0, achieved=None, held_s=held_s)
    assert choose_next_trial(QUARTERS, HOLD_S, [trial]).level == level


def test_fill_that_misses_on_its_way_goes_below_what_it_reached():
    first = choose_next_trial(QUARTERS, HOLD_S, ())
    trial = make_trial(QUARTERS, first, "missed", 0, achieved=0.7 * QUARTERS.levels[-1].value)
    assert choose_next_trial(QUARTERS, HOLD_S, [trial]).level == 1


@pytest.mark.parametrize(
    ("ramp", "detail"),
    [
        (replace(RAMP, max_steps=3), "all 3 planned steps"),
        (replace(RAMP, rules=replace(RAMP.rules, load_budget=20_000.0)), "budget of writes"),
    ],
)
def test_used_up_budget_gives_no_answer(ramp, detail):
    _, stop = follow_script("rise 15, rise 20, rise 25", ramp)
    assert (stop.reason, stop.confirmed_level) == (RampStopReason.STEP_LIMIT, None)
    assert detail in stop.detail


def search_randomly(seed):
    """Return a ramp, trials with outcomes that follow no model, and the end of the search."""
    rng = random.Random(seed)
    ramp = rng.choice((make_cpu_search(rng.choice((2, 128))).ramp, make_api_search().ramp, QUARTERS))
    budget = rng.choice((None, None, 900 * ramp.levels[-1].value))
    ramp = replace(ramp, rules=replace(ramp.rules, load_budget=budget))
    weights = (rng.choice((5, 20, 60)), rng.choice((0, 30)), 1, 0.3, 0.3, 4, 1, 0.3, 1, 1, 0.3, 1)
    trials = []
    while isinstance(choice := choose_next_trial(ramp, HOLD_S, trials), NextTrial):
        (result,) = rng.choices(tuple(RESULTS), weights)
        trials.append(make_trial(ramp, choice, result, len(trials)))
    return ramp, trials, choice


@pytest.fixture(scope="module")
def searches():
    return [search_randomly(seed) for seed in range(150)]


def find_retried_margin(trials):
    for trial, following in pairwise(trials):
        if trial.outcome is TrialOutcome.MARGIN and trial.is_transient and following.level == trial.level:
            return trial
    return None


def test_no_level_runs_at_or_above_a_margin_again_except_once_after_a_stall(searches):
    for ramp, trials, _ in searches:
        barred = len(ramp.levels)
        retried = find_retried_margin(trials)
        for trial in trials:
            assert trial.level < barred
            if trial.outcome is TrialOutcome.MARGIN and trial is not retried:
                barred = trial.level
            if trial.margin_signal == LEADER_CHANGES_SIGNAL:
                barred = min(barred, max(1, trial.level - ramp.stride + 1))


def test_i4_no_rise_exceeds_the_growth_from_a_good_level(searches):
    for ramp, trials, _ in searches:
        allowed = ramp.levels[ramp.rules.first_level].value
        has_missed = False
        for trial in trials:
            assert trial.value <= allowed
            has_missed |= trial.outcome in (TrialOutcome.MISSED, TrialOutcome.MARGIN)
            if trial.is_good:
                growth = 1.5 if trial.p99_s == 0.1 and not has_missed else 1.25
                next_level = ramp.levels[min(trial.level + 1, len(ramp.levels) - 1)]
                allowed = max(allowed, trial.value * growth * 1.02, next_level.value)


def test_i2_no_search_exceeds_its_ceiling_or_its_budgets(searches):
    for ramp, trials, _ in searches:
        assert all(0 <= trial.level < len(ramp.levels) for trial in trials)
        assert len(trials) <= ramp.max_steps
        used = sum(trial.value * compute_trial_s(trial.purpose, HOLD_S) for trial in trials)
        assert used <= (ramp.rules.load_budget or used)


def test_i12_answer_rests_on_full_confirmations_below_every_margin(searches):
    answered = [(ramp, trials, stop.confirmed_level) for ramp, trials, stop in searches if stop.confirmed_level]
    assert len(answered) > len(searches) / 3
    for _, trials, level in answered:
        at_level = [trial for trial in trials if trial.level == level]
        last_miss = max((trial.step for trial in at_level if trial.outcome is TrialOutcome.MISSED), default=-1)
        purposes = [trial.purpose for trial in at_level if trial.is_good and trial.step > last_miss]
        assert TrialPurpose.CONFIRM in purposes
        margins = [trial for trial in trials if trial.outcome is TrialOutcome.MARGIN]
        assert all(trial.level > level or trial is find_retried_margin(trials) for trial in margins)


def test_full_database_ends_the_search_instead_of_trying_a_lower_level():
    margin = Gate("etcd_db_size_bytes", Comparison.ABOVE, 2**30)
    ramp = replace(RAMP, rules=replace(RAMP.rules, margins=(margin,)))
    first = choose_next_trial(ramp, HOLD_S, ())
    trial = make_trial(ramp, first, "margin", 0, margin_signal=margin.signal, detail="the database is too large")
    stop = choose_next_trial(ramp, HOLD_S, (trial,))
    assert (stop.reason, stop.confirmed_level, stop.detail) == (RampStopReason.ETCD_SPACE, None, trial.detail)
