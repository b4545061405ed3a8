"""The cache that one nightly run leaves for the next. It saves time and never changes the result."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path
from typing import Any

from stressor import wire
from stressor.core import kept
from stressor.core.kept import CachedEvaluation
from stressor.errors import HistoryError
from stressor.history import store as history_store
from stressor.history.model import StoredRun
from stressor.history.store import EMPTY_COLUMN_CACHE, ColumnCache, HistoryStore
from stressor.stats import changepoint, edivisive, inference
from stressor.stats.changepoint import ChangePoint, ChangeStatus, DetectionCheckpoint, MetricEvaluation

DETECTION_MODULES = (changepoint, edivisive, kept, edivisive, inference)
"""A change in any of these modules invalidates the cache."""


@dataclass(frozen=True, slots=True)
class NightlyCache:
    """A suite's measurements and each metric's evaluation."""

    column_cache: ColumnCache = EMPTY_COLUMN_CACHE
    evaluations: Mapping[str, CachedEvaluation] = field(default_factory=dict)


def load_nightly_cache(store: HistoryStore, run: StoredRun) -> NightlyCache:
    """Load the suite's cache; empty if it is damaged or was written by different code."""
    try:
        data = json.loads(store.load_evaluation_cache(run.cluster, run.suite) or "{}")
        if data.get("method") != hash_detection_code():
            return NightlyCache()
        evaluations = {name: _parse_cached_evaluation(entry) for name, entry in data["judged"].items()}
        return NightlyCache(history_store.parse_column_cache(data["columns"]), evaluations)
    except (ValueError, TypeError, KeyError, AttributeError):
        return NightlyCache()


def save_nightly_cache(store: HistoryStore, run: StoredRun, cache: NightlyCache) -> None:
    """Save the cache. On failure, the next run only takes a few seconds longer."""
    evaluations = {name: wire.to_dict(entry) for name, entry in cache.evaluations.items()}
    data = {"method": hash_detection_code(), "columns": cache.column_cache.to_json(), "judged": evaluations}
    with suppress(HistoryError):
        store.save_evaluation_cache(run.cluster, run.suite, json.dumps(data))


def hash_detection_code() -> str:
    """Hash the source of the modules that read and evaluate the history."""
    digest = blake2b(digest_size=16)
    for module in (*DETECTION_MODULES, history_store):
        digest.update(Path(str(module.__file__)).read_bytes())
    return digest.hexdigest()


def _parse_cached_evaluation(data: Mapping[str, Any]) -> CachedEvaluation:
    """Raises KeyError, TypeError or ValueError for malformed data."""
    evaluation = data["judgement"]
    checkpoint = evaluation["settled"]
    return CachedEvaluation(
        data["nights"],
        data["digest"],
        MetricEvaluation(
            tuple(
                wire.from_dict(ChangePoint, {**change, "standing": ChangeStatus(change["standing"])})
                for change in evaluation["changes"]
            ),
            tuple(evaluation["outliers"]),
            evaluation["unknown"],
            DetectionCheckpoint(
                checkpoint["nights"],
                tuple(checkpoint["outliers"]),
                checkpoint["start"],
                tuple(checkpoint["borders"]),
                checkpoint["digest"],
            ),
            tuple(evaluation.get("short_baseline", ())),
        ),
    )
