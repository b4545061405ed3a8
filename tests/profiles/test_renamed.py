"""A renamed function is not a change, unless it also uses more CPU time."""

from collections.abc import Callable

import pytest

from stressor.profiles.change import changes, pair
from stressor.profiles.decode import Profile, decode
from stressor.profiles.renamed import renamed, with_names
from tests.profiles import made
from tests.profiles.recorded import recorded

BASE: made.Stacks = {("main", "read"): 100, ("main", "write"): 300, ("main", "sort"): 400}


def names(before: made.Stacks, after: made.Stacks) -> dict[str, str]:
    one, other = decode(made.profile(before)), decode(made.profile(after))
    return renamed(one, other, pair(one, other))


def with_new(profile: Profile, new: Callable[[str], str]) -> Profile:
    return with_names(profile, {name: new(name) for stack in profile.stacks for name in stack})


@pytest.mark.parametrize("before", ["before", "busy"])
@pytest.mark.parametrize("slower", ["mix", "allocated"])
def test_a_package_that_moved_does_not_hide_the_slower_function(before: str, slower: str) -> None:
    """Recorded profiles; in the second one, all of encoding/json has another path."""
    old = recorded(before)
    new = with_new(recorded(slower), lambda name: name.replace("encoding/json.", "json/v2."))
    scale = pair(old, new)
    assert changes(old, new, scale)[0].name.startswith("json/v2.")
    found = renamed(old, new, scale)
    assert found["encoding/json.Marshal"] == "json/v2.Marshal"
    assert [one.name for one in changes(with_names(old, found), new, scale)] == [f"main.{slower}"]


def test_more_load_makes_no_other_function_of_it() -> None:
    after: made.Stacks = {("main", "read"): 200, ("main", "write"): 600, ("main", "order"): 800}
    assert names(BASE, after) == {"sort": "order"}


def test_a_new_function_that_takes_more_or_has_other_callers_is_new() -> None:
    rest: made.Stacks = {("main", "read"): 100, ("main", "write"): 300}
    assert names(BASE, {**rest, ("main", "order"): 800}) == {}
    assert names(BASE, {**rest, ("main", "write", "order"): 400}) == {}
    assert names(BASE, {**BASE, ("main", "order"): 400}) == {}


def test_of_several_the_one_with_its_own_name_or_the_nearest_is_taken() -> None:
    before: made.Stacks = {("main", "a.get"): 400, ("main", "a.put"): 410, ("main", "a.run"): 300}
    after: made.Stacks = {("main", "b.get"): 410, ("main", "b.put"): 400, ("main", "b.do"): 310}
    assert names(before, after) == {"a.get": "b.get", "a.put": "b.put", "a.run": "b.do"}


def test_of_a_dozen_samples_nothing_is_guessed() -> None:
    """Sampling noise can explain a function that is seen in only one profile."""
    few: made.Stacks = {("main", "read"): 6, ("main", "sort"): 4}
    other: made.Stacks = {("main", "read"): 6, ("main", "order"): 4}
    assert names(few, other) == {}
    many = {stack: 20 * count for stack, count in few.items()}
    assert names(many, {stack: 20 * count for stack, count in other.items()}) == {"sort": "order"}
