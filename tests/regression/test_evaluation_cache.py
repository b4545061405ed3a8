"""A cached evaluation is used only while its values and rules are unchanged."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.regression.detect import CachedEvaluation, cache_evaluation, detect_changes_cached
from stressor.stats.changepoint import (
    DataPoint,
    DetectionCheckpoint,
    DetectionRules,
    MetricEvaluation,
    WorseDirection,
    detect_changes,
)

RULES = DetectionRules(1.0, WorseDirection.HIGHER)
SENTINEL = MetricEvaluation((), (), "from the cache", DetectionCheckpoint())


def build_points(values: Sequence[float | None]) -> list[DataPoint]:
    return [DataPoint(86400.0 * index, value) for index, value in enumerate(values)]


def build_stable_values(count: int) -> list[float | None]:
    return [100.0 + index % 5 for index in range(count)]


@st.composite
def histories(draw: st.DrawFn) -> list[float | None]:
    """Levels of several runs each, with outliers and gaps."""
    values: list[float | None] = []
    for level in draw(st.lists(st.sampled_from([100.0, 110.0, 150.0]), min_size=1, max_size=6)):
        length = draw(st.integers(1, 40))
        values += [level + draw(st.integers(0, 6)) for _ in range(length)]
    for index in draw(st.lists(st.integers(0, len(values) - 1), max_size=6)):
        values[index] = draw(st.sampled_from([None, 40.0, 300.0]))
    return values


@settings(max_examples=200)
@given(values=histories(), count=st.integers(0, 240), change=st.none() | st.integers(0, 239))
@pytest.mark.slow
def test_cached_result_equals_full_evaluation(values: list[float | None], count: int, change: int | None) -> None:
    """For any cache position, also after a run was re-imported."""
    history = build_points(values)
    cached = cache_evaluation(history[:count], RULES, detect_changes(history[:count], RULES))
    if change is not None and change < len(history):
        history[change] = history[change]._replace(value=205.0)
    assert detect_changes_cached(history, RULES, cached) == detect_changes(history, RULES)


def test_unchanged_history_returns_cached_evaluation() -> None:
    history = build_points(build_stable_values(30))
    assert detect_changes_cached(history, RULES, cache_evaluation(history, RULES, SENTINEL)) is SENTINEL


@pytest.mark.parametrize(
    "rules",
    [
        DetectionRules(2.0, WorseDirection.HIGHER),
        DetectionRules(1.0, WorseDirection.LOWER),
        DetectionRules(1.0, WorseDirection.HIGHER, 0.001),
    ],
)
def test_changed_rules_invalidate_cache(rules: DetectionRules) -> None:
    history = build_points(build_stable_values(30))
    cached = cache_evaluation(history, RULES, SENTINEL)
    assert detect_changes_cached(history, rules, cached) == detect_changes(history, rules)


@pytest.mark.parametrize("index", [0, 15, 29])
def test_changed_value_invalidates_cache(index: int) -> None:
    history = build_points(build_stable_values(30))
    cached = cache_evaluation(history, RULES, SENTINEL)
    for value in (None, 104.5):
        history[index] = history[index]._replace(value=value)
        assert detect_changes_cached(history, RULES, cached) == detect_changes(history, RULES)
    assert detect_changes_cached(history[:20], RULES, cached) == detect_changes(history[:20], RULES)


def test_longer_history_resumes_from_checkpoint() -> None:
    """A boundary that is removed from the checkpoint stays missing, which a full search would not allow."""
    history = build_points([*build_stable_values(100), *(value and value + 50 for value in build_stable_values(60))])
    evaluation = detect_changes(history[:150], RULES)
    assert 100 in evaluation.checkpoint.boundaries
    forgotten = replace(evaluation, checkpoint=replace(evaluation.checkpoint, boundaries=()))
    cached: CachedEvaluation = cache_evaluation(history[:150], RULES, forgotten)
    assert evaluation.changes
    assert detect_changes_cached(history, RULES, cached).changes == ()
