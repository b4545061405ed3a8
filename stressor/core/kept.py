"""The evaluation cache. An entry is ignored if its values or rules have changed."""

from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import blake2b
from math import nan
from struct import pack

from stressor import wire
from stressor.stats.changepoint import DataPoint, DetectionRules, MetricEvaluation, detect_changes


@wire.names("nights digest judgement")
@dataclass(frozen=True, slots=True)
class CachedEvaluation:
    """The evaluation of a metric's first `point_count` points. `digest` covers their values and the rules."""

    point_count: int
    digest: str
    evaluation: MetricEvaluation


def cache_evaluation(
    points: Sequence[DataPoint], rules: DetectionRules, evaluation: MetricEvaluation
) -> CachedEvaluation:
    """Build a cache entry for `detect_changes_cached`."""
    return CachedEvaluation(len(points), _hash_points(points, rules), evaluation)


def detect_changes_cached(
    points: Sequence[DataPoint], rules: DetectionRules, cached: CachedEvaluation | None
) -> MetricEvaluation:
    """Like `detect_changes`, but much faster if `cached` covers a prefix of `points`.

    The digest covers every cached point, because up to 20 later points decide whether one is an outlier.
    """
    if cached is None or cached.digest != _hash_points(points[: cached.point_count], rules):
        return detect_changes(points, rules)
    if cached.point_count == len(points):
        return cached.evaluation
    return detect_changes(points, rules, cached.evaluation.checkpoint)


def _hash_points(points: Sequence[DataPoint], rules: DetectionRules) -> str:
    values = [nan if point.value is None else point.value for point in points]
    packed = pack(f"{len(values) + 2}d", rules.precision, rules.max_p, *values)
    return blake2b(packed, digest_size=16, person=rules.worse.encode()).hexdigest()
