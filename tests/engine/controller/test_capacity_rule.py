"""The rule that chooses a capacity search's trials, on scripted and on random outcomes."""

import random
from dataclasses import replace
from itertools import pairwise

import pytest

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.plans import Ramp, RampLevel, RampStopReason, SearchRules
from stressor.base.model.signals import Comparison, Gate
from stressor.engine.controller.capacity.rule import NextTrial, choose_next_trial
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.lab.simulation.capacity_runs import make_cpu_search, make_memory_search
from tests.support.capacity_plans import make_api_search

HOLD_S = 120.0
LEVELS = tuple(RampLevel(100 * 1.25 ** (level / 5), {"level": level}) for level in range(31))
RAMP = Ramp("requests/s", LEVELS, 5, 40, rules=SearchRules(0.25, first_level=15))
FILL = make_memory_search(16).ramp
RATE = replace(RAMP, rules=replace(RAMP.rules, is_rate=True, backlog_metric="latency_s"))
SERVERS = ("a", "b", "c")
PRICE_S = 18
IDLE = SearchTrial(TrialPurpose.IDLE_BEFORE, IDLE_LEVEL, 0.0, TrialOutcome.GOOD, sent=110)
RESULTS = {
    "good": {"outcome": TrialOutcome.GOOD},
    "one": {"outcome": TrialOutcome.GOOD, "total_missed": 1},
    "few": {"outcome": TrialOutcome.GOOD, "total_missed": 6},
    "short": {"outcome": TrialOutcome.GOOD, "shortfall": "the generator fell behind"},
    "saturated": {"outcome": TrialOutcome.GOOD, "shortfall": "the API fell behind", "is_saturated": True},
    "missed": {"outcome": TrialOutcome.MISSED, "total_missed": 9},
    "stalled": {
        "outcome": TrialOutcome.MISSED,
        "total_missed": 9,
        "held_s": 10,
        "has_stall": True,
        "is_transient": True,
    },
    "overloaded": {"outcome": TrialOutcome.MISSED},
    "margin": {"outcome": TrialOutcome.MARGIN},
    "fsync": {
        "outcome": TrialOutcome.MARGIN,
        "margin_signal": "etcd_wal_fsync_p99_s",
        "is_transient": True,
        "held_s": 0,
    },
    "election": {"outcome": TrialOutcome.MARGIN, "margin_signal": LEADER_CHANGES_SIGNAL},
    "invalid": {"outcome": TrialOutcome.INVALID, "held_s": 0},
}


def make_trial(ramp, choice, result, step, **changes):
    value = ramp.levels[choice.level].value
    served = 0.88 * value if "shortfall" in RESULTS[result] else value
    trial = SearchTrial(choice.purpose, choice.level, value, TrialOutcome.GOOD, held_s=choice.length_s, step=step)
    trial = replace(trial, **{"achieved": served, "total_missed": 0, **RESULTS[result], **changes})
    return replace(trial, credit=trial.credit or dict.fromkeys(SERVERS, trial.held_s - PRICE_S * trial.total_missed))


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
UP_TO_20 = "rise 15, rise 20, rise 25 missed, rise 25 missed"
SATURATED = "rise 15, rise 20, rise 25 saturated, rise 25 saturated"
SCRIPTS = {
    "ceiling": (RAMP, "rise 15, rise 20, rise 25, confirm 30", "ceiling", 30),
    "ceiling of a rate": (RATE, "rise 15, rise 20, rise 25, rise 30, confirm 30", "ceiling", 30),
    "second miss": (RAMP, f"{UP_TO_20}, confirm 20", "bracketed", 20),
    "stray miss": (RAMP, "rise 15, rise 20 missed, rise 20, rise 25, confirm 30", "ceiling", 30),
    "stray shortfall": (RAMP, "rise 15, rise 20 short, rise 20, rise 25, confirm 30", "ceiling", 30),
    "saturation": (RATE, f"{SATURATED}, confirm 20", "saturated", 20),
    "hold falls behind": (RATE, f"{SATURATED}, confirm 20 saturated", "saturated", 20),
    "slow generator": (RATE, "rise 15, rise 20 short, rise 20 short, confirm 15", "shortfall", 15),
    "one miss": (RAMP, f"{UP_TO_20}, confirm 20 one, confirm 20", "bracketed", 20),
    "steady misses": (RAMP, f"{UP_TO_20}, confirm 20 missed, confirm 15, confirm 15", "bracketed", 15),
    "limit of the load": (RAMP, f"{UP_TO_20}, confirm 20 overloaded, confirm 15", "bracketed", 15),
    "one stall": (RAMP, f"{UP_TO_20}, confirm 20 stalled" + ", confirm 20" * 3, "bracketed", 20),
    "three stalls": (RAMP, UP_TO_20 + ", confirm 20 stalled" * 3 + ", confirm 15" * 2, "bracketed", 15),
    "nearly the objective": (RAMP, UP_TO_20 + ", confirm 20 few" * 5 + ", confirm 15" * 2, "bracketed", 15),
    "one slow fsync": (RAMP, "rise 15, rise 20 fsync, rise 20, rise 25, confirm 30", "ceiling", 30),
    "second slow fsync": (RAMP, "rise 15 fsync, rise 15, rise 20 fsync, confirm 15", "near_gate", 15),
    "slow fsync after a miss": (RAMP, "rise 15, rise 20 missed, rise 20 fsync, confirm 15", "near_gate", 15),
    "slow fsync in a hold": (RAMP, f"{UP_TO_20}, confirm 20 fsync, confirm 20", "bracketed", 20),
    "slow fsync under disk load": (DISK, "rise 15, rise 20 fsync, confirm 15", "near_gate", 15),
    "other margin": (RATE, "rise 15, rise 20 margin, confirm 15", "near_gate", 15),
    "election while confirming": (RAMP, f"{UP_TO_20}, confirm 20 election, confirm 15", "near_gate", 15),
    "election at the first level": (RAMP, "rise 15 election, rise 0, confirm 0", "near_gate", 0),
    "first level is bad": (RAMP, "rise 15 margin, rise 0, rise 5, rise 10, confirm 10", "near_gate", 10),
    "lowest level is bad": (RAMP, "rise 15 margin, rise 0 missed, rise 0 missed", "bracketed", None),
    "nothing is measured": (RAMP, "rise 15 invalid, " * 2 + "rise 0 invalid, " * 2, "invalid_step", None),
    "a hold is not measured": (FILL, "confirm 7 invalid, confirm 7 invalid, confirm 6", "invalid_step", 6),
    "one fill": (FILL, "confirm 7", "ceiling", 7),
    "fill with a shortage": (FILL, "confirm 7 short", "shortfall", 7),
    "fill that misses": (FILL, "confirm 7 missed, confirm 6 margin, confirm 5, confirm 5", "near_gate", 5),
    "no fill is good": (FILL, ", ".join(f"confirm {level} margin" for level in range(7, -1, -1)), "near_gate", None),
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_scripted_outcomes_give_the_expected_trials_and_end(name):
    ramp, script, reason, level = SCRIPTS[name]
    _, stop = follow_script(script, ramp)
    assert (stop.reason, stop.confirmed_level) == (reason, level)


@pytest.mark.parametrize(
    ("script", "length_s", "needs_watch"),
    [
        ("confirm 7 one", 30, False),
        ("confirm 7 stalled, confirm 7, confirm 7", 32, False),
        ("confirm 7 missed", 120, True),
        ("confirm 7 missed, confirm 6", 120, False),
        ("confirm 7 margin", 120, False),
    ],
)
def test_next_hold_earns_what_is_lacking_and_a_miss_is_followed_by_a_watch(script, length_s, needs_watch):
    _, choice = follow_script(script, FILL)
    assert (choice.length_s, choice.needs_watch) == (length_s, needs_watch)


def test_search_that_runs_alone_holds_for_300_s():
    trials = []
    while isinstance(choice := choose_next_trial(FILL, HOLD_S, trials, is_alone=True), NextTrial):
        trials.append(make_trial(FILL, choice, "good", len(trials)))
    assert ([trial.held_s for trial in trials], choice.confirmed_level) == ([120, 120, 60], 7)


def test_search_gives_up_after_eight_levels():
    levels = tuple(RampLevel(100 * 1.25 ** (level / 5), {"level": level}) for level in range(41))
    ramp = replace(RAMP, levels=levels, rules=SearchRules(0.25, first_level=39))
    script = "rise 39, " + ", ".join(f"confirm {level} missed" for level in range(40, 0, -5))
    _, stop = follow_script(script, ramp)
    assert (stop.reason, stop.confirmed_level) == (RampStopReason.UNCONFIRMED, None)


@pytest.mark.parametrize(("tries", "mean"), [((288, 212), 250), ((220, 200), 210), ((110, 90), 0.8 * 244)])
def test_confirmation_rests_on_the_mean_of_both_saturated_tries(tries, mean):
    """The good rise before them served 244, which limits how far a collapse under overload lowers the answer."""
    trials, choice = follow_script("rise 15, rise 20", RATE)
    trials += [make_trial(RATE, choice, "saturated", 2 + number, achieved=rate) for number, rate in enumerate(tries)]
    assert LEVELS[choose_next_trial(RATE, HOLD_S, trials).level].value == pytest.approx(0.9 * mean, rel=0.03)


def test_i12_level_fails_if_one_server_misses_although_all_together_earn_their_credit():
    trials, choice = [], choose_next_trial(FILL, HOLD_S, ())
    while choice.level == 7:
        credit = dict.fromkeys("abcd", choice.length_s) | {"e": -2 * choice.length_s}
        trials.append(make_trial(FILL, choice, "one", len(trials), credit=credit))
        choice = choose_next_trial(FILL, HOLD_S, trials)
    assert (len(trials), choice.level, choice.needs_watch) == (2, 6, True)


def test_fill_that_misses_on_its_way_goes_below_what_it_reached():
    first = choose_next_trial(FILL, HOLD_S, ())
    trial = make_trial(FILL, first, "missed", 0, achieved=0.7 * FILL.levels[-1].value)
    assert choose_next_trial(FILL, HOLD_S, [trial]).level == 4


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
    ramp = rng.choice((make_cpu_search(rng.choice((2, 128))).ramp, make_api_search().ramp, FILL))
    budget = rng.choice((None, None, 900 * ramp.levels[-1].value))
    ramp = replace(ramp, rules=replace(ramp.rules, load_budget=budget))
    weights = (rng.choice((5, 20, 60)), 3, 1, 0.3, 0.3, 3, 1, 1, 1, 1, 0.3, 1)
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
        for trial in trials:
            assert trial.value <= allowed
            if trial.is_good:
                next_level = ramp.levels[min(trial.level + 1, len(ramp.levels) - 1)]
                allowed = max(allowed, trial.value * 1.25 * 1.02, next_level.value)


def test_i2_no_search_exceeds_its_ceiling_or_its_budgets(searches):
    for ramp, trials, _ in searches:
        assert all(0 <= trial.level < len(ramp.levels) for trial in trials)
        assert len(trials) <= ramp.max_steps
        used = sum(trial.value * trial.held_s for trial in trials)
        assert used <= (ramp.rules.load_budget or used)


def test_i12_answer_rests_on_full_confirmations_below_every_margin(searches):
    answered = [(ramp, trials, stop.confirmed_level) for ramp, trials, stop in searches if stop.confirmed_level]
    assert len(answered) > len(searches) / 3
    for _, trials, level in answered:
        holds = [trial for trial in trials if (trial.level, trial.purpose) == (level, TrialPurpose.CONFIRM)]
        assert holds[-1].is_good
        assert sum(hold.held_s - PRICE_S * hold.total_missed for hold in holds) >= HOLD_S
        margins = [trial for trial in trials if trial.outcome is TrialOutcome.MARGIN]
        assert all(trial.level > level or trial is find_retried_margin(trials) for trial in margins)


def test_full_database_ends_the_search_instead_of_trying_a_lower_level():
    margin = Gate("etcd_db_size_bytes", Comparison.ABOVE, 2**30)
    ramp = replace(RAMP, rules=replace(RAMP.rules, margins=(margin,)))
    first = choose_next_trial(ramp, HOLD_S, ())
    trial = make_trial(ramp, first, "margin", 0, margin_signal=margin.signal, detail="the database is too large")
    stop = choose_next_trial(ramp, HOLD_S, (trial,))
    assert (stop.reason, stop.confirmed_level, stop.detail) == (RampStopReason.ETCD_SPACE, None, trial.detail)
