"""The cache that one nightly run leaves for the next."""

import json

import grimp
import pytest

from stressor.history.store import open_store
from stressor.regression import detect, sources
from stressor.regression.detect import evaluate_regressions
from stressor.stats import changepoint
from stressor.stats.changepoint import DetectionRules
from tests.support.regression_history import FIXED, SLOWER, build_nightly_run

RULES = DetectionRules()


@pytest.fixture
def store_path(tmp_path):
    return str(tmp_path / "history.db")


@pytest.mark.slow
def test_cache_is_used_and_never_changes_the_result(store_path: str) -> None:
    """Replays a regression from the first run until after its fix."""
    used = 0
    with open_store(store_path) as store:
        for number in range(FIXED + 6):
            run = build_nightly_run(number)
            store.save_run(run)
            cached = sources.load_nightly_cache(store, run)
            suite_history = sources.read_suite_history(store, run, RULES, cached.column_cache)
            assert suite_history.history == sources.read_suite_history(store, run, RULES).history
            status = evaluate_regressions(suite_history.history, (), cached.evaluations)
            assert status == evaluate_regressions(suite_history.history, ())
            used += sum(item.point_count == number for item in cached.evaluations.values())
            saved = sources.NightlyCache(suite_history.column_cache, status.cache)
            sources.save_nightly_cache(store, run, saved)
            reloaded = sources.load_nightly_cache(store, run)
            assert reloaded.evaluations == saved.evaluations
            assert reloaded.column_cache.to_json() == saved.column_cache.to_json()
    assert used > 3 * SLOWER - 30


def test_foreign_or_damaged_cache_is_ignored(store_path: str) -> None:
    with open_store(store_path) as store:
        for run in map(build_nightly_run, range(12)):
            store.save_run(run)
        suite_history = sources.read_suite_history(store, run, RULES)
        status = evaluate_regressions(suite_history.history, ())
        sources.save_nightly_cache(store, run, sources.NightlyCache(suite_history.column_cache, status.cache))
        data = json.loads(store.load_evaluation_cache(run.cluster, run.suite))
        assert data["judged"]
        other = json.dumps({**data, "method": "another"})
        damaged = json.dumps({**data, "judged": {"a": 1}})
        for content in (other, damaged, "{", "[]", "3"):
            store.save_evaluation_cache(run.cluster, run.suite, content)
            assert sources.load_nightly_cache(store, run) == sources.NightlyCache()


def test_cache_key_covers_every_detection_module() -> None:
    package = changepoint.__name__.rpartition(".")[0]
    imported = grimp.build_graph("stressor", cache_dir=None).find_upstream_modules(changepoint.__name__)
    expected = {name for name in imported if name.startswith(f"{package}.")} | {changepoint.__name__, detect.__name__}
    assert {module.__name__ for module in sources.DETECTION_MODULES} == expected
