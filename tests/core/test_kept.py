"""A cached evaluation is used only while its values and rules are unchanged."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core.changepoint import Judgement, Night, Rules, Settled, Worse, judge
from stressor.core.kept import Kept, judge_on, keep

RULES = Rules(1.0, Worse.HIGHER)
MARKED = Judgement((), (), "from the cache", Settled())


def nights(values: Sequence[float | None]) -> list[Night]:
    return [Night(86400.0 * at, value) for at, value in enumerate(values)]


def calm(count: int) -> list[float | None]:
    return [100.0 + at % 5 for at in range(count)]


@st.composite
def histories(draw: st.DrawFn) -> list[float | None]:
    """Levels of several runs each, with outliers and gaps."""
    values: list[float | None] = []
    for level in draw(st.lists(st.sampled_from([100.0, 110.0, 150.0]), min_size=1, max_size=6)):
        length = draw(st.integers(1, 40))
        values += [level + draw(st.integers(0, 6)) for _ in range(length)]
    for at in draw(st.lists(st.integers(0, len(values) - 1), max_size=6)):
        values[at] = draw(st.sampled_from([None, 40.0, 300.0]))
    return values


@settings(max_examples=200)
@given(values=histories(), count=st.integers(0, 240), change=st.none() | st.integers(0, 239))
def test_it_is_always_what_the_whole_computation_says(
    values: list[float | None], count: int, change: int | None
) -> None:
    """For any cache position, also after a run was re-imported."""
    history = nights(values)
    known = keep(history[:count], RULES, judge(history[:count], RULES))
    if change is not None and change < len(history):
        history[change] = history[change]._replace(value=205.0)
    assert judge_on(history, RULES, known) == judge(history, RULES)


def test_the_same_nights_are_not_judged_again() -> None:
    history = nights(calm(30))
    assert judge_on(history, RULES, keep(history, RULES, MARKED)) is MARKED


@pytest.mark.parametrize("rules", [Rules(2.0, Worse.HIGHER), Rules(1.0, Worse.LOWER), Rules(1.0, Worse.HIGHER, 0.001)])
def test_by_other_rules_all_is_judged_anew(rules: Rules) -> None:
    history = nights(calm(30))
    known = keep(history, RULES, MARKED)
    assert judge_on(history, rules, known) == judge(history, rules)


@pytest.mark.parametrize("at", [0, 15, 29])
def test_a_night_that_says_otherwise_now_has_all_judged_anew(at: int) -> None:
    history = nights(calm(30))
    known = keep(history, RULES, MARKED)
    for value in (None, 104.5):
        history[at] = history[at]._replace(value=value)
        assert judge_on(history, RULES, known) == judge(history, RULES)
    assert judge_on(history[:20], RULES, known) == judge(history[:20], RULES)


def test_a_longer_history_goes_on_from_what_is_settled() -> None:
    """A boundary that is removed from the checkpoint stays missing, which a full search would not allow."""
    history = nights([*calm(100), *(value and value + 50 for value in calm(60))])
    found = judge(history[:150], RULES)
    assert 100 in found.settled.borders
    forgotten = replace(found, settled=replace(found.settled, borders=()))
    known: Kept = keep(history[:150], RULES, forgotten)
    assert found.changes
    assert judge_on(history, RULES, known).changes == ()
