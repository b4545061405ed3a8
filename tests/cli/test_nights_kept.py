"""The cache that one nightly run leaves for the next."""

import json

import grimp
import pytest

from stressor.cli import nights_kept, nights_store
from stressor.core import changepoint, kept
from stressor.core.changepoint import Rules
from stressor.core.tonight import tonight
from stressor.history.store import open_store
from tests.history.nights import FIXED, SLOWER, night

RULES = Rules()


@pytest.fixture(scope="module")
def where(tmp_path_factory: pytest.TempPathFactory) -> str:
    return str(tmp_path_factory.mktemp("kept") / "history.db")


def test_every_night_says_what_it_would_say_without_the_one_before(where: str) -> None:
    """Replays a regression from the first run until after its fix."""
    used = 0
    with open_store(where) as store:
        for number in range(FIXED + 6):
            run = night(number)
            store.put(run)
            known = nights_kept.load(store, run)
            nights = nights_store.read(store, run, RULES, known.columns)
            assert nights.history == nights_store.read(store, run, RULES).history
            now = tonight(nights.history, (), known.judged)
            assert now == tonight(nights.history, ())
            used += sum(one.nights == number for one in known.judged.values())
            left = nights_kept.Left(nights.columns, now.kept)
            nights_kept.save(store, run, left)
            again = nights_kept.load(store, run)
            assert again.judged == left.judged
            assert again.columns.encoded() == left.columns.encoded()
    assert used > 3 * SLOWER - 30


def test_what_another_program_has_kept_is_not_used(where: str) -> None:
    run = night(0)
    with open_store(where) as store:
        found = json.loads(store.judgements(run.cluster, run.suite))
        assert found["judged"]
        other = json.dumps({**found, "method": "another"})
        odd = json.dumps({**found, "judged": {"a": 1}})
        for content in (other, odd, "{", "[]", "3"):
            store.keep_judgements(run.cluster, run.suite, content)
            assert nights_kept.load(store, run) == nights_kept.Left()


def test_whichever_code_judges_counts() -> None:
    package = changepoint.__name__.rpartition(".")[0]
    imported = grimp.build_graph("stressor", cache_dir=None).find_upstream_modules(changepoint.__name__)
    expected = {name for name in imported if name.startswith(f"{package}.")} | {changepoint.__name__, kept.__name__}
    assert {module.__name__ for module in nights_kept.JUDGES} == expected
