"""Flame graphs: layout, colours, and escaping of function names."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from xml.etree import ElementTree

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.errors import ProfileError
from stressor.profiles.change import pair
from stressor.profiles.decode import Profile, Stack, decode
from stressor.profiles.flame import INNER, MARGIN, ROW, differential, flame
from tests.profiles import made
from tests.profiles.recorded import recorded

SVG = "{http://www.w3.org/2000/svg}"
BEFORE: Mapping[Stack, int] = {
    ("main", "a"): 400,
    ("main", "b", "old"): 300,
    ("main", "b", "old", "gone"): 100,
    ("main", "c"): 200,
}
AFTER: Mapping[Stack, int] = {("main", "a"): 400, ("main", "b", "new"): 300, ("main", "c"): 500}


def profile(stacks: Mapping[Stack, int]) -> Profile:
    return decode(made.profile(stacks))


@dataclass(frozen=True, slots=True)
class Drawn:
    """A frame parsed from the SVG."""

    name: str
    told: str
    colour: str
    left: float
    level: int
    width: float
    label: str


def drawn(svg: str) -> Iterator[Drawn]:
    root = ElementTree.fromstring(svg)
    top = min((float(one[1].attrib["y"]) for one in root.iter(f"{SVG}g")), default=0)
    for group in root.iter(f"{SVG}g"):
        title, rect = group[0].text or "", group[1].attrib
        name, _, told = title.rpartition("\n")
        level = round((float(rect["y"]) - top) / ROW)
        label = group[2].text or "" if len(group) > 2 else ""
        left, width = float(rect["x"]) - MARGIN, float(rect["width"])
        yield Drawn(name, told, rect["class"], left, level, width, label)


def diff(before: Profile, after: Profile) -> str:
    return differential(before, after, pair(before, after), ["before", "after"])


def test_frames_are_as_wide_as_their_share_and_below_their_callers() -> None:
    frames = {one.name: one for one in drawn(flame(profile(BEFORE), ["title"]))}
    assert {name: one.level for name, one in frames.items()} == {
        "main": 0, "a": 1, "b": 1, "c": 1, "old": 2, "gone": 3,
    }  # fmt: skip
    assert frames["main"].width == pytest.approx(INNER, abs=1)
    assert frames["a"].width == pytest.approx(0.4 * INNER, abs=1)
    assert frames["b"].left == pytest.approx(frames["a"].left + frames["a"].width, abs=1)
    assert (frames["gone"].told, frames["gone"].label) == ("10 % of a core", "gone")


def test_colours_tell_what_grew_shrank_and_is_new() -> None:
    frames = {one.name: one for one in drawn(diff(profile(BEFORE), profile(AFTER)))}
    assert {name: one.colour for name, one in frames.items()} == {
        "main": "same", "a": "same", "b": "down2", "new": "new", "c": "up3",
    }  # fmt: skip
    assert frames["c"].told == "20 -> 50 % of a core"


@pytest.mark.parametrize(
    ("samples", "colour"),
    [(1900, "same"), (2300, "up1"), (3500, "up2"), (4500, "up3"), (900, "down3")],
)
def test_the_more_of_a_frame_is_growth_the_stronger_its_colour(samples: int, colour: str) -> None:
    """`rest` compensates, so that the program's total CPU time is unchanged."""
    before = profile({("f",): 2000, ("rest",): 8000})
    after = profile({("f",): samples, ("rest",): 10000 - samples})
    assert next(one.colour for one in drawn(diff(before, after)) if one.name == "f") == colour


def test_more_load_makes_no_growth_look_smaller() -> None:
    """`f` triples its share, while the program does four times the work."""
    before = profile({("f",): 500, ("rest",): 9500})
    after = profile({("f",): 6000, ("rest",): 34000})
    assert {one.name: one.colour for one in drawn(diff(before, after))}["f"] == "up3"


def test_what_only_the_profile_before_has_is_listed() -> None:
    """Its callees are not listed separately."""
    svg = diff(profile(BEFORE), profile(AFTER))
    below = svg.partition("Only in the earlier profile")[2]
    assert re.findall(r">( +[\d.]+  .*)</text>", below) == ["       40  old, called by b"]
    assert "so not drawn (% of a core): nothing" in diff(profile(BEFORE), profile(BEFORE))


def test_the_largest_that_are_missing_are_listed_and_the_others_counted() -> None:
    many: made.Stacks = {("main", f"f{at:02}"): 100 + at for at in range(50)}
    svg = diff(profile({**many, ("main",): 1}), profile({("main",): 1000}))
    assert "the 40 largest of 50" in svg
    assert "f49, called by main" in svg
    assert "f09, called by main" not in svg


def test_real_profiles_show_the_function_that_was_added_and_no_other_change() -> None:
    frames = list(drawn(diff(recorded("before"), recorded("mix"))))
    changed = [one for one in frames if one.colour != "same"]
    assert (changed[-1].name, changed[-1].colour) == ("main.mix", "new")
    assert {one.level > changed[-1].level for one in changed[:-1]} <= {True}
    assert len(frames) > 500


def test_a_long_name_is_cut_to_its_frame_and_whole_in_its_tooltip() -> None:
    name = f"k8s.io/kubernetes/pkg/kubelet.(*Kubelet).{'Sync' * 60}[go.shape.struct {{ a int }}]"
    frame = next(drawn(flame(profile({(name,): 1}), ["title"])))
    assert frame.name == name
    assert frame.label.startswith("kubelet.(*Kubelet).SyncSync")
    assert frame.label.endswith("..")
    assert len(frame.label) * 6.6 < INNER


def test_a_picture_needs_nothing_from_elsewhere_and_runs_nothing() -> None:
    svg = diff(recorded("before"), recorded("allocated"))
    assert set(re.findall(r"https?://[^\"<]*", svg)) == {"http://www.w3.org/2000/svg"}
    tags = {one.tag.removeprefix(SVG) for one in ElementTree.fromstring(svg).iter()}
    assert tags == {"svg", "title", "style", "rect", "text", "g"}
    assert "prefers-color-scheme: dark" in svg


def test_endless_recursion_is_cut_off() -> None:
    svg = flame(profile({("f",) * 1000: 1}), ["title"])
    assert len(list(drawn(svg))) == 256


def test_a_picture_that_no_browser_could_show_is_refused() -> None:
    """A 30 kB profile can hold 1,000 stacks of long names whose characters take six bytes in XML: gigabytes."""
    calls = tuple(f"{at}" + '"' * 990 for at in range(40))
    hostile = profile({(f"{at:03}", *calls): 1 for at in range(100)})
    with pytest.raises(ProfileError, match="flame graph exceeds 16 MiB: omit --svg"):
        flame(hostile, ["title"])


names = st.text(st.characters(codec="utf-8"), min_size=1, max_size=8)
stacks = st.dictionaries(
    st.lists(names, min_size=1, max_size=3).map(tuple), st.integers(1, 999), min_size=1, max_size=4
)


@settings(max_examples=20)
@given(stacks, stacks)
def test_no_name_breaks_out_of_its_place(before: dict[Stack, int], after: dict[Stack, int]) -> None:
    hostile = {("</title><script>alert(1)</script>", *stack): n for stack, n in after.items()}
    old, new = profile({**before, **after}), profile({**hostile, **before})
    heading = [" ".join(stack) for stack in after]
    for svg in (flame(new, heading), differential(old, new, pair(old, new), heading)):
        assert {one.tag for one in ElementTree.fromstring(svg).iter()} <= {
            f"{SVG}{tag}" for tag in ("svg", "title", "style", "rect", "text", "g")
        }
