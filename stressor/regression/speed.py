"""Correct a suite's series for the speed that its machines had in each run."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from statistics import median

from stressor.history import machine_speed
from stressor.history.model import HistoryMetric, StoredRun
from stressor.history.store import StoredSeries
from stressor.stats.changepoint import MIN_DATA_POINTS
from stressor.workloads.registry import SPEED_MEASUREMENTS

USUAL_RUNS = 60
"""The usual speed is the median of this many runs, so a slowdown that lasts for half of them is no longer corrected.
With 30, that median drifts enough to hide 7 in 100 simulated regressions."""
_MIN_MEASURED_RISE = 1.03


def correct_for_speed(
    runs: Sequence[StoredRun], stored_series: Mapping[HistoryMetric, StoredSeries]
) -> dict[HistoryMetric, StoredSeries]:
    """Return all series. Those that follow the machine's speed have the values that its usual speed would give."""
    corrected = dict(stored_series)
    for phase in {metric.phase for metric in stored_series if metric.name in SPEED_MEASUREMENTS}:
        phase_series = {metric: series for metric, series in stored_series.items() if metric.phase == phase}
        readings = _read_speeds(runs, phase, phase_series)
        kind = next((reading.kind for reading in readings if reading), "")
        slowdowns = _estimate_slowdowns(readings)
        for metric, series in phase_series.items():
            if machine_speed.can_follow_speed(metric.name, kind):
                corrected[metric] = _correct_series(metric.name, series, slowdowns)
    return corrected


def _read_speeds(
    runs: Sequence[StoredRun], phase: str, phase_series: Mapping[HistoryMetric, StoredSeries]
) -> list[machine_speed.SpeedReading | None]:
    readings = []
    for position, run in enumerate(runs):
        values = {metric.name: series.values[position] for metric, series in phase_series.items()}
        readings.append(machine_speed.read_speed(run, phase, values))
    return readings


def _estimate_slowdowns(readings: Sequence[machine_speed.SpeedReading | None]) -> list[float]:
    slowdowns = []
    for position, reading in enumerate(readings):
        usual = readings[max(0, position + 1 - USUAL_RUNS) : position + 1]
        slowdown = machine_speed.estimate_slowdown(reading, usual)
        alike_count = sum(reading is not None and other is not None and other.setup == reading.setup for other in usual)
        # A new setup may begin on slow nights. The machine's recovery would then look like a regression.
        is_new_setup = alike_count < MIN_DATA_POINTS <= position
        slowdowns.append(max(slowdown, 1.0) if is_new_setup else slowdown)
    return slowdowns


def _correct_series(name: str, series: StoredSeries, slowdowns: Sequence[float]) -> StoredSeries:
    """Once a series is evaluated, only earlier runs decide about a value. So no reported change can vanish."""
    measured = {position: value for position, value in enumerate(series.values) if value is not None}
    plain = list(measured.values())
    steady = [machine_speed.correct_value(name, value, slowdowns[position]) for position, value in measured.items()]
    values = list(series.values)
    applied: dict[int, float] = {}
    for index, (position, value) in enumerate(measured.items()):
        end = max(index, MIN_DATA_POINTS)
        earlier = slice(max(0, end - USUAL_RUNS), end)
        if not machine_speed.is_steadier(steady[earlier], plain[earlier]):
            continue
        slowdown = slowdowns[position]
        usual = median(steady[earlier])
        rise = usual / value if name.endswith("_per_s") else value / usual
        if slowdown < 1 and rise < _MIN_MEASURED_RISE:
            # Both processes may have become cheaper. That must not make a value worse which has hardly changed.
            slowdown = max(slowdown, min(rise, 1.0))
        values[position] = machine_speed.correct_value(name, value, slowdown)
        applied[position] = slowdown
    if not applied:
        return series
    return replace(series, values=tuple(values), slowdown=applied.get(len(values) - 1, 1.0))
