"""Refuse a table whose average would hide an effect in one of its series."""

from stressor.base.errors import ConfigError
from stressor.base.stats.inference import ALPHA
from stressor.track.psi.crossover.analysis import CrossoverData, CrossoverResult, analyze_crossover
from stressor.track.tables.model import normalize_name, quote_value

_MEASUREMENT_NAMES = ("metric", "metricname", "measurement", "test", "benchmark", "workload")
"""The average over such a column means nothing, even if all of its series agree."""


def check_series(file_name: str, experiment: CrossoverData, result: CrossoverResult | None) -> None:
    """Raise ConfigError if a column names different measurements, or one of its values has another result."""
    for column, pairs_by_value in experiment.series.items():
        advice = f"Use one file for each of its values, or pass --label {column} to average them"
        if normalize_name(column) in _MEASUREMENT_NAMES:
            raise ConfigError((f"{file_name}: column {quote_value(column)} tells series apart. {advice}",))
        # Among many series, some would differ by chance.
        max_p = ALPHA / len(pairs_by_value)
        for value, pairs in pairs_by_value.items():
            direction = _find_direction(analyze_crossover(pairs), max_p)
            if direction and direction != _find_direction(result, ALPHA):
                problem = f"where {quote_value(column)} is {quote_value(value)}, the result differs from the average's"
                raise ConfigError((f"{file_name}: {problem}. {advice}",))


def _find_direction(result: CrossoverResult | None, max_p: float) -> int:
    """Return the sign of the treatment's effect, or 0 if the t-test does not show one."""
    if result is None or not result.can_detect_effect or result.treatment.test is None:
        return 0
    if result.treatment.test.p > max_p:
        return 0
    return 1 if result.treatment.value > 0 else -1
