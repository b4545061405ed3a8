"""Choose the next trial of a capacity search, which finds the highest load that meets the objective.

Short trials rise and bisect, longer ones reproduce a miss, and only full-length ones give the answer. The search is
written as a generator that yields each trial and receives its result. `choose_next_trial` replays all results so far,
so it is a pure function (I9).
"""

import math
from collections.abc import Generator, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from stressor.common.search_results import (
    IDLE_LEVEL,
    SearchTrial,
    TrialOutcome,
    TrialPurpose,
    list_good_trials_since_miss,
)
from stressor.controller.leader_transfer import LEADER_CHANGES_SIGNAL
from stressor.controller.ramp import MAX_INVALID_STEPS, format_level
from stressor.controller.trial_limits import CONFIRMING_PURPOSES, STALL_STEPS, STEERING_PURPOSES, TRIES, compute_trial_s
from stressor.model import GateAction, Ramp, RampStop, RampStopReason, SearchRules

FALLBACK_LEVELS = (0, 1, 3, 7, 15, 31)
"""How far below the highest good level each confirmation is tried: down to a quarter of its load. A short trial passes
a slowly growing queue, and often falls between the stalls of a server that is short of CPU."""
MAX_UNTESTED_LEVELS = 1
"""Between the answer and the lowest bad level. With the default growth, they are then at most 10% apart. A search
that does not bisect has far coarser levels, and leaves none untested."""
_DESCENT_RISES = 3
"""Without a good level, the search goes down by this many rises, which about halves the load."""
_ROUNDING = 1.02
"""A load tool rounds its levels, so a full rise may be slightly more than the growth."""
_STOP_REASONS = {
    TrialOutcome.MISSED: RampStopReason.BRACKETED,
    TrialOutcome.MARGIN: RampStopReason.NEAR_GATE,
    TrialOutcome.INVALID: RampStopReason.INVALID_STEP,
}


@dataclass(frozen=True, slots=True)
class NextTrial:
    """`spent_misses` count against its allowance. `good` and `bad` are the levels that bound the answer so far."""

    level: int
    purpose: TrialPurpose
    spent_misses: int = 0
    good: int | None = None
    bad: int | None = None


_T = TypeVar("_T")
_Trials = Generator[NextTrial, SearchTrial, _T]


class _BudgetError(Exception):
    """The plan allows no further trial. The message says why."""

    reason = RampStopReason.STEP_LIMIT


class _EtcdSpaceError(_BudgetError):
    reason = RampStopReason.ETCD_SPACE


def choose_next_trial(ramp: Ramp, hold_s: float, trials: Sequence[SearchTrial]) -> NextTrial | RampStop:
    """Return the trial that follows `trials`, or the end of the search. `hold_s` is the phase's."""
    assert ramp.rules is not None
    idle = [trial for trial in trials if trial.level == IDLE_LEVEL]
    search = _Search(ramp, ramp.rules, hold_s, idle).run()
    try:
        next_trial = next(search)
        for trial in trials:
            if trial.level != IDLE_LEVEL:
                next_trial = search.send(trial)
    except StopIteration as end:
        stop: RampStop = end.value
        return stop
    return next_trial


def find_rise(ramp: Ramp, level: int) -> int:
    """Return the level that one rise from `level` reaches."""
    assert ramp.rules is not None
    highest_value = ramp.levels[level].value * (1 + ramp.rules.growth) * _ROUNDING
    target = min(level + ramp.stride, len(ramp.levels) - 1)
    while target > level + 1 and ramp.levels[target].value > highest_value:
        target -= 1
    return target


def list_rises(ramp: Ramp) -> list[int]:
    """Return the levels of a search in which all are good, from the first to the ceiling."""
    assert ramp.rules is not None
    levels = [ramp.rules.first_level]
    while levels[-1] < len(ramp.levels) - 1:
        levels.append(find_rise(ramp, levels[-1]))
    return levels


@dataclass(slots=True)
class _Search:
    """`good` is the highest good level so far. `lowest_bad` is the trial that ruled out its level and all above it.
    `top` is the ceiling, or the level that the load could not reach. `highest_safe` is lower after an election."""

    ramp: Ramp
    rules: SearchRules
    hold_s: float
    trials: list[SearchTrial]
    good: int | None = None
    lowest_bad: SearchTrial | None = None
    confirmed: int | None = None
    shortfalls: list[SearchTrial] = field(default_factory=list)
    top: int = field(init=False)
    highest_safe: int = field(init=False)

    def __post_init__(self) -> None:
        self.top = self.highest_safe = len(self.ramp.levels) - 1

    @property
    def lowest_barred(self) -> int:
        """The lowest level that may not run."""
        barred = min(self.top, self.highest_safe) + 1
        return barred if self.lowest_bad is None else min(barred, self.lowest_bad.level)

    def run(self) -> _Trials[RampStop]:
        try:
            yield from self._find_highest_good_level()
            if self.good is not None:
                yield from self._confirm_at_or_below(self.good)
        except _BudgetError as error:
            if self.confirmed is None:
                return RampStop(error.reason, str(error))
        return self._conclude()

    def _find_highest_good_level(self) -> _Trials[None]:
        """Rise, bisect below a level that missed, and reproduce that miss. If it does not recur, rise again."""
        suspects: list[int] = []
        while True:
            lower = -1 if self.good is None else self.good
            upper = min((*suspects, self.lowest_barred))
            if upper - lower > 1:
                level, purpose = self._choose_level_below(upper)
                trial = yield from self._measure(level, purpose)
                if trial.outcome is TrialOutcome.MISSED:
                    suspects.append(level)
            elif upper < self.lowest_barred:
                suspects.remove(upper)
                yield from self._measure_until_good(upper, TrialPurpose.REPRODUCE)
            else:
                return

    def _choose_level_below(self, upper: int) -> tuple[int, TrialPurpose]:
        has_upper_bound = upper <= self.top
        if self.good is None and has_upper_bound:
            return max(0, upper - _DESCENT_RISES * self.ramp.stride), TrialPurpose.BISECT
        rise = self.rules.first_level if self.good is None else find_rise(self.ramp, self.good)
        if self.good is not None and has_upper_bound:
            return min((self.good + upper) // 2, rise), TrialPurpose.BISECT
        # No rise follows the ceiling, so it is confirmed at once. That saves filling a large node twice.
        return rise, TrialPurpose.CONFIRM if rise == self.top else TrialPurpose.RISE

    def _confirm_at_or_below(self, highest_good: int) -> _Trials[None]:
        for distance in FALLBACK_LEVELS:
            level = max(0, min(highest_good - distance, self._find_highest_fallback()))
            if self.confirmed is None and level < self.lowest_barred:
                yield from self._confirm(level)
        yield from self._close_gap()

    def _find_highest_fallback(self) -> int:
        """Return the highest level that may be confirmed while none is.

        A signal that neared its gate at a load that had been good does not follow the load closely, so the next lower
        level could fire the gate. The search goes a whole rise lower, and returns only by way of confirmations.
        """
        bad = self.lowest_bad
        if bad is None or not bad.margin_signal:
            return self.highest_safe
        was_good = any(trial.is_good and trial.level >= bad.level for trial in self.trials)
        return min(self.highest_safe, bad.level - self.ramp.stride) if was_good else self.highest_safe

    def _close_gap(self) -> _Trials[None]:
        """Bisect from the confirmed level up to the lowest bad one.

        The hold after stalls takes as long as five confirmations, so only the highest level that passes gets it.
        """
        max_untested = MAX_UNTESTED_LEVELS if self.ramp.stride > 1 else 0
        while self.confirmed is not None:
            candidates = range(self.confirmed, self.lowest_barred)
            highest = max(filter(self._has_all_confirmations, candidates), default=self.confirmed)
            if self.lowest_barred - highest > max_untested + 1:
                level = (highest + self.lowest_barred) // 2
                has_passed = yield from self._pass_confirmations(level)
                if has_passed and not self._may_stall(level):
                    self.confirmed = level
            elif highest > self.confirmed:
                yield from self._confirm(highest)
            else:
                return

    def _confirm(self, level: int) -> _Trials[None]:
        if not (yield from self._pass_confirmations(level)):
            return
        if self._may_stall(level) and not (yield from self._outlast_stalls(level)):
            return
        self.confirmed = level

    def _pass_confirmations(self, level: int) -> _Trials[bool]:
        while not self._has_all_confirmations(level):
            if not (yield from self._measure_until_good(level, TrialPurpose.CONFIRM)):
                return False
        return True

    def _has_all_confirmations(self, level: int) -> bool:
        good_trials = list_good_trials_since_miss(self.trials, level)
        confirmations = sum(trial.purpose is TrialPurpose.CONFIRM for trial in good_trials)
        return confirmations >= self.ramp.levels[level].confirm_steps

    def _may_stall(self, level: int) -> bool:
        for trial in self.trials:
            # A stall that failed a higher level's confirmation may have nothing to do with the load. The search would
            # then go lower until one confirmation falls between two stalls, and pass a cluster without capacity.
            has_failed_confirmation = trial.purpose in CONFIRMING_PURPOSES and trial.outcome is TrialOutcome.MISSED
            if trial.has_stall and (trial.level <= level or has_failed_confirmation):
                return True
        return False

    def _outlast_stalls(self, level: int) -> _Trials[bool]:
        """A confirmation can fall between two stalls. Hold for longer, and count all misses together."""
        for _ in range(STALL_STEPS):
            trial = yield from self._measure(level, TrialPurpose.OUTLAST_STALLS)
            if not trial.is_good:
                self._rule_out(trial)
                return False
        return True

    def _count_spent_misses(self, level: int, purpose: TrialPurpose) -> int:
        """The long hold's steps share one allowance. An unknown request in a step that counts is a miss (I11)."""
        if purpose is not TrialPurpose.OUTLAST_STALLS:
            return 0
        spent = 0
        for trial in self.trials:
            if trial.level == level and trial.purpose is purpose:
                spent += trial.missed + (trial.unknown if trial.is_good else 0)
        return spent

    def _measure_until_good(self, level: int, purpose: TrialPurpose) -> _Trials[bool]:
        """Rule the level out at its second miss with this purpose."""
        while True:
            trial = yield from self._measure(level, purpose)
            if trial.is_good:
                return True
            earlier = (other for other in self.trials if (other.level, other.purpose) == (level, purpose))
            misses = sum(other.outcome is TrialOutcome.MISSED for other in earlier)
            if trial.outcome is not TrialOutcome.MISSED or misses >= TRIES:
                self._rule_out(trial)
                return False

    def _measure(self, level: int, purpose: TrialPurpose) -> _Trials[SearchTrial]:
        """Run one trial. Repeat it if it was invalid, or if a short one did not reach its level."""
        for _ in range(MAX_INVALID_STEPS):
            self._check_budget(level, purpose)
            bad = None if self.lowest_bad is None else self.lowest_bad.level
            trial = yield NextTrial(level, purpose, self._count_spent_misses(level, purpose), self.good, bad)
            self.trials.append(trial)
            # One late pod is a large share of a short trial, and a shortfall ends the rise for good.
            is_doubtful = trial.is_good and bool(trial.shortfall) and purpose in STEERING_PURPOSES
            if trial.outcome is not TrialOutcome.INVALID and not is_doubtful:
                break
        if any(gate.signal == trial.margin_signal and gate.action is GateAction.STOP for gate in self.rules.margins):
            # etcd's database does not shrink when the load ends, so a lower level would only fill it further.
            raise _EtcdSpaceError(trial.detail)
        if trial.margin_signal == LEADER_CHANGES_SIGNAL:
            # The next election fires a gate without any warning, so the search keeps well below this level.
            rises = _DESCENT_RISES if self.good is None else 1
            self.highest_safe = min(self.highest_safe, max(0, level - rises * self.ramp.stride))
        if trial.is_good:
            self.good = max(level, self.good or 0)
            if trial.shortfall:
                self.top = min(self.top, level)
                self.shortfalls.append(trial)
        elif trial.outcome is not TrialOutcome.MISSED:
            # After a margin, a repeat could fire the gate. Above a level that cannot be measured, nothing is safe (I4).
            self._rule_out(trial)
        return trial

    def _rule_out(self, trial: SearchTrial) -> None:
        if self.lowest_bad is None or trial.level < self.lowest_bad.level:
            self.lowest_bad = trial
        below = [other.level for other in self.trials if other.is_good and 0 <= other.level < self.lowest_barred]
        self.good = max(below, default=None)

    def _check_budget(self, level: int, purpose: TrialPurpose) -> None:
        steps = [trial for trial in self.trials if trial.level != IDLE_LEVEL]
        if len(steps) >= self.ramp.max_steps:
            raise _BudgetError(f"all {len(steps)} planned steps were used")
        used = sum(trial.value * compute_trial_s(trial.purpose, self.hold_s) for trial in steps)
        needed = self.ramp.levels[level].value * compute_trial_s(purpose, self.hold_s)
        budget = math.inf if self.rules.load_budget is None else self.rules.load_budget
        if used + needed > budget:
            raise _BudgetError(f"a step at {format_level(self.ramp, level)} would exceed the plan's budget of writes")

    def _conclude(self) -> RampStop:
        bad = self.lowest_bad
        if self.confirmed is None:
            assert bad is not None
            detail = f"at {format_level(self.ramp, bad.level)}, {bad.detail}"
            if bad.level > 0:
                return RampStop(RampStopReason.UNCONFIRMED, f"no level could be confirmed; {detail}", None, bad.step)
            return RampStop(_STOP_REASONS[bad.outcome], f"the lowest level is not good: {detail}", None, bad.step)
        for trial in reversed(self.shortfalls):
            if self.confirmed >= trial.level:
                return RampStop(RampStopReason.SHORTFALL, trial.shortfall, self.confirmed, trial.step)
        if bad is None:
            return RampStop(RampStopReason.CEILING, "it reached its ceiling", self.confirmed)
        detail = f"at {format_level(self.ramp, bad.level)}, {bad.detail}"
        return RampStop(_STOP_REASONS[bad.outcome], detail, self.confirmed, bad.step)
