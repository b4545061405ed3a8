"""A renamed function is not a change, unless it also uses more CPU time."""

from collections.abc import Callable

import pytest

from stressor.measure.profiling.diff import apply_renames, build_scale, detect_renames, find_changes
from stressor.measure.profiling.pprof import CpuProfile, decode_profile
from tests.support import pprof_builder
from tests.support.pprof_fixtures import load_recorded_profile

BASE: pprof_builder.Stacks = {("main", "read"): 100, ("main", "write"): 300, ("main", "sort"): 400}


def find_renames(before: pprof_builder.Stacks, after: pprof_builder.Stacks) -> dict[str, str]:
    old, new = (
        decode_profile(pprof_builder.build_profile_bytes(before)),
        decode_profile(pprof_builder.build_profile_bytes(after)),
    )
    return detect_renames(old, new, build_scale(old, new))


def rename_functions(profile: CpuProfile, new: Callable[[str], str]) -> CpuProfile:
    return apply_renames(profile, {name: new(name) for stack in profile.stacks for name in stack})


@pytest.mark.parametrize("before", ["before", "busy"])
@pytest.mark.parametrize("slower", ["mix", "allocated"])
def test_a_package_that_moved_does_not_hide_the_slower_function(before: str, slower: str) -> None:
    """Recorded profiles; in the second one, all of encoding/json has another path."""
    old = load_recorded_profile(before)
    new = rename_functions(load_recorded_profile(slower), lambda name: name.replace("encoding/json.", "json/v2."))
    scale = build_scale(old, new)
    assert find_changes(old, new, scale)[0].name.startswith("json/v2.")
    renames = detect_renames(old, new, scale)
    assert renames["encoding/json.Marshal"] == "json/v2.Marshal"
    assert [change.name for change in find_changes(apply_renames(old, renames), new, scale)] == [f"main.{slower}"]


def test_rename_is_detected_under_higher_load() -> None:
    after: pprof_builder.Stacks = {("main", "read"): 200, ("main", "write"): 600, ("main", "order"): 800}
    assert find_renames(BASE, after) == {"sort": "order"}


def test_a_new_function_that_takes_more_or_has_other_callers_is_new() -> None:
    rest: pprof_builder.Stacks = {("main", "read"): 100, ("main", "write"): 300}
    assert find_renames(BASE, {**rest, ("main", "order"): 800}) == {}
    assert find_renames(BASE, {**rest, ("main", "write", "order"): 400}) == {}
    assert find_renames(BASE, {**BASE, ("main", "order"): 400}) == {}


def test_same_base_name_wins_then_the_closest_time() -> None:
    before: pprof_builder.Stacks = {("main", "a.get"): 400, ("main", "a.put"): 410, ("main", "a.run"): 300}
    after: pprof_builder.Stacks = {("main", "b.get"): 410, ("main", "b.put"): 400, ("main", "b.do"): 310}
    assert find_renames(before, after) == {"a.get": "b.get", "a.put": "b.put", "a.run": "b.do"}


def test_no_rename_is_guessed_from_few_samples() -> None:
    """Sampling noise can explain a function that is seen in only one profile."""
    few: pprof_builder.Stacks = {("main", "read"): 6, ("main", "sort"): 4}
    other: pprof_builder.Stacks = {("main", "read"): 6, ("main", "order"): 4}
    assert find_renames(few, other) == {}
    many = {stack: 20 * count for stack, count in few.items()}
    assert find_renames(many, {stack: 20 * count for stack, count in other.items()}) == {"sort": "order"}
