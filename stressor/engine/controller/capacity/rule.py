"""Choose the next trial of a capacity search, which finds the highest load that meets the objective.

Short trials rise until the cluster falls behind, and a full-length one confirms a level below that. The search is
written as a generator that yields each trial and receives its result. `choose_next_trial` replays all results so far,
so it is a pure function (I9).
"""

import math
from collections.abc import Generator, Sequence
from dataclasses import dataclass, field
from statistics import mean

from stressor.base.common.search_results import (
    IDLE_LEVEL,
    SearchTrial,
    TrialOutcome,
    TrialPurpose,
    list_good_trials_since_miss,
)
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective, Ramp, RampStop, RampStopReason, SearchRules
from stressor.base.model.signals import GateAction
from stressor.engine.controller.capacity.levels import format_level
from stressor.engine.controller.capacity.trial_limits import TRIES, compute_trial_s, get_provable_share
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL

SERVED_SHARE = 0.9
"""Of the measured throughput. A queue needs this much spare capacity to stay short."""
RETREAT_SHARES = (0.85, 0.85, 0.7, 0.5)
"""Of the level that was not confirmed, for each further try. Together they go down to a quarter of the load."""
FILL_RETREAT_SHARE = 0.75
"""Of the memory or the pods that a fill had reached when it missed."""
MAX_EXTRA_HOLDS = 2
"""A search in which several trials missed, or too many requests in all, holds its level up to this many more times."""
MAX_HOLDS_IN_A_ROW = 2
"""Kubernetes compacts etcd every five minutes, which stalls a slow disk. Three holds never fit between two of those."""
LARGE_RISE_HEADROOM = 10
"""A large rise follows only a rise whose p99 met the objective this many times over."""
_DESCENT_RISES = 3
"""Without a good level, the search goes down by this many rises, which about halves the load."""
_ROUNDING = 1.02
"""A load tool rounds its levels, so one may be slightly above the amount that it stands for."""
_STOP_REASONS = {
    TrialOutcome.GOOD: RampStopReason.SHORTFALL,
    TrialOutcome.MISSED: RampStopReason.BRACKETED,
    TrialOutcome.MARGIN: RampStopReason.NEAR_GATE,
    TrialOutcome.INVALID: RampStopReason.INVALID_STEP,
}


@dataclass(frozen=True, slots=True)
class NextTrial:
    """`good` and `bad` are the levels that bound the answer so far."""

    level: int
    purpose: TrialPurpose
    good: int | None = None
    bad: int | None = None


type _Trials[T] = Generator[NextTrial, SearchTrial, T]


class _SearchEndError(Exception):
    """No further trial may run. The message says why."""

    def __init__(self, reason: RampStopReason, detail: str) -> None:
        super().__init__(detail)
        self.reason = reason


def choose_next_trial(
    ramp: Ramp, hold_s: float, trials: Sequence[SearchTrial], objective: Objective = DEFAULT_OBJECTIVE
) -> NextTrial | RampStop:
    """Return the trial that follows `trials`, or the end of the search. `hold_s` and `objective` are the phase's."""
    assert ramp.rules is not None
    idle = [trial for trial in trials if trial.level == IDLE_LEVEL]
    search = _Search(ramp, ramp.rules, hold_s, objective, idle).run()
    try:
        next_trial = next(search)
        for trial in trials:
            if trial.level != IDLE_LEVEL:
                next_trial = search.send(trial)
    except StopIteration as end:
        stop: RampStop = end.value
        return stop
    return next_trial


def is_fill(ramp: Ramp) -> bool:
    """Memory and pods pass every lower level on the way to their ceiling, so they start there."""
    return ramp.stride == 1


def find_rise(ramp: Ramp, level: int, size: int = 1) -> int:
    """Return the level that one rise from `level` reaches, if it adds `size` times the growth."""
    assert ramp.rules is not None
    highest_value = ramp.levels[level].value * (1 + size * ramp.rules.growth) * _ROUNDING
    target = min(level + size * ramp.stride, len(ramp.levels) - 1)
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


def list_good_rises(trials: Sequence[SearchTrial]) -> list[SearchTrial]:
    return [trial for trial in trials if trial.purpose is TrialPurpose.RISE and trial.is_good]


def _has_miss_or_margin(trial: SearchTrial) -> bool:
    """A trial can be good although the API stalled, because it allows a few misses."""
    return trial.outcome in (TrialOutcome.MISSED, TrialOutcome.MARGIN) or trial.has_stall


def _find_level_at_most(ramp: Ramp, amount: float) -> int:
    """Return the lowest level if all are higher."""
    return max((index for index, level in enumerate(ramp.levels) if level.value <= amount * _ROUNDING), default=0)


@dataclass(slots=True)
class _Search:
    """`limit` is the trial that keeps the search from going higher. `retried` are the outcomes that have had their one
    more try after a stall. `failed_large_rise` is the level of one that was not good."""

    ramp: Ramp
    rules: SearchRules
    hold_s: float
    objective: Objective
    trials: list[SearchTrial]
    limit: SearchTrial | None = None
    confirmed: int | None = None
    failed_large_rise: int | None = None
    retried: set[TrialOutcome] = field(default_factory=set)

    def run(self) -> _Trials[RampStop]:
        try:
            level = yield from self._rise()
            if level is not None:
                yield from self._confirm_at_or_below(level)
            yield from self._recheck_throughput()
        except _SearchEndError as error:
            if self.confirmed is None:
                return RampStop(error.reason, str(error))
        return self._conclude()

    def _rise(self) -> _Trials[int | None]:
        """Return the level to confirm, or None if even the lowest is not good."""
        level = self.rules.first_level
        good = None
        while True:
            if level == len(self.ramp.levels) - 1 and not self.rules.is_rate:
                return level  # No rise follows the ceiling, and there is no throughput to measure.
            trial = yield from self._measure(level, TrialPurpose.RISE)
            if trial.is_good and trial.shortfall:
                self.limit = trial
                return min(level, _find_level_at_most(self.ramp, SERVED_SHARE * self._estimate_throughput(level)))
            if trial.is_good:
                good = yield from self._rise_fast(trial)
                level = self._find_usual_rise(good)
                if level == good:
                    return good
            else:
                self.limit = trial
                if good is not None and trial.margin_signal == LEADER_CHANGES_SIGNAL:
                    return max(0, min(good, level - self.ramp.stride))
                if good is not None or level == 0:
                    return good
                level = max(0, level - _DESCENT_RISES * self.ramp.stride)

    def _rise_fast(self, good: SearchTrial) -> _Trials[int]:
        """Make large rises while they are safe, and return the last good level. One that fails gets its second try
        from a usual rise below it."""
        while self._may_rise_further(good):
            level = find_rise(self.ramp, good.level, 2)
            if level == len(self.ramp.levels) - 1 or level == find_rise(self.ramp, good.level):
                break  # The trial at the ceiling may be a confirmation, which is repeated after a stall.
            trial = yield from self._run_trial(level, TrialPurpose.RISE)
            if self._has_passed(trial):
                good = trial
                continue
            self.failed_large_rise = level
            if trial.outcome is TrialOutcome.MARGIN and self._may_retry(trial):
                self.retried.add(trial.outcome)
            elif trial.outcome is TrialOutcome.MARGIN:
                self.limit = trial
        return good.level

    def _find_usual_rise(self, good: int) -> int:
        """Return the next level, or `good` if the search may not rise."""
        level, failed = find_rise(self.ramp, good), self.failed_large_rise
        if failed is not None and good < failed:
            below = failed - self.ramp.stride
            level = min(level, below if good < below else failed)
        if self.limit is None:
            return level
        if self.limit.margin_signal == LEADER_CHANGES_SIGNAL:
            return good  # The next election fires a gate without any warning.
        # After a margin, a confirmation must be a whole rise lower.
        return max(good, min(level, self.limit.level - self.ramp.stride))

    def _may_rise_further(self, rise: SearchTrial) -> bool:
        """A large rise must not overshoot into a gate, so there must be no sign of a limit so far."""
        if not self.rules.has_large_rises or rise.p99_s is None:
            return False
        for trial in self.trials:
            if _has_miss_or_margin(trial) or (trial.level != IDLE_LEVEL and not self._has_passed(trial)):
                return False
        return rise.p99_s * LARGE_RISE_HEADROOM <= self.objective.within_s

    def _estimate_throughput(self, level: int) -> float:
        """Average the tries of the level that fell behind. The best short trial often served more than a hold can."""
        rises = list_good_rises(self.trials)
        served = mean(trial.achieved or 0.0 for trial in rises if trial.level == level)
        # An overload can lower the throughput. That must cost the answer no more than one rise.
        return max(served, max(trial.achieved or 0.0 for trial in rises) / (1 + self.rules.growth))

    def _confirm_at_or_below(self, level: int) -> _Trials[None]:
        failure = yield from self._confirm(level)
        for share in RETREAT_SHARES:
            if failure is None or not self._can_lower_level_help(failure):
                return
            failure = yield from self._confirm(self._choose_lower_level(failure, share))

    def _can_lower_level_help(self, failure: SearchTrial) -> bool:
        """A lower cap changes nothing on a node that started no pods, unless the API was the reason."""
        has_load_only_failed = failure.outcome is not TrialOutcome.MARGIN and not failure.total_missed
        if self.rules.is_self_paced and has_load_only_failed and not failure.achieved:
            return False
        return failure.level > 0

    def _choose_lower_level(self, failure: SearchTrial, share: float) -> int:
        amount = share * failure.value
        if is_fill(self.ramp):
            # Killed load reports no size. If it never reached its hold, the next level could overshoot as far.
            assumed = failure.value if failure.held_s else FILL_RETREAT_SHARE * failure.value
            amount = FILL_RETREAT_SHARE * (failure.achieved or assumed)
        elif failure.is_saturated and failure.achieved:
            # A whole hold has now measured the throughput, and a level above this would fall behind again.
            amount = min(amount, SERVED_SHARE * failure.achieved)
        level = _find_level_at_most(self.ramp, amount)
        # A signal that neared its gate at a load that had been good may do so just below it too, and fire the gate.
        least_drop = self.ramp.stride if failure.outcome is TrialOutcome.MARGIN else 1
        return max(0, min(level, failure.level - least_drop))

    def _confirm(self, level: int) -> _Trials[SearchTrial | None]:
        """Hold the level until it is confirmed. Otherwise return the trial that failed."""
        while True:
            trial = yield from self._measure(level, TrialPurpose.CONFIRM)
            self._record_limit(trial)
            if not self._has_passed(trial):
                return trial
            good_trials = list_good_trials_since_miss(self.trials, level)
            in_a_row = sum(other.purpose is TrialPurpose.CONFIRM for other in good_trials)
            # A lower level follows only a failure, so every earlier hold had at least this load.
            in_all = sum(other.purpose is TrialPurpose.CONFIRM and self._has_passed(other) for other in self.trials)
            needed = 1 + self._count_extra_holds()
            if in_all < needed or in_a_row < min(needed, MAX_HOLDS_IN_A_ROW):
                continue
            excess = self._describe_excess_misses(level)
            if not excess:
                self.confirmed = level
                return None
            if in_a_row > MAX_EXTRA_HOLDS:
                raise _SearchEndError(RampStopReason.UNCONFIRMED, excess)

    def _record_limit(self, confirmation: SearchTrial) -> None:
        """A small shortfall shows less about the cause than the saturation that ended the rise."""
        was_saturated = self.limit is not None and self.limit.is_saturated
        if not confirmation.is_good or (confirmation.shortfall and not was_saturated):
            self.limit = confirmation

    def _count_extra_holds(self) -> int:
        """One miss decides nothing. But with several tries, a confirmation can fall between the stalls of a cluster
        that has no capacity at all, so each further miss or margin needs one more good hold. A stall is not always
        recognised as one, so all count. Those that the load caused must not cost many holds, so the count has a limit.
        Trials that a stall ended have no limit."""
        misses = sum(_has_miss_or_margin(trial) for trial in self.trials)
        stalls = sum(trial.has_stall and not trial.is_good for trial in self.trials)
        return max(0, min(misses - 1, MAX_EXTRA_HOLDS), stalls - 1)

    def _describe_excess_misses(self, level: int) -> str:
        """Describe how the trials up to `level` together miss the objective between stalls, or return "".

        One hold has too few requests to each server to show that a single one misses a few percent.
        """
        sent = missed = 0
        for trial in self.trials:
            if trial.level <= level and not trial.has_stall and not trial.is_pace_suspected:
                sent += trial.sent
                missed += trial.missed
        allowed_share = 1 - get_provable_share(self.objective)
        if missed <= max(1, allowed_share * sent):
            return ""
        return (
            f"up to {format_level(self.ramp, level)}, {missed} of {sent} requests missed on the worst server of each"
            f" trial (limit {allowed_share * 100:.3g}%)"
        )

    def _recheck_throughput(self) -> _Trials[None]:
        """Repeat the highest good rise, to show how far the limit has moved since."""
        if self.confirmed is None or self.limit is None or not self.rules.is_rate:
            return
        # After a margin, a higher load could fire the gate. Where nothing could be measured, nothing is safe (I4).
        last_outcomes = {(trial.level, trial.purpose): trial.outcome for trial in self.trials}
        has_margin = TrialOutcome.MARGIN in last_outcomes.values()
        if has_margin or self.limit.outcome is TrialOutcome.INVALID:
            return
        highest_rise = max(trial.level for trial in list_good_rises(self.trials))
        # The confirmation has measured its own level, and more than twice that load would be a jump into an overload.
        if 0 < highest_rise - self.confirmed <= _DESCENT_RISES * self.ramp.stride:
            yield from self._run_trial(highest_rise, TrialPurpose.RECHECK)

    def _has_passed(self, trial: SearchTrial) -> bool:
        if not trial.shortfall:
            return trial.is_good
        # Requests that a bounded generator could not send would have queued at a real client. Any other load is
        # confirmed at the size that it reached, unless a stall kept it from more.
        return trial.purpose is TrialPurpose.CONFIRM and not self.rules.backlog_metric and not trial.is_transient

    def _measure(self, level: int, purpose: TrialPurpose) -> _Trials[SearchTrial]:
        """Run a trial, and repeat it where one result must not decide. Return the last."""
        tries = 1 if purpose is TrialPurpose.RISE and level == self.failed_large_rise else 0
        while True:
            trial = yield from self._run_trial(level, purpose)
            if self._has_passed(trial):
                return trial
            is_short_and_safe = purpose is TrialPurpose.RISE and trial.outcome is not TrialOutcome.MARGIN
            if is_short_and_safe or trial.outcome is TrialOutcome.INVALID:
                tries += 1
                if tries >= TRIES:
                    return trial
            elif purpose is TrialPurpose.RISE and tries:
                return trial  # A margin at a level that has just failed is no coincidence.
            elif self._may_retry(trial):
                self.retried.add(trial.outcome)
            else:
                return trial

    def _may_retry(self, trial: SearchTrial) -> bool:
        """One stall or slow fsync is no limit. But a repeated margin could fire the gate, so that is risked once."""
        if trial.outcome is TrialOutcome.MARGIN and self.rules.has_final_margins:
            return False
        return (trial.is_transient or trial.is_pace_suspected) and trial.outcome not in self.retried

    def _run_trial(self, level: int, purpose: TrialPurpose) -> _Trials[SearchTrial]:
        self._check_budget(level, purpose)
        bad = None if self.limit is None else self.limit.level
        barred = len(self.ramp.levels) if bad is None else bad
        good_levels = [trial.level for trial in self.trials if self._has_passed(trial) and 0 <= trial.level < barred]
        trial = yield NextTrial(level, purpose, max(good_levels, default=None), bad)
        self.trials.append(trial)
        if any(gate.signal == trial.margin_signal and gate.action is GateAction.STOP for gate in self.rules.margins):
            # etcd's database does not shrink when the load ends, so a lower level would only fill it further.
            raise _SearchEndError(RampStopReason.ETCD_SPACE, trial.detail)
        return trial

    def _check_budget(self, level: int, purpose: TrialPurpose) -> None:
        steps = [trial for trial in self.trials if trial.level != IDLE_LEVEL]
        if len(steps) >= self.ramp.max_steps:
            raise _SearchEndError(RampStopReason.STEP_LIMIT, f"all {len(steps)} planned steps were used")
        used = sum(trial.value * compute_trial_s(trial.purpose, self.hold_s) for trial in steps)
        needed = self.ramp.levels[level].value * compute_trial_s(purpose, self.hold_s)
        budget = math.inf if self.rules.load_budget is None else self.rules.load_budget
        if used + needed > budget:
            detail = f"a step at {format_level(self.ramp, level)} would exceed the plan's budget of writes"
            raise _SearchEndError(RampStopReason.STEP_LIMIT, detail)

    def _conclude(self) -> RampStop:
        limit = self.limit if self.confirmed is not None else self.trials[-1]
        if limit is None:
            detail = "the objective held" if self.rules.is_self_paced else "it reached its ceiling"
            return RampStop(RampStopReason.CEILING, detail, self.confirmed)
        reason = RampStopReason.SATURATED if limit.is_saturated else _STOP_REASONS[limit.outcome]
        detail = f"at {format_level(self.ramp, limit.level)}, {limit.detail or limit.shortfall}"
        if self.confirmed is not None:
            return RampStop(reason, detail, self.confirmed, limit.step)
        # A level that was held in full, and then met a stall, has not been shown to be bad.
        holds = [trial for trial in self.trials if trial.level == limit.level and trial.purpose is TrialPurpose.CONFIRM]
        if self._can_lower_level_help(limit) or (limit.is_transient and any(map(self._has_passed, holds))):
            return RampStop(RampStopReason.UNCONFIRMED, f"no level could be confirmed; {detail}", None, limit.step)
        detail = limit.detail if limit.level > 0 else f"the lowest level is not good: {detail}"
        return RampStop(reason, detail, None, limit.step)
