"""The figures that releases up to 0.4 took from /readyz in a run without the probe. Stored runs keep them.

Only a phase with `has_readyz_figures` comes here. It takes its verdict from them, as it did when it ran.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from statistics import median
from typing import NamedTuple

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Capacity, LatencyChange, Measurement
from stressor.base.stats.knee import MIN_SAMPLES, Knee, NoKnee, RampStep, find_knee
from stressor.measure.workloads.base import api_latency, slowdown
from stressor.measure.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    TimeWindow,
    describe_leader_change,
    describe_missing_readings,
)
from stressor.measure.workloads.base.metric import HIGHER, LOWER, OTHER, PERCENTILE, Metric

_HINGE_SEED = 1
"""Fixed, so that a journal always gives the same interval."""
_Outcomes = Mapping[str, Knee | NoKnee | None]
KNEE_CORES = Metric("knee_cores", LOWER, OTHER, decides=True, is_optional=True)
READYZ_MEDIAN = Metric("apiserver_readyz_p50_s", HIGHER, PERCENTILE, decides=True)


class HeldLoad(NamedTuple):
    """The load of a step. `held` is None if the step is invalid."""

    load: float
    held: TimeWindow | None


class ReadyzFigures(NamedTuple):
    """`capacity` is None if the comparison was inconclusive. Only memory steps give the last two."""

    measurements: tuple[Measurement, ...] = ()
    capacity: Capacity | None = None
    has_knee: bool = False
    is_conclusive: bool = False


def measure_cpu_ramp(
    phase: PhaseEvidence, loads: Sequence[HeldLoad], achieved: Mapping[float | None, float], capacity: Capacity
) -> ReadyzFigures:
    """`achieved` maps requested cores to achieved ones, where those were much fewer. `capacity` has no bounds yet."""
    outcomes = {}
    for series in phase.get_series(READYZ_LATENCY_SIGNAL):
        steps = [_build_step(series, *load) for load in loads]
        baseline = series.get_samples(phase.before)
        if phase.before and len(baseline) >= MIN_SAMPLES and not describe_leader_change(phase, phase.before):
            steps.append(RampStep(0.0, baseline))
        outcomes[series.source] = find_knee(steps, seed=_HINGE_SEED)
    if (lowest := _find_lowest_knee(outcomes)) is None:
        top = max(load for load, _ in loads)
        flat = replace(capacity, carried=achieved.get(top, top))
        return ReadyzFigures((), _add_steady_latency(phase, outcomes, loads, flat))
    server, knee = lowest
    low, high = achieved.get(knee.flat_up_to, knee.flat_up_to), achieved.get(knee.load, knee.load)
    source = f"a client of {server}"
    measurements = [Measurement(KNEE_CORES.name, high, source, low=low, high=high)]
    if hinge := knee.hinge:
        measurements.append(Measurement("hinge_cores", hinge.at, source, low=hinge.low, high=hinge.high))
    return ReadyzFigures(
        tuple(measurements), _bound_at_knee(capacity, server, replace(knee, load=high, flat_up_to=low))
    )


def measure_memory_steps(phase: PhaseEvidence, loads: Sequence[HeldLoad], capacity: Capacity | None) -> ReadyzFigures:
    """`capacity` has the bounds that failures give. Steps count in halves: a slowdown in only one has another cause."""
    halves = []
    for load, held in loads:
        if held is not None:
            middle_s = (held.from_s + held.to_s) / 2
            halves += [HeldLoad(load, replace(held, to_s=middle_s)), HeldLoad(load, replace(held, from_s=middle_s))]
    outcomes, measurements, recoveries = {}, [], set()
    for series in phase.get_series(READYZ_LATENCY_SIGNAL):
        steps = [_build_step(series, *load) for load in (HeldLoad(0.0, phase.before), *halves)]
        outcome = outcomes[series.source] = find_knee(steps, seed=_HINGE_SEED)
        ratio = None if outcome is None else outcome.ratio
        measurements.append(Measurement("apiserver_readyz_ratio", ratio, f"a client of {series.source}"))
        if halves and halves[-1].held and phase.after:
            recoveries.add(api_latency.evaluate_server_recovery(phase, series, halves[-1].held.to_s).state)
    has_recovered = recoveries == {api_latency.LatencyRecoveryState.RECOVERED}
    is_conclusive = has_recovered and phase.before is not None and None not in outcomes.values()
    lowest = _find_lowest_knee(outcomes)
    if capacity is not None and lowest is not None:
        capacity = _bound_at_knee(capacity, *lowest)
    elif capacity is not None and capacity.exceeded is None:
        capacity = _add_steady_latency(phase, outcomes, loads, capacity)
    return ReadyzFigures(tuple(measurements), capacity, lowest is not None, is_conclusive)


def _build_step(series: SignalSeries, load: float, held: TimeWindow | None) -> RampStep:
    return RampStep(load, series.get_samples(held), held is not None and not describe_missing_readings(series, held))


def _find_lowest_knee(outcomes: _Outcomes) -> tuple[str, Knee] | None:
    knees = [(server, outcome) for server, outcome in sorted(outcomes.items()) if isinstance(outcome, Knee)]
    return min(knees, key=lambda entry: (entry[1].load, -entry[1].ratio), default=None)


def _bound_at_knee(capacity: Capacity, server: str, knee: Knee) -> Capacity:
    if capacity.exceeded is not None and capacity.exceeded <= knee.load:
        return capacity  # A failure came first, and must not be reported as a mere rise in latency.
    change = LatencyChange(server, RequestType.READS, knee.baseline_s, knee.baseline_s * knee.ratio, has_risen=True)
    limit = slowdown.describe_latency_change(change)
    return replace(capacity, carried=knee.flat_up_to or None, exceeded=knee.load, limited_by=limit, latency=change)


def _add_steady_latency(
    phase: PhaseEvidence, outcomes: _Outcomes, loads: Iterable[HeldLoad], capacity: Capacity
) -> Capacity | None:
    """Add the latency at the highest load, on the server that slowed down most. None unless no server had a knee."""
    if not outcomes or None in outcomes.values():
        return None
    valid = sorted((entry for entry in loads if entry.held), key=lambda entry: entry.load)
    top_spans = [held for load, held in valid if load == valid[-1].load]
    changes = []
    for series in phase.get_series(READYZ_LATENCY_SIGNAL):
        # Without idle time, the lowest load is the baseline.
        idle_s, loaded_s = series.get_values(phase.before or valid[0].held), series.get_values(*top_spans)
        if idle_s and loaded_s and min(*idle_s, *loaded_s) > 0:
            changes.append(LatencyChange(series.source, RequestType.READS, median(idle_s), median(loaded_s), False))
    return replace(capacity, latency=slowdown.select_largest_change(changes))
