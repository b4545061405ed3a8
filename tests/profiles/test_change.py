"""Regressions are found in real profiles, and none are reported where there are none."""

from collections.abc import Mapping

import pytest

from stressor.profiles.change import Change, changes, pair, way_to
from stressor.profiles.decode import Profile, Stack, decode
from tests.profiles import made
from tests.profiles.recorded import recorded


def compared(before: Profile, after: Profile) -> tuple[Change, ...]:
    return changes(before, after, pair(before, after))


def profile(stacks: Mapping[Stack, int], duration_s: float = 10.0) -> Profile:
    return decode(made.profile(stacks, duration_s))


def named(found: tuple[Change, ...]) -> list[str]:
    return [f"{'+' if one.change > 0 else '-'}{one.name}" for one in found]


@pytest.mark.parametrize(("name", "self_part", "part"), [("allocated", 0.1572, 0.1664), ("mix", 0.1094, 0.1390)])
@pytest.mark.parametrize("before", ["before", "busy"])
def test_the_function_that_was_added_comes_first(before: str, name: str, self_part: float, part: float) -> None:
    """Two real profiles of one program, checked against `go tool pprof -top`."""
    old, new = recorded(before), recorded(name)
    scale = pair(old, new)
    first = changes(old, new, scale)[0]
    assert (first.name, first.self_before, first.cumulative_before) == (f"main.{name}", 0, 0)
    assert first.self_after / scale.after.busy == pytest.approx(self_part, abs=5e-5)
    assert first.cumulative_after / scale.after.busy == pytest.approx(part, abs=5e-5)
    way = way_to(first.name, old, new, scale)
    assert way == ("runtime.main", "main.main", "main.sync", f"main.{name}")


def test_a_busy_machine_makes_no_function_slower() -> None:
    """The same work took 6 s of CPU time within 67 s, and within 19 s."""
    assert compared(recorded("busy"), recorded("before")) == ()
    assert compared(recorded("before"), recorded("busy")) == ()


BASE: Mapping[Stack, int] = {("main", "read"): 100, ("main", "write"): 300, ("main", "sort"): 400}


def test_more_load_makes_no_function_slower() -> None:
    twice = {stack: 2 * count for stack, count in BASE.items()}
    assert compared(profile(BASE), profile(twice)) == ()


def test_what_stays_is_not_blamed_for_what_has_gone() -> None:
    """`sort` goes from 50 % to 80 % of the CPU time, but its absolute time is unchanged."""
    left: made.Stacks = {("main", "read"): 100, ("main", "sort"): 400}
    assert named(compared(profile(BASE), profile(left))) == ["-write"]


def test_a_shorter_recording_makes_no_function_faster() -> None:
    """Shares are relative to the recording time."""
    half = {stack: count // 2 for stack, count in BASE.items()}
    scale = pair(profile(BASE), profile(half, 5.0))
    assert scale.before.busy == scale.after.busy == pytest.approx(0.8)
    assert compared(profile(BASE), profile(half, 5.0)) == ()


def test_a_new_function_comes_before_its_callers_and_what_it_calls() -> None:
    """`pods` has little self time, like the kubelet function that caused a 15 % regression."""
    after = {**BASE, ("main", "loop", "pods", "sort"): 100, ("main", "loop", "pods", "copy"): 80}
    old = profile({**BASE, ("main", "loop"): 300, ("main", "copy"): 100})
    new = profile({**after, ("main", "loop"): 400, ("main", "copy"): 100})
    found = compared(old, new)
    assert named(found)[:2] == ["+pods", "+loop"]
    assert found[0].change < found[1].change


def test_a_function_that_became_slower_comes_before_its_callers() -> None:
    new = profile({**BASE, ("main", "read"): 250})
    found = compared(profile(BASE), new)
    assert named(found) == ["+read"]
    assert found[0].cumulative_before == pytest.approx(0.1)
    assert found[0].cumulative_after == pytest.approx(0.25)
    # Normalized to a program total of 0.8 cores instead of 0.95.
    assert found[0].change == pytest.approx(0.25 * 0.8 / 0.95 - 0.1)


@pytest.mark.parametrize(("count", "names"), [(16, []), (18, ["+new"])])
def test_a_change_counts_beyond_four_standard_errors(count: int, names: list[str]) -> None:
    """Growth from 0 to n of many samples is sqrt(n) standard errors."""
    base: made.Stacks = {("main",): 2000}
    new = profile({**base, ("main", "new"): count})
    assert named(compared(profile(base), new)) == names


def test_a_change_too_small_to_matter_is_none() -> None:
    """In half an hour of a busy program, growth from 0 to 0.45 % is 29 standard errors."""
    base: made.Stacks = {("main",): 200_000}
    assert compared(profile(base), profile({**base, ("main", "new"): 900})) == ()
    assert named(compared(profile(base), profile({**base, ("main", "new"): 1100}))) == ["+new"]


def test_a_function_that_calls_itself_counts_once() -> None:
    new = profile({**BASE, ("main", "walk", "walk", "walk"): 200})
    first = compared(profile(BASE), new)[0]
    assert first.name == "walk"
    assert first.cumulative_after == pytest.approx(0.2)


def test_shares_of_all_cores_where_machines_differ() -> None:
    old, new = profile(BASE), profile(BASE)
    scale = pair(old, new, (4, 8))
    assert (scale.before.busy, scale.after.busy) == pytest.approx((0.2, 0.1))
    assert scale.unit == "of all cores"


def test_cores_are_for_a_larger_machine_with_as_much_more_to_do() -> None:
    """`write` was removed, and `sort` uses the same share of each core."""
    old, new = profile(BASE), profile({("main", "read"): 200, ("main", "sort"): 800})
    assert named(changes(old, new, pair(old, new, (4, 8)))) == ["-write"]
    assert "+sort" in named(changes(old, new, pair(old, new)))


def test_without_a_duration_shares_are_of_the_programs_own_time() -> None:
    old, new = profile(BASE, 0), profile({**BASE, ("main", "new"): 200})
    scale = pair(old, new)
    assert (scale.unit, scale.after.busy) == ("of the program's CPU time", 1.0)
    assert changes(old, new, scale)[0].cumulative_after == pytest.approx(0.2)


def test_the_way_to_a_function_is_the_one_by_which_it_grew() -> None:
    """`copy` is mostly called by `sort`, but no more often than before."""
    old = {**BASE, ("main", "sort", "copy"): 500, ("main", "pods", "copy"): 10}
    new = {**old, ("main", "pods", "copy"): 300}
    before, after = profile(old), profile(new)
    assert way_to("copy", before, after, pair(before, after)) == ("main", "pods", "copy")


def test_more_load_does_not_change_the_way_to_a_function() -> None:
    """Everything is done twice as often, and `pods` copies more than that."""
    old = profile({("main", "sort", "copy"): 500, ("main", "pods", "copy"): 10, ("main",): 990})
    new = profile({("main", "sort", "copy"): 1000, ("main", "pods", "copy"): 400, ("main",): 1980})
    scale = pair(old, new)
    assert changes(old, new, scale)[0].name == "pods"
    assert way_to("copy", old, new, scale) == ("main", "pods", "copy")


@pytest.mark.parametrize(("was", "now"), [(20, 20), (600, 600), (600, 60), (60, 600), (10**6, 10**6)])
def test_from_which_share_on_a_new_function_shows(was: int, now: int) -> None:
    """One sample below the limit is not a change; one above is."""
    before = decode(made.profile({("main",): was}))

    def change(share: float) -> float:
        new = round(now * share)
        after = decode(made.profile({("main",): now - new, ("main", "new"): new}))
        return pair(before, after).change(0, new * made.PERIOD_NS)

    visible = pair(before, decode(made.profile({("main",): now}))).visible
    assert change(visible + 1 / now) > 0
    assert change(visible - 1 / now) == 0
