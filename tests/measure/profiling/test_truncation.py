"""Stacks that Go has truncated must not make a function look slower."""

from stressor.measure.profiling.diff import build_scale
from stressor.measure.profiling.pprof import CpuProfile, decode_profile
from stressor.measure.profiling.render import NamedProfile, ProfileDiff, diff_profiles, render_diff_text
from tests.support.pprof_builder import build_raw_profile


def build_profile(removed=(), new_work=0) -> CpuProfile:
    """A server whose requests pass 70 filters, without those in `removed`."""
    calls = ("serve", *(f"filter{index}" for index in range(70) if index not in removed))
    stacks = {(*calls, "encode"): 600, ("gc", "scan"): 400}
    if new_work:
        stacks[*calls, "validate", "match"] = new_work
    return decode_profile(build_raw_profile({stack[-64:]: count for stack, count in stacks.items()}))


def compare_profiles(before: CpuProfile, after: CpuProfile) -> ProfileDiff:
    return diff_profiles(NamedProfile("a", before), NamedProfile("b", after), build_scale(before, after))


def test_callers_that_come_into_view_are_not_slower() -> None:
    result = compare_profiles(build_profile(), build_profile(range(40, 44)))
    assert result.verdict == "unknown"
    assert result.unverifiable == ("filter3", "filter4", "filter5", "filter6")
    assert "stacks are truncated at 64 calls" in render_diff_text(result, None)


def test_outermost_recorded_call_may_be_the_removed_one() -> None:
    assert compare_profiles(build_profile(), build_profile([7, 40, 41, 42])).verdict == "unknown"


def test_stack_that_is_no_longer_truncated_is_not_slower() -> None:
    assert compare_profiles(build_profile(), build_profile(range(40, 60))).verdict == "unknown"


def test_new_function_in_truncated_stacks_is_found() -> None:
    result = compare_profiles(build_profile(), build_profile(range(40, 44), new_work=200))
    assert result.verdict == "slower"
    assert [change.name for change in result.grown[:2]] == ["validate", "match"]


def test_equal_truncated_profiles_are_the_same() -> None:
    assert compare_profiles(build_profile(), build_profile()).verdict == "same"
