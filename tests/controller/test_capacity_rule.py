"""The rule that chooses a capacity search's trials, on scripted and on random outcomes."""

import random
from dataclasses import replace

import pytest

from stressor.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.controller.capacity_rule import NextTrial, choose_next_trial
from stressor.controller.leader_transfer import LEADER_CHANGES_SIGNAL
from stressor.controller.trial_limits import compute_trial_s
from stressor.lab.simulation.capacity_runs import make_api_search, make_cpu_search, make_memory_search
from stressor.model import Comparison, Gate, Ramp, RampLevel, RampStopReason, SearchRules

HOLD_S = 120.0
LEVELS = tuple(RampLevel(100 * 1.25 ** (level / 5), {"level": level}) for level in range(31))
RAMP = Ramp("requests/s", LEVELS, 5, 40, rules=SearchRules(0.25, first_level=15))
QUARTERS = make_memory_search(16).ramp
PURPOSES = {
    "rise": TrialPurpose.RISE,
    "bisect": TrialPurpose.BISECT,
    "reproduce": TrialPurpose.REPRODUCE,
    "confirm": TrialPurpose.CONFIRM,
    "outlast": TrialPurpose.OUTLAST_STALLS,
}
RESULTS = {
    "good": {"outcome": TrialOutcome.GOOD},
    "short": {"outcome": TrialOutcome.GOOD, "shortfall": "the generator fell behind"},
    "missed": {"outcome": TrialOutcome.MISSED, "missed": 1},
    "stalled": {"outcome": TrialOutcome.MISSED, "missed": 9, "has_stall": True},
    "margin": {"outcome": TrialOutcome.MARGIN},
    "fsync": {"outcome": TrialOutcome.MARGIN, "margin_signal": "etcd_wal_fsync_p99_s"},
    "election": {"outcome": TrialOutcome.MARGIN, "margin_signal": LEADER_CHANGES_SIGNAL},
    "invalid": {"outcome": TrialOutcome.INVALID},
}


def make_trial(ramp, choice, result, step, **changes):
    value = ramp.levels[choice.level].value
    return SearchTrial(choice.purpose, choice.level, value, step=step, **{**RESULTS[result], **changes})


def follow_script(script, ramp=RAMP, idle=()):
    """Check each "PURPOSE LEVEL [RESULT]" against the rule's choice. Return the trials and the choice after them."""
    trials = list(idle)
    for number, entry in enumerate(filter(None, script.split(", "))):
        purpose, level, result = (*entry.split(), "good")[:3]
        choice = choose_next_trial(ramp, HOLD_S, trials)
        assert isinstance(choice, NextTrial), (entry, choice)
        assert (choice.purpose, choice.level) == (PURPOSES[purpose], int(level)), entry
        trials.append(make_trial(ramp, choice, result, number))
    return trials, choose_next_trial(ramp, HOLD_S, trials)


UP_TO_22 = "rise 15, rise 20, rise 25 margin, bisect 22, bisect 23 margin"
CLIMB_TO_13 = (
    f"{UP_TO_22}, confirm 22 stalled, confirm 22 margin, confirm 21 margin, confirm 19 margin, confirm 15 margin, "
    "confirm 7" + ", outlast 7" * 5 + ", confirm 11, confirm 13"
)
SCRIPTS = {
    "ceiling": ("rise 15, rise 20, rise 25, confirm 30", RampStopReason.CEILING, 30),
    "miss is reproduced twice": (
        "rise 15, rise 20 missed, bisect 17, bisect 18 missed, reproduce 18 missed, reproduce 18 missed, confirm 17",
        RampStopReason.BRACKETED,
        17,
    ),
    "stray miss": (
        "rise 15, rise 20 missed, bisect 17, bisect 18, bisect 19, reproduce 20 missed, reproduce 20, "
        "rise 25, confirm 30",
        RampStopReason.CEILING,
        30,
    ),
    "margin is not repeated": (f"{UP_TO_22}, confirm 22", RampStopReason.NEAR_GATE, 22),
    "second confirmation": (f"{UP_TO_22}, confirm 22 missed, confirm 22", RampStopReason.NEAR_GATE, 22),
    "fallback": (f"{UP_TO_22}, confirm 22 missed, confirm 22 missed, confirm 21", RampStopReason.BRACKETED, 21),
    "gap after a fallback is closed": (
        f"{UP_TO_22}, confirm 22 margin, confirm 21 margin, confirm 19 margin, confirm 15, confirm 17",
        RampStopReason.NEAR_GATE,
        17,
    ),
    "fallback far below the short trials": (
        f"{UP_TO_22}, confirm 22 margin, confirm 21 margin, confirm 19 margin, confirm 15 margin, confirm 7, "
        "confirm 11, confirm 13",
        RampStopReason.NEAR_GATE,
        13,
    ),
    "signal that follows the load is approached to the next level": (
        "rise 15, rise 20, rise 25 fsync, bisect 22, bisect 23 fsync, confirm 22",
        RampStopReason.NEAR_GATE,
        22,
    ),
    "signal that jumps at a good level sends the search a rise lower": (
        f"{UP_TO_22}, confirm 22 fsync, confirm 17, confirm 19, confirm 20",
        RampStopReason.NEAR_GATE,
        20,
    ),
    "signal that jumps twice": (
        f"{UP_TO_22}, confirm 22 fsync, confirm 17 fsync, confirm 12, confirm 14, confirm 15",
        RampStopReason.NEAR_GATE,
        15,
    ),
    "lowest level is bad": (
        "rise 15 missed, bisect 0 missed, reproduce 0 missed, reproduce 0 missed",
        RampStopReason.BRACKETED,
        None,
    ),
    "invalid step is repeated once": (
        "rise 15 invalid, rise 15 invalid, bisect 0 invalid, bisect 0 invalid",
        RampStopReason.INVALID_STEP,
        None,
    ),
    "generator falls behind": ("rise 15, rise 20 short, rise 20 short, confirm 20 short", RampStopReason.SHORTFALL, 20),
    "stray shortfall": ("rise 15, rise 20 short, rise 20, rise 25, confirm 30", RampStopReason.CEILING, 30),
    "stall fails a higher confirmation": (
        f"{UP_TO_22}, confirm 22 stalled, confirm 22 missed, confirm 21" + ", outlast 21" * 5,
        RampStopReason.BRACKETED,
        21,
    ),
    "only the top of a climb gets a second long hold": (CLIMB_TO_13 + ", outlast 13" * 5, RampStopReason.NEAR_GATE, 13),
    "long hold fails at the top of a climb": (
        f"{CLIMB_TO_13}, outlast 13 missed" + ", outlast 11" * 5,
        RampStopReason.BRACKETED,
        11,
    ),
    "election bars the top of a climb": (f"{CLIMB_TO_13} election", RampStopReason.NEAR_GATE, 7),
    "stall below the answer": (
        "rise 15 stalled, bisect 0, bisect 5, bisect 10, bisect 12, bisect 13, bisect 14, reproduce 15, "
        "rise 20, rise 25, confirm 30" + ", outlast 30" * 5,
        RampStopReason.CEILING,
        30,
    ),
    "election at the first level": ("rise 15 election, bisect 0, confirm 0", RampStopReason.NEAR_GATE, 0),
    "election while rising": ("rise 15, rise 20, rise 25 election, confirm 20", RampStopReason.NEAR_GATE, 20),
    "election while confirming": (f"{UP_TO_22}, confirm 22 election, confirm 17", RampStopReason.NEAR_GATE, 17),
    "election while bisecting": (
        "rise 15, rise 20, rise 25 margin, bisect 22 election, bisect 16, bisect 17, confirm 17",
        RampStopReason.NEAR_GATE,
        17,
    ),
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_scripted_outcomes_give_the_expected_trials_and_end(name):
    script, reason, level = SCRIPTS[name]
    _, stop = follow_script(script)
    assert (stop.reason, stop.confirmed_level) == (reason, level)


def test_search_gives_up_at_a_quarter_of_its_highest_good_level():
    levels = tuple(RampLevel(100 * 1.25 ** (level / 5), {"level": level}) for level in range(41))
    ramp = replace(RAMP, levels=levels, rules=SearchRules(0.25, first_level=39))
    script = "rise 39, " + ", ".join(f"confirm {level} margin" for level in (40, 39, 38, 36, 32, 24, 8))
    _, stop = follow_script(script, ramp)
    assert (stop.reason, stop.confirmed_level) == (RampStopReason.UNCONFIRMED, None)


def test_search_by_quarters_leaves_no_level_untested_above_its_answer():
    script = "rise 0, rise 1, rise 2, confirm 3 margin, confirm 2 margin, confirm 1"
    assert follow_script(script, QUARTERS)[1].confirmed_level == 1
    ramp = replace(RAMP, levels=LEVELS[:5], stride=1, rules=SearchRules(0.25, 3))
    script = "rise 3, confirm 4 margin, confirm 3 margin, confirm 2 margin, confirm 0, confirm 1"
    assert follow_script(script, ramp)[1].confirmed_level == 1


def test_i11_long_hold_shares_one_allowance_among_misses_and_unknown_requests():
    stall = SearchTrial(TrialPurpose.IDLE_BEFORE, IDLE_LEVEL, 0.0, TrialOutcome.MISSED, has_stall=True)
    trials, choice = follow_script("rise 15, rise 20, rise 25, confirm 30", idle=[stall])
    assert (choice.purpose, choice.spent_misses) == (TrialPurpose.OUTLAST_STALLS, 0)
    trials.append(make_trial(RAMP, choice, "good", 4, missed=7, unknown=5))
    trials.append(make_trial(RAMP, choice, "invalid", 5, missed=9, unknown=300))
    assert choose_next_trial(RAMP, HOLD_S, trials).spent_misses == 7 + 5 + 9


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
    levels = tuple(replace(level, confirm_steps=rng.choice((1, 1, 3))) for level in ramp.levels)
    budget = rng.choice((None, None, 900 * levels[-1].value))
    ramp = replace(ramp, levels=levels, rules=replace(ramp.rules, load_budget=budget))
    weights = (rng.choice((5, 20, 60)), 0.3, 4, 1, 1, 1, 0.3, 1)
    trials = []
    while isinstance(choice := choose_next_trial(ramp, HOLD_S, trials), NextTrial):
        (result,) = rng.choices(tuple(RESULTS), weights)
        trials.append(make_trial(ramp, choice, result, len(trials)))
    return ramp, trials, choice


@pytest.fixture(scope="module")
def searches():
    return [search_randomly(seed) for seed in range(150)]


def test_no_level_runs_at_or_above_a_margin_again(searches):
    for ramp, trials, _ in searches:
        barred = len(ramp.levels)
        for trial in trials:
            assert trial.level < barred
            if trial.outcome is TrialOutcome.MARGIN:
                barred = trial.level
            if trial.margin_signal == LEADER_CHANGES_SIGNAL:
                barred = min(barred, max(1, trial.level - ramp.stride + 1))


def test_i4_no_rise_exceeds_the_growth_from_a_good_level(searches):
    for ramp, trials, _ in searches:
        allowed = ramp.levels[ramp.rules.first_level].value
        for trial in trials:
            assert trial.value <= allowed
            if trial.is_good:
                next_level = ramp.levels[min(trial.level + 1, len(ramp.levels) - 1)]
                allowed = max(allowed, trial.value * 1.25 * 1.02, next_level.value)


def test_i2_no_search_exceeds_its_ceiling_or_its_budgets(searches):
    for ramp, trials, _ in searches:
        assert all(0 <= trial.level < len(ramp.levels) for trial in trials)
        assert len(trials) <= ramp.max_steps
        used = sum(trial.value * compute_trial_s(trial.purpose, HOLD_S) for trial in trials)
        assert used <= (ramp.rules.load_budget or used)


def test_i12_answer_rests_on_full_confirmations_below_every_margin(searches):
    answered = [(ramp, trials, stop.confirmed_level) for ramp, trials, stop in searches if stop.confirmed_level]
    assert len(answered) > len(searches) / 3
    for ramp, trials, level in answered:
        at_level = [trial for trial in trials if trial.level == level]
        last_miss = max((trial.step for trial in at_level if trial.outcome is TrialOutcome.MISSED), default=-1)
        purposes = [trial.purpose for trial in at_level if trial.is_good and trial.step > last_miss]
        assert purposes.count(TrialPurpose.CONFIRM) >= ramp.levels[level].confirm_steps
        if any(trial.has_stall and trial.level <= level for trial in trials):
            assert purposes.count(TrialPurpose.OUTLAST_STALLS) == 5
        assert all(trial.level > level for trial in trials if trial.outcome is TrialOutcome.MARGIN)


def test_full_database_ends_the_search_instead_of_trying_a_lower_level():
    margin = Gate("etcd_db_size_bytes", Comparison.ABOVE, 2**30)
    ramp = replace(RAMP, rules=replace(RAMP.rules, margins=(margin,)))
    first = choose_next_trial(ramp, HOLD_S, ())
    trial = make_trial(ramp, first, "margin", 0, margin_signal=margin.signal, detail="the database is too large")
    stop = choose_next_trial(ramp, HOLD_S, (trial,))
    assert (stop.reason, stop.confirmed_level, stop.detail) == (RampStopReason.ETCD_SPACE, None, trial.detail)
