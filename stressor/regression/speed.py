"""Correct a suite's series for the speed that its machines had in each run."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from stressor.history import machine_speed
from stressor.history.model import HistoryMetric, StoredRun
from stressor.history.store import StoredSeries
from stressor.workloads.registry import SPEED_MEASUREMENTS

USUAL_RUNS = 60
"""The usual speed is the median of this many runs, so a slowdown that lasts for half of them is no longer corrected.
With 30, that median drifts enough to hide 7 in 100 simulated regressions."""


def correct_for_speed(
    runs: Sequence[StoredRun], stored_series: Mapping[HistoryMetric, StoredSeries]
) -> dict[HistoryMetric, StoredSeries]:
    """Return all series. Those that follow the machine's speed have the values that its usual speed would give."""
    corrected = dict(stored_series)
    for phase in {metric.phase for metric in stored_series if metric.name in SPEED_MEASUREMENTS}:
        phase_series = {metric: series for metric, series in stored_series.items() if metric.phase == phase}
        readings = _read_speeds(runs, phase, phase_series)
        kinds = {reading.kind for reading in readings if reading}
        slowdowns = []
        for position, reading in enumerate(readings):
            usual = readings[max(0, position + 1 - USUAL_RUNS) : position + 1]
            slowdowns.append(machine_speed.estimate_slowdown(reading, usual))
        for metric, series in phase_series.items():
            if any(machine_speed.can_follow_speed(metric.name, kind) for kind in kinds):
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


def _correct_series(name: str, series: StoredSeries, slowdowns: Sequence[float]) -> StoredSeries:
    values: list[float | None] = []
    for value, slowdown in zip(series.values, slowdowns, strict=True):
        values.append(None if value is None else machine_speed.correct_value(name, value, slowdown))
    corrected, measured = ([value for value in column if value is not None] for column in (values, series.values))
    if not machine_speed.is_steadier(corrected, measured):
        return series
    return replace(series, values=tuple(values), slowdown=slowdowns[-1])
