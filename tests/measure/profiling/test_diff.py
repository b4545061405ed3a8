"""Regressions are found in real profiles, and none are reported where there are none."""

from collections.abc import Mapping

import pytest

from stressor.measure.profiling.diff import FunctionChange, build_scale, find_changes, find_growth_path
from stressor.measure.profiling.pprof import CpuProfile, Stack, decode_profile
from tests.support import pprof_builder
from tests.support.pprof_fixtures import load_recorded_profile


def compare_profiles(before: CpuProfile, after: CpuProfile) -> tuple[FunctionChange, ...]:
    return find_changes(before, after, build_scale(before, after))


def build_profile(stacks: Mapping[Stack, int], duration_s: float = 10.0) -> CpuProfile:
    return decode_profile(pprof_builder.build_profile_bytes(stacks, duration_s))


def list_signed_names(result: tuple[FunctionChange, ...]) -> list[str]:
    return [f"{'+' if change.change > 0 else '-'}{change.name}" for change in result]


@pytest.mark.parametrize(("name", "self_part", "part"), [("allocated", 0.1572, 0.1664), ("mix", 0.1094, 0.1390)])
@pytest.mark.parametrize("before", ["before", "busy"])
def test_the_function_that_was_added_comes_first(before: str, name: str, self_part: float, part: float) -> None:
    """Two real profiles of one program, checked against `go tool pprof -top`."""
    old, new = load_recorded_profile(before), load_recorded_profile(name)
    scale = build_scale(old, new)
    first = find_changes(old, new, scale)[0]
    assert (first.name, first.self_before, first.cumulative_before) == (f"main.{name}", 0, 0)
    assert first.self_after / scale.after.utilization == pytest.approx(self_part, abs=5e-5)
    assert first.cumulative_after / scale.after.utilization == pytest.approx(part, abs=5e-5)
    path = find_growth_path(first.name, old, new, scale)
    assert path == ("runtime.main", "main.main", "main.sync", f"main.{name}")


def test_a_busy_machine_makes_no_function_slower() -> None:
    """The same work took 6 s of CPU time within 67 s, and within 19 s."""
    assert compare_profiles(load_recorded_profile("busy"), load_recorded_profile("before")) == ()
    assert compare_profiles(load_recorded_profile("before"), load_recorded_profile("busy")) == ()


BASE: Mapping[Stack, int] = {("main", "read"): 100, ("main", "write"): 300, ("main", "sort"): 400}


def test_more_load_makes_no_function_slower() -> None:
    twice = {stack: 2 * count for stack, count in BASE.items()}
    assert compare_profiles(build_profile(BASE), build_profile(twice)) == ()


def test_removed_function_does_not_make_others_regress() -> None:
    """`sort` goes from 50 % to 80 % of the CPU time, but its absolute time is unchanged."""
    remaining: pprof_builder.Stacks = {("main", "read"): 100, ("main", "sort"): 400}
    assert list_signed_names(compare_profiles(build_profile(BASE), build_profile(remaining))) == ["-write"]


def test_a_shorter_recording_makes_no_function_faster() -> None:
    """Shares are relative to the recording time."""
    half = {stack: count // 2 for stack, count in BASE.items()}
    scale = build_scale(build_profile(BASE), build_profile(half, 5.0))
    assert scale.before.utilization == scale.after.utilization == pytest.approx(0.8)
    assert compare_profiles(build_profile(BASE), build_profile(half, 5.0)) == ()


def test_a_new_function_comes_before_its_callers_and_what_it_calls() -> None:
    """`pods` has little self time, like the kubelet function that caused a 15 % regression."""
    after = {**BASE, ("main", "loop", "pods", "sort"): 100, ("main", "loop", "pods", "copy"): 80}
    old = build_profile({**BASE, ("main", "loop"): 300, ("main", "copy"): 100})
    new = build_profile({**after, ("main", "loop"): 400, ("main", "copy"): 100})
    result = compare_profiles(old, new)
    assert list_signed_names(result)[:2] == ["+pods", "+loop"]
    assert result[0].change < result[1].change


def test_a_function_that_became_slower_comes_before_its_callers() -> None:
    new = build_profile({**BASE, ("main", "read"): 250})
    result = compare_profiles(build_profile(BASE), new)
    assert list_signed_names(result) == ["+read"]
    assert result[0].cumulative_before == pytest.approx(0.1)
    assert result[0].cumulative_after == pytest.approx(0.25)
    # Normalized to a program total of 0.8 cores instead of 0.95.
    assert result[0].change == pytest.approx(0.25 * 0.8 / 0.95 - 0.1)


@pytest.mark.parametrize(("count", "names"), [(16, []), (18, ["+new"])])
def test_a_change_counts_beyond_four_standard_errors(count: int, names: list[str]) -> None:
    """Growth from 0 to n of many samples is sqrt(n) standard errors."""
    base: pprof_builder.Stacks = {("main",): 2000}
    new = build_profile({**base, ("main", "new"): count})
    assert list_signed_names(compare_profiles(build_profile(base), new)) == names


def test_significant_change_below_the_minimum_is_ignored() -> None:
    """In half an hour of a busy program, growth from 0 to 0.45 % is 29 standard errors."""
    base: pprof_builder.Stacks = {("main",): 200_000}
    assert compare_profiles(build_profile(base), build_profile({**base, ("main", "new"): 900})) == ()
    assert list_signed_names(compare_profiles(build_profile(base), build_profile({**base, ("main", "new"): 1100}))) == [
        "+new"
    ]


def test_a_function_that_calls_itself_counts_once() -> None:
    new = build_profile({**BASE, ("main", "walk", "walk", "walk"): 200})
    first = compare_profiles(build_profile(BASE), new)[0]
    assert first.name == "walk"
    assert first.cumulative_after == pytest.approx(0.2)


def test_core_counts_give_shares_of_all_cores() -> None:
    old, new = build_profile(BASE), build_profile(BASE)
    scale = build_scale(old, new, (4, 8))
    assert (scale.before.utilization, scale.after.utilization) == pytest.approx((0.2, 0.1))
    assert scale.unit == "of all cores"


def test_core_counts_normalize_load_that_scales_with_cores() -> None:
    """`write` was removed, and `sort` uses the same share of each core."""
    old, new = build_profile(BASE), build_profile({("main", "read"): 200, ("main", "sort"): 800})
    assert list_signed_names(find_changes(old, new, build_scale(old, new, (4, 8)))) == ["-write"]
    assert "+sort" in list_signed_names(find_changes(old, new, build_scale(old, new)))


def test_without_a_duration_shares_are_of_the_programs_own_time() -> None:
    old, new = build_profile(BASE, 0), build_profile({**BASE, ("main", "new"): 200})
    scale = build_scale(old, new)
    assert (scale.unit, scale.after.utilization) == ("of the program's CPU time", 1.0)
    assert find_changes(old, new, scale)[0].cumulative_after == pytest.approx(0.2)


def test_growth_path_is_the_call_path_that_grew() -> None:
    """`copy` is mostly called by `sort`, but no more often than before."""
    old = {**BASE, ("main", "sort", "copy"): 500, ("main", "pods", "copy"): 10}
    new = {**old, ("main", "pods", "copy"): 300}
    before, after = build_profile(old), build_profile(new)
    assert find_growth_path("copy", before, after, build_scale(before, after)) == ("main", "pods", "copy")


def test_more_load_does_not_change_the_growth_path() -> None:
    """Everything is done twice as often, and `pods` copies more than that."""
    old = build_profile({("main", "sort", "copy"): 500, ("main", "pods", "copy"): 10, ("main",): 990})
    new = build_profile({("main", "sort", "copy"): 1000, ("main", "pods", "copy"): 400, ("main",): 1980})
    scale = build_scale(old, new)
    assert find_changes(old, new, scale)[0].name == "pods"
    assert find_growth_path("copy", old, new, scale) == ("main", "pods", "copy")


@pytest.mark.parametrize(("was", "now"), [(20, 20), (600, 600), (600, 60), (60, 600), (10**6, 10**6)])
def test_detection_limit_is_where_a_new_function_becomes_significant(was: int, now: int) -> None:
    """One sample below the limit is not a change; one above is."""
    before = decode_profile(pprof_builder.build_profile_bytes({("main",): was}))

    def compute_change_at(share: float) -> float:
        new = round(now * share)
        after = decode_profile(pprof_builder.build_profile_bytes({("main",): now - new, ("main", "new"): new}))
        return build_scale(before, after).compute_change(0, new * pprof_builder.PERIOD_NS)

    visible = build_scale(before, decode_profile(pprof_builder.build_profile_bytes({("main",): now}))).detection_limit
    assert compute_change_at(visible + 1 / now) > 0
    assert compute_change_at(visible - 1 / now) == 0
