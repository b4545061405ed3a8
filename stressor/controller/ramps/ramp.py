"""Choose a ramp's next level from the steps that it has run.

A ramp rises by a stride until a level is proven bad, then bisects between the highest good and the lowest bad level.
The choice is computed from all steps each time, so a repeat that overturns a noisy step lets the ramp rise again.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from stressor.common.units import format_number, parse_quantity, try_parse_percent, try_parse_size
from stressor.controller.latency_log import LatencyLog, Slowdown
from stressor.model import ParamValue, Ramp, RampStop, RampStopReason, Step
from stressor.stats.knee import SLO_RATIO
from stressor.stats.sequential import LatencyDecision

MAX_INVALID_STEPS = 2
"""An invalid step is repeated once. A second one at the same level is unlikely to be chance."""
AT_KNEE_RATIO = 1.1
"""A level whose latency is within this factor of the limit is at the knee. It would take minutes to decide, and either
decision leads to nearly the same capacity."""
CLEAR_RATIO = 1.2
"""A level whose latency is this far from the limit, or further, is usually decided by a few more steps."""
_SEARCH_ENDS = (RampStopReason.BRACKETED, RampStopReason.CEILING, RampStopReason.NEAR_GATE)


@dataclass(frozen=True, slots=True)
class Trial:
    """One step at the level with index `level`.

    `invalid`: why the step says nothing about its level. `overload`: how the load or the API failed, or which metric
    exceeded a limit. `near_gate`: the limit that it came near to. Each is empty if it does not apply. `slowdown`
    compares this step with the baseline, and `pooled` all valid steps at its level so far.
    """

    level: int
    latencies: LatencyLog
    slowdown: Slowdown | None = None
    pooled: Slowdown | None = None
    invalid: str = ""
    overload: str = ""
    near_gate: str = ""

    @property
    def is_bad(self) -> bool:
        """Whether the level is bad, as of this step. Missing latencies never make it good (I4)."""
        return bool(self.overload) or self.pooled is None or self.pooled.is_high

    @property
    def is_undecided(self) -> bool:
        """Whether more probe data could decide the level."""
        if self.invalid or self.overload or self.pooled is None:
            return False
        return self.pooled.is_from_probe and self.pooled.decision is LatencyDecision.UNDECIDED

    def describe_evidence(self) -> str:
        return self.invalid or self.overload or ("" if self.pooled is None else self.pooled.describe())


@dataclass(frozen=True, slots=True)
class Choice:
    """The index of the next level, or the reason to stop. `text` says which, for the operator."""

    text: str
    level: int | None = None
    stop: RampStop | None = None


def validate_ramp(ramp: Ramp, steps: Sequence[Step]) -> Iterator[str]:
    """Yield the reasons why a ramp could exceed its planned `steps`, which preflight checks at the ceiling."""
    if not ramp.levels or ramp.stride < 1:
        yield "it needs at least one level and a stride of at least 1"
        return
    if not all(0 < low.value < high.value < math.inf for low, high in pairwise(ramp.levels)):
        yield "its levels must be positive and ascending"
    if len(steps) != ramp.max_steps or not steps or not all(step.is_spare for step in steps[1:]):
        yield f"it needs {ramp.max_steps} planned steps, all but the first of them spare; the plan has {len(steps)}"
    ceiling = ramp.levels[-1].params
    if any({**step.params, **ceiling} != step.params for step in steps):
        yield "its planned steps do not have the parameters of its ceiling"
    for level in ramp.levels:
        if level.params.keys() != ceiling.keys() or _exceeds_ceiling(level.params, ceiling):
            yield f"the parameters of the level {format_number(level.value)} exceed or differ from those of its ceiling"


def _exceeds_ceiling(params: Mapping[str, ParamValue], ceiling: Mapping[str, ParamValue]) -> bool:
    """A share such as `load` may be higher than the ceiling's if a count such as `workers` makes up for it."""
    amounts = {name: (_parse_amount(value), _parse_amount(ceiling[name])) for name, value in params.items()}
    product = ceiling_product = 1.0
    for name, (amount, highest) in amounts.items():
        if params[name] == ceiling[name]:
            continue
        if amount is None or highest is None or amount <= 0:
            return True
        is_share = str(params[name]).endswith("%") and amount <= 1.0
        if amount > highest and not is_share:
            return True
        product, ceiling_product = product * amount, ceiling_product * highest
    return product > ceiling_product


def _parse_amount(value: ParamValue) -> float | None:
    if isinstance(value, bool):
        return None
    return try_parse_percent(value) if str(value).endswith("%") else try_parse_size(value) or parse_quantity(value)


def choose_next_level(ramp: Ramp, trials: Sequence[Trial], steps_left: int, max_steps_per_level: int = 1) -> Choice:
    """Choose the next step. `max_steps_per_level` limits the repeats of an undecided level."""
    if not trials:
        first = min(ramp.stride, len(ramp.levels)) - 1
        return Choice(f"starting at {format_level(ramp, first)}", first)
    choice = _choose_repeat(ramp, trials, steps_left, max_steps_per_level) or _choose_move(ramp, trials)
    if steps_left > 0 and max_steps_per_level > 1:
        choice = _choose_lower_start(ramp, trials, choice) or _choose_missing_bound(ramp, trials, choice) or choice
    if choice.level is not None and steps_left <= 0:
        if trials[-1].invalid:
            return build_stop(RampStopReason.INVALID_STEP, f"its last step was invalid: {trials[-1].invalid}")
        return build_stop(RampStopReason.STEP_LIMIT, f"all {len(trials)} planned steps were used")
    return choice


def build_stop(reason: RampStopReason, detail: str) -> Choice:
    return Choice(f"the ramp ends: {detail}", stop=RampStop(reason, detail))


def format_level(ramp: Ramp, level: int) -> str:
    value = ramp.levels[level].value
    if ramp.unit == "bytes":
        return f"{value / 2**20:.0f} MiB"
    unit = ramp.unit.removesuffix("s") if value == 1 and ramp.unit.isalpha() else ramp.unit
    cap = "up to " if ramp.rules is not None and ramp.rules.is_self_paced else ""
    return f"{cap}{format_number(value, 4)} {unit}"


def find_bracket(trials: Sequence[Trial]) -> tuple[int, int | None]:
    """Return the highest good level below every bad one (-1: none), and the lowest bad level (None: none)."""
    latest = {trial.level: trial for trial in trials if not trial.invalid}
    # An estimate alone does not make a level bad if a higher one is proven good.
    proven = max((level for level, trial in latest.items() if not (trial.is_bad or trial.is_undecided)), default=-1)
    bad = min(
        (level for level, trial in latest.items() if trial.is_bad and not (trial.is_undecided and level < proven)),
        default=None,
    )
    return max((level for level in latest if bad is None or level < bad), default=-1), bad


def _choose_repeat(ramp: Ramp, trials: Sequence[Trial], steps_left: int, max_steps_per_level: int) -> Choice | None:
    """Decide whether the last level needs another step. A level that came near a gate never gets one."""
    last = trials[-1]
    name, same_level = format_level(ramp, last.level), [trial for trial in trials if trial.level == last.level]
    valid = [trial for trial in same_level if not trial.invalid]
    if last.near_gate:
        return _stop_before_gate(ramp, last) if last.invalid else None
    if last.invalid:
        if len(same_level) - len(valid) >= MAX_INVALID_STEPS:
            detail = f"{MAX_INVALID_STEPS} steps at {name} were invalid: {last.invalid}"
            return build_stop(RampStopReason.INVALID_STEP, detail)
        return Choice(f"repeating {name}", last.level)
    is_tied = len({trial.slowdown.is_high for trial in valid if trial.slowdown}) == len(valid) == 2
    if is_tied and steps_left > 0 and _are_far_apart(valid):
        return Choice(f"repeating {name}, because its two steps disagree", last.level)
    has_spare_step = len(valid) < max_steps_per_level and steps_left > _count_needed_steps(ramp, trials)
    is_worth_deciding = not (_is_at_knee(last) or _has_measured_neighbours(trials) or _is_rising(ramp, trials))
    if last.is_undecided and has_spare_step and is_worth_deciding:
        return Choice(f"repeating {name}", last.level)
    return None


def _choose_lower_start(ramp: Ramp, trials: Sequence[Trial], planned: Choice) -> Choice | None:
    """Try half the load if the first level came near a gate undecided. Stopping there would give no bound at all."""
    last = trials[-1]
    is_only_level = all(trial.level == last.level for trial in trials)
    if planned.stop is None or not (is_only_level and last.near_gate and last.is_undecided and last.level > 0):
        return None
    level = (last.level - 1) // 2
    return Choice(f"lowering to {format_level(ramp, level)}, because {last.near_gate}", level)


def _choose_missing_bound(ramp: Ramp, trials: Sequence[Trial], planned: Choice) -> Choice | None:
    """Repeat the clearest undecided level while the capacity lacks a bound, instead of ending or bisecting. Bisection
    goes first if only the lower bound is missing."""
    latest = {trial.level: trial for trial in trials}
    is_ending = planned.stop is not None and planned.stop.reason in _SEARCH_ENDS and not trials[-1].invalid
    is_bisecting = planned.level is not None and planned.level not in latest and planned.level < max(latest)
    has_bad = _has_proven_bad_level(trials)
    if not (is_ending or (is_bisecting and not has_bad)):
        return None
    has_good = any(not (trial.is_bad or trial.is_undecided) for trial in latest.values())
    near = min((trial.level for trial in trials if trial.near_gate), default=math.inf)
    good, _ = find_bracket(trials)
    upper_bounds = [] if has_bad else [trial for trial in latest.values() if trial.is_bad and trial.level > good]
    lower_bounds = [] if has_good else [trial for trial in latest.values() if not trial.is_bad and trial.level <= good]
    distances = {
        trial.level: abs(math.log(trial.pooled.ratio / SLO_RATIO))
        for trial in (*lower_bounds, *upper_bounds)
        if trial.pooled and trial.is_undecided and trial.level < near
    }
    level = max(distances, key=distances.__getitem__, default=None)
    if level is None or distances[level] < math.log(CLEAR_RATIO):
        return None
    missing = "bad" if latest[level].is_bad else "good"
    return Choice(f"repeating {format_level(ramp, level)}, because no level is proven {missing} yet", level)


def _is_rising(ramp: Ramp, trials: Sequence[Trial]) -> bool:
    """Return whether a higher level follows. If that one is good too, the last level does not affect the result."""
    good, bad = find_bracket(trials)
    return bad is None and good < len(ramp.levels) - 1


def _is_at_knee(trial: Trial) -> bool:
    return trial.pooled is not None and SLO_RATIO / AT_KNEE_RATIO <= trial.pooled.ratio <= SLO_RATIO * AT_KNEE_RATIO


def _are_far_apart(trials: Sequence[Trial]) -> bool:
    """Return whether the steps' latencies differ so much that one of them was probably disturbed."""
    ratios = [trial.slowdown.ratio for trial in trials if trial.slowdown]
    return max(ratios) > AT_KNEE_RATIO**2 * min(ratios)


def _has_measured_neighbours(trials: Sequence[Trial]) -> bool:
    """Return whether the last level lies directly between a good and a bad one, so it moves the result by one level."""
    level = trials[-1].level
    return find_bracket([trial for trial in trials if trial.level != level]) == (level - 1, level + 1)


def _count_needed_steps(ramp: Ramp, trials: Sequence[Trial]) -> int:
    """Return the most steps that rising and bisecting may still take."""
    good, bad = find_bracket(trials)
    if bad is not None:
        return math.ceil(math.log2(bad - good))
    rises = math.ceil((len(ramp.levels) - 1 - good) / ramp.stride)
    return rises + math.ceil(math.log2(ramp.stride)) if rises else 0


def _choose_move(ramp: Ramp, trials: Sequence[Trial]) -> Choice:
    good, bad = find_bracket(trials)
    near = min((trial for trial in trials if trial.near_gate), key=lambda trial: trial.level, default=None)
    if near is not None and near.level <= good:
        return _stop_before_gate(ramp, near)
    if bad is None:
        ceiling = len(ramp.levels) - 1
        if good == ceiling:
            return build_stop(RampStopReason.CEILING, f"it reached its ceiling of {format_level(ramp, good)}")
        level = min(good + ramp.stride, ceiling)
        return Choice(f"rising to {format_level(ramp, level)}", level)
    highest = max(trial.level for trial in trials)
    if near is None and highest < len(ramp.levels) - 1 and not _has_proven_bad_level(trials):
        level = min(highest + ramp.stride, len(ramp.levels) - 1)
        return Choice(f"rising to {format_level(ramp, level)}, because no level is proven bad yet", level)
    if bad - good > 1:
        level = min((good + bad) // 2, good + ramp.stride)
        return Choice(f"bisecting at {format_level(ramp, level)}", level)
    if _needs_confirmation(trials, bad):
        return Choice(f"repeating {format_level(ramp, bad)}, because only one step found it bad", bad)
    if good < 0:
        return build_stop(RampStopReason.BRACKETED, f"the lowest level, {format_level(ramp, bad)}, is bad")
    detail = f"no level lies between {format_level(ramp, good)} and {format_level(ramp, bad)}"
    return build_stop(RampStopReason.BRACKETED, detail)


def _has_proven_bad_level(trials: Sequence[Trial]) -> bool:
    """Levels near the knee stay undecided, so bisecting among them would leave the capacity without an upper bound."""
    latest = {trial.level: trial for trial in trials}
    return any(trial.invalid or (trial.is_bad and not trial.is_undecided) for trial in latest.values())


def _needs_confirmation(trials: Sequence[Trial], bad: int) -> bool:
    """Return whether the result rests on the latency of one step, which may have been noise. A bad level directly above
    is a confirmation too. A level that overloaded the cluster or came near a gate is not run again."""
    steps = [trial for trial in trials if not trial.invalid and trial.level in (bad, bad + 1) and trial.is_bad]
    is_repeated = sum(trial.level == bad and not trial.invalid for trial in trials) > 1
    return len(steps) == 1 and not (is_repeated or steps[0].overload or steps[0].near_gate)


def _stop_before_gate(ramp: Ramp, trial: Trial) -> Choice:
    return build_stop(RampStopReason.NEAR_GATE, f"at {format_level(ramp, trial.level)}, {trial.near_gate}")
