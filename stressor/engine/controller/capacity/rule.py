"""Choose the next trial of a capacity search, which finds the highest load that meets the objective.

Short rises only steer. A level is the answer once its holds have earned enough `credit`, so a stall costs time instead
of load. The search is written as a generator that yields each trial and receives its result. `choose_next_trial`
replays all results so far, so it is a pure function (I9).
"""

import math
from collections.abc import Generator, Sequence
from dataclasses import dataclass, field, replace
from statistics import mean

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.plans import Ramp, RampStop, RampStopReason, SearchRules
from stressor.base.model.signals import GateAction
from stressor.engine.controller.capacity import credit
from stressor.engine.controller.capacity.levels import format_level
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL

SERVED_SHARE = 0.9
"""Of the measured throughput. A queue needs this much spare capacity to stay short."""
RETREAT_SHARE, MAX_LEVELS = 0.8, 8
"""After a level has failed, the search tries this share of what it reached. That goes down to a fifth of the load."""
TRIES = 2
"""One burst of errors can fail a rise, or keep a hold from being measured. So that counts only the second time."""
_DESCENT_RISES = 3
"""Without a good level, the search goes down by this many rises, which about halves the load."""
_KILL_S = 10.0
"""Load that a stall ended counts against the budget for this much longer than it was held."""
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
    """`good` and `bad` are the levels that bound the answer so far.

    `needs_watch`: the last level missed, so the run must first show that the cluster does not miss without load.
    """

    level: int
    purpose: TrialPurpose
    length_s: float
    good: int | None = None
    bad: int | None = None
    needs_watch: bool = False


type _Trials[T] = Generator[NextTrial, SearchTrial, T]


class _SearchEndError(Exception):
    """No further trial may run. The message says why."""

    def __init__(self, reason: RampStopReason, detail: str) -> None:
        super().__init__(detail)
        self.reason = reason


def choose_next_trial(
    ramp: Ramp, hold_s: float, trials: Sequence[SearchTrial], *, is_alone: bool = False
) -> NextTrial | RampStop:
    """Return the trial that follows `trials`, or the end of the search. `hold_s` is the phase's."""
    assert ramp.rules is not None
    search = _Search(ramp, ramp.rules, hold_s, credit.LONE_HOLDS if is_alone else 1).run()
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


def list_good_rises(trials: Sequence[SearchTrial]) -> list[SearchTrial]:
    return [trial for trial in trials if trial.purpose is TrialPurpose.RISE and trial.is_good]


def _find_level_at_most(ramp: Ramp, amount: float) -> int:
    """Return the lowest level if all are higher."""
    return max((index for index, level in enumerate(ramp.levels) if level.value <= amount * _ROUNDING), default=0)


@dataclass(slots=True)
class _Search:
    """A level needs the credit of `goal_holds`. `limit` is the trial that keeps the search from going higher.

    `planned_load` is the sum of each trial's level times its seconds.
    """

    ramp: Ramp
    rules: SearchRules
    hold_s: float
    goal_holds: float
    trials: list[SearchTrial] = field(default_factory=list)
    limit: SearchTrial | None = None
    planned_load: float = 0.0
    has_repeated_margin: bool = False
    needs_watch: bool = False

    def run(self) -> _Trials[RampStop]:
        try:
            level = yield from self._rise()
            confirmed = None if level is None else (yield from self._hold_at_or_below(level))
        except _SearchEndError as error:
            return RampStop(error.reason, str(error))
        return self._conclude(confirmed)

    def _rise(self) -> _Trials[int | None]:
        """Return the level to hold, or None if even the lowest is not good."""
        level, good = self.rules.first_level, None
        while True:
            if level == len(self.ramp.levels) - 1 and not self.rules.is_rate:
                return level  # No rise follows the ceiling, and there is no throughput to measure.
            trial = yield from self._try_rise(level)
            if trial.is_good and trial.shortfall:
                self.limit = trial
                return min(level, _find_level_at_most(self.ramp, SERVED_SHARE * self._estimate_throughput(level)))
            if trial.is_good:
                good, level = level, self._find_next_rise(level)
                if level == good:
                    return good
                continue
            self.limit = trial
            if good is not None and trial.margin_signal == LEADER_CHANGES_SIGNAL:
                return max(0, min(good, level - self.ramp.stride))
            if good is not None or level == 0:
                return good
            level = max(0, level - _DESCENT_RISES * self.ramp.stride)

    def _try_rise(self, level: int) -> _Trials[SearchTrial]:
        length_s = credit.compute_shortest_s(TrialPurpose.RISE, self.hold_s)
        tries = 0
        while True:
            trial = yield from self._run_trial(level, TrialPurpose.RISE, length_s)
            if trial.outcome is TrialOutcome.MARGIN:
                # A margin at a level that has just failed is no coincidence.
                if tries or not self._allow_repeat_of_margin(trial):
                    return trial
                continue
            tries += 1
            if tries == TRIES or (trial.is_good and not trial.shortfall):
                return trial

    def _find_next_rise(self, good: int) -> int:
        """Return the next level, or `good` if the search may not rise."""
        level = find_rise(self.ramp, good)
        if self.limit is None:
            return level
        if self.limit.margin_signal == LEADER_CHANGES_SIGNAL:
            return good  # The next election fires a gate without any warning.
        # After a margin, a hold must be a whole rise lower.
        return max(good, min(level, self.limit.level - self.ramp.stride))

    def _estimate_throughput(self, level: int) -> float:
        """Average the tries of the level that fell behind. The best short trial often served more than a hold can."""
        rises = list_good_rises(self.trials)
        served = mean(trial.achieved or 0.0 for trial in rises if trial.level == level)
        # An overload can lower the throughput. That must cost the answer no more than one rise.
        return max(served, max(trial.achieved or 0.0 for trial in rises) / (1 + self.rules.growth))

    def _hold_at_or_below(self, level: int) -> _Trials[int | None]:
        """Return the level that earned its credit, if one did."""
        for _ in range(MAX_LEVELS):
            failure = yield from self._hold(level)
            if failure is None:
                return level
            self.limit = failure
            if not self._can_lower_level_help(failure):
                break
            if failure.outcome is TrialOutcome.MISSED and failure.total_missed:
                # With several levels to try, one could fall between the stalls of a cluster that has no capacity (I12).
                self.needs_watch, self.goal_holds = True, max(self.goal_holds, credit.WARY_HOLDS)
            level = self._choose_lower_level(failure)
        return None

    def _hold(self, level: int) -> _Trials[SearchTrial | None]:
        """Hold the level, in as many steps as its credit takes. Return the trial that failed it, if one did."""
        # A self-paced fill cannot go on once the node is full. So each counts alone, and only has to stay out of debt.
        goal_s = 0.0 if self.rules.is_self_paced else self.goal_holds * self.hold_s
        shortest_s = credit.compute_shortest_s(TrialPurpose.CONFIRM, self.hold_s)
        holds: list[SearchTrial] = []
        need_s = goal_s
        while True:
            length_s = min(self.hold_s, max(shortest_s, math.ceil(need_s))) if goal_s else self.hold_s
            trial = yield from self._run_trial(level, TrialPurpose.CONFIRM, length_s)
            holds.append(trial)
            if not trial.is_good and not self._allow_resumption(holds):
                return trial
            # A small shortfall shows less about the cause than the saturation that ended the rise.
            if trial.shortfall and (self.limit is None or not self.limit.is_saturated):
                self.limit = trial
            need_s = credit.compute_need_s(credit.sum_load_credit(holds if goal_s else [trial], level), goal_s)
            if trial.is_good and need_s <= 0:
                return None
            cost_s = sum(hold.held_s for hold in holds) + need_s - goal_s
            if cost_s > credit.MAX_COST_HOLDS * self.hold_s if goal_s else len(holds) > TRIES:
                return _sum_up_failure(holds)

    def _allow_resumption(self, holds: Sequence[SearchTrial]) -> bool:
        """A stall decides nothing. A queue, steady misses or a limit of the load itself fail the level at once."""
        trial = holds[-1]
        if trial.outcome is TrialOutcome.MARGIN:
            return self._allow_repeat_of_margin(trial)
        if trial.outcome is TrialOutcome.INVALID:
            return sum(hold.outcome is TrialOutcome.INVALID for hold in holds) < TRIES
        return trial.is_transient or trial.is_pace_suspected

    def _allow_repeat_of_margin(self, trial: SearchTrial) -> bool:
        """One stall or slow fsync is no limit. But a repeated margin could fire the gate, so that is risked once."""
        if self.rules.has_final_margins or self.has_repeated_margin:
            return False
        self.has_repeated_margin = trial.is_transient or trial.is_pace_suspected
        return self.has_repeated_margin

    def _can_lower_level_help(self, failure: SearchTrial) -> bool:
        """A lower cap changes nothing on a node that started no pods, unless the API was the reason."""
        has_load_only_failed = failure.outcome is not TrialOutcome.MARGIN and not failure.total_missed
        if self.rules.is_self_paced and has_load_only_failed and not failure.achieved:
            return False
        return failure.level > 0

    def _choose_lower_level(self, failure: SearchTrial) -> int:
        is_fill = self.ramp.stride == 1
        # A fill can fail far below its level. Killed load reports no size.
        reached = failure.achieved if is_fill and failure.achieved else failure.value
        level = _find_level_at_most(self.ramp, RETREAT_SHARE * reached)
        # A signal that neared its gate at a load that had been good may do so just below it too, and fire the gate.
        least_drop = self.ramp.stride if failure.outcome is TrialOutcome.MARGIN else 1
        return max(0, min(level, failure.level - least_drop))

    def _run_trial(self, level: int, purpose: TrialPurpose, length_s: float) -> _Trials[SearchTrial]:
        self._spend_budget(level, length_s)
        bad = None if self.limit is None else self.limit.level
        barred = len(self.ramp.levels) if bad is None else bad
        good = [trial.level for trial in self.trials if trial.is_good and not trial.shortfall and trial.level < barred]
        trial = yield NextTrial(level, purpose, length_s, max(good, default=None), bad, self.needs_watch)
        self.trials.append(trial)
        self.needs_watch = False
        if trial.is_transient and not trial.is_good:
            self.planned_load -= trial.value * max(0.0, length_s - trial.held_s - _KILL_S)
        if any(gate.signal == trial.margin_signal and gate.action is GateAction.STOP for gate in self.rules.margins):
            # etcd's database does not shrink when the load ends, so a lower level would only fill it further.
            raise _SearchEndError(RampStopReason.ETCD_SPACE, trial.detail)
        return trial

    def _spend_budget(self, level: int, length_s: float) -> None:
        if len(self.trials) >= self.ramp.max_steps:
            raise _SearchEndError(RampStopReason.STEP_LIMIT, f"all {len(self.trials)} planned steps were used")
        self.planned_load += self.ramp.levels[level].value * length_s
        if self.rules.load_budget is not None and self.planned_load > self.rules.load_budget:
            detail = f"a step at {format_level(self.ramp, level)} would exceed the plan's budget of writes"
            raise _SearchEndError(RampStopReason.STEP_LIMIT, detail)

    def _conclude(self, confirmed: int | None) -> RampStop:
        limit = self.limit
        if limit is None:
            detail = "the objective held" if self.rules.is_self_paced else "it reached its ceiling"
            return RampStop(RampStopReason.CEILING, detail, confirmed)
        reason = RampStopReason.SATURATED if limit.is_saturated else _STOP_REASONS[limit.outcome]
        detail = f"at {format_level(self.ramp, limit.level)}, {limit.detail or limit.shortfall}"
        if confirmed is not None:
            return RampStop(reason, detail, confirmed, limit.step)
        if self._can_lower_level_help(limit):
            return RampStop(RampStopReason.UNCONFIRMED, f"no level could be confirmed; {detail}", None, limit.step)
        detail = limit.detail if limit.level > 0 else f"the lowest level is not good: {detail}"
        return RampStop(reason, detail, None, limit.step)


def _sum_up_failure(holds: Sequence[SearchTrial]) -> SearchTrial:
    """Return the last hold, with the reason why all of them together could not earn their credit."""
    missed, sent = sum(hold.total_missed or 0 for hold in holds), sum(hold.total_sent or 0 for hold in holds)
    unknown = sum(hold.unknown for hold in holds)
    last = replace(holds[-1], total_missed=missed, is_saturated=False)
    if last.outcome is TrialOutcome.MARGIN:
        return last
    if unknown > missed:
        return replace(last, outcome=TrialOutcome.INVALID, detail=f"the probe could not measure {unknown} requests")
    worst = max(holds, key=lambda hold: hold.missed).server
    detail = f"{missed} of {sent} requests missed in {sum(hold.held_s for hold in holds):.0f} s, the most on {worst}"
    return replace(last, outcome=TrialOutcome.MISSED, detail=detail)
