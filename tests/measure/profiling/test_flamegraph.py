"""Flame graphs: layout, colours, and escaping of function names."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from xml.etree import ElementTree

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.base.errors import ProfileError
from stressor.measure.profiling.diff import build_scale
from stressor.measure.profiling.flamegraph import (
    GRAPH_WIDTH,
    MARGIN,
    ROW_HEIGHT,
    render_differential_graph,
    render_flame_graph,
)
from stressor.measure.profiling.pprof import CpuProfile, Stack, decode_profile
from tests.support import pprof_builder
from tests.support.pprof_fixtures import load_recorded_profile

SVG = "{http://www.w3.org/2000/svg}"
BEFORE: Mapping[Stack, int] = {
    ("main", "a"): 400,
    ("main", "b", "old"): 300,
    ("main", "b", "old", "gone"): 100,
    ("main", "c"): 200,
}
AFTER: Mapping[Stack, int] = {("main", "a"): 400, ("main", "b", "new"): 300, ("main", "c"): 500}


def build_profile(stacks: Mapping[Stack, int]) -> CpuProfile:
    return decode_profile(pprof_builder.build_profile_bytes(stacks))


@dataclass(frozen=True, slots=True)
class SvgFrame:
    """A frame parsed from the SVG."""

    name: str
    tooltip: str
    colour: str
    left: float
    level: int
    width: float
    label: str


def parse_frames(svg: str) -> Iterator[SvgFrame]:
    root = ElementTree.fromstring(svg)
    top = min((float(element[1].attrib["y"]) for element in root.iter(f"{SVG}g")), default=0)
    for group in root.iter(f"{SVG}g"):
        title, rect = group[0].text or "", group[1].attrib
        name, _, tooltip = title.rpartition("\n")
        level = round((float(rect["y"]) - top) / ROW_HEIGHT)
        label = group[2].text or "" if len(group) > 2 else ""
        left, width = float(rect["x"]) - MARGIN, float(rect["width"])
        yield SvgFrame(name, tooltip, rect["class"], left, level, width, label)


def render_diff(before: CpuProfile, after: CpuProfile) -> str:
    return render_differential_graph(before, after, build_scale(before, after), ["before", "after"])


def test_frames_are_as_wide_as_their_share_and_below_their_callers() -> None:
    frames = {entry.name: entry for entry in parse_frames(render_flame_graph(build_profile(BEFORE), ["title"]))}
    assert {name: entry.level for name, entry in frames.items()} == {
        "main": 0, "a": 1, "b": 1, "c": 1, "old": 2, "gone": 3,
    }  # fmt: skip
    assert frames["main"].width == pytest.approx(GRAPH_WIDTH, abs=1)
    assert frames["a"].width == pytest.approx(0.4 * GRAPH_WIDTH, abs=1)
    assert frames["b"].left == pytest.approx(frames["a"].left + frames["a"].width, abs=1)
    assert (frames["gone"].tooltip, frames["gone"].label) == ("10 % of a core", "gone")


def test_colours_show_grown_shrunk_and_new_frames() -> None:
    frames = {entry.name: entry for entry in parse_frames(render_diff(build_profile(BEFORE), build_profile(AFTER)))}
    assert {name: entry.colour for name, entry in frames.items()} == {
        "main": "same", "a": "same", "b": "down2", "new": "new", "c": "up3",
    }  # fmt: skip
    assert frames["c"].tooltip == "20 -> 50 % of a core"


@pytest.mark.parametrize(
    ("samples", "colour"), [(1900, "same"), (2300, "up1"), (3500, "up2"), (4500, "up3"), (900, "down3")]
)
def test_the_more_of_a_frame_is_growth_the_stronger_its_colour(samples: int, colour: str) -> None:
    """`rest` compensates, so that the program's total CPU time is unchanged."""
    before = build_profile({("f",): 2000, ("rest",): 8000})
    after = build_profile({("f",): samples, ("rest",): 10000 - samples})
    assert next(entry.colour for entry in parse_frames(render_diff(before, after)) if entry.name == "f") == colour


def test_more_load_makes_no_growth_look_smaller() -> None:
    """`f` triples its share, while the program does four times the work."""
    before = build_profile({("f",): 500, ("rest",): 9500})
    after = build_profile({("f",): 6000, ("rest",): 34000})
    assert {entry.name: entry.colour for entry in parse_frames(render_diff(before, after))}["f"] == "up3"


def test_removed_frames_are_listed() -> None:
    """Its callees are not listed separately."""
    svg = render_diff(build_profile(BEFORE), build_profile(AFTER))
    below = svg.partition("Only in the earlier profile")[2]
    assert re.findall(r">( +[\d.]+  .*)</text>", below) == ["       40  old, called by b"]
    assert "so not drawn (% of a core): nothing" in render_diff(build_profile(BEFORE), build_profile(BEFORE))


def test_largest_removed_frames_are_listed_and_the_rest_counted() -> None:
    many: pprof_builder.Stacks = {("main", f"f{index:02}"): 100 + index for index in range(50)}
    svg = render_diff(build_profile({**many, ("main",): 1}), build_profile({("main",): 1000}))
    assert "the 40 largest of 50" in svg
    assert "f49, called by main" in svg
    assert "f09, called by main" not in svg


def test_real_profiles_show_the_function_that_was_added_and_no_other_change() -> None:
    frames = list(parse_frames(render_diff(load_recorded_profile("before"), load_recorded_profile("mix"))))
    changed = [entry for entry in frames if entry.colour != "same"]
    assert (changed[-1].name, changed[-1].colour) == ("main.mix", "new")
    assert {entry.level > changed[-1].level for entry in changed[:-1]} <= {True}
    assert len(frames) > 500


def test_a_long_name_is_cut_to_its_frame_and_whole_in_its_tooltip() -> None:
    name = f"k8s.io/kubernetes/pkg/kubelet.(*Kubelet).{'Sync' * 60}[go.shape.struct {{ a int }}]"
    frame = next(parse_frames(render_flame_graph(build_profile({(name,): 1}), ["title"])))
    assert frame.name == name
    assert frame.label.startswith("kubelet.(*Kubelet).SyncSync")
    assert frame.label.endswith("..")
    assert len(frame.label) * 6.6 < GRAPH_WIDTH


def test_svg_has_no_scripts_or_external_resources() -> None:
    svg = render_diff(load_recorded_profile("before"), load_recorded_profile("allocated"))
    assert set(re.findall(r"https?://[^\"<]*", svg)) == {"http://www.w3.org/2000/svg"}
    tags = {element.tag.removeprefix(SVG) for element in ElementTree.fromstring(svg).iter()}
    assert tags == {"svg", "title", "style", "rect", "text", "g"}
    assert "prefers-color-scheme: dark" in svg


def test_endless_recursion_is_cut_off() -> None:
    svg = render_flame_graph(build_profile({("f",) * 1000: 1}), ["title"])
    assert len(list(parse_frames(svg))) == 256


def test_oversized_svg_is_refused() -> None:
    """A 30 kB profile can hold 1,000 stacks of long names whose characters take six bytes in XML: gigabytes."""
    calls = tuple(f"{index}" + '"' * 990 for index in range(40))
    hostile = build_profile({(f"{index:03}", *calls): 1 for index in range(100)})
    with pytest.raises(ProfileError, match="flame graph exceeds 16 MiB: omit --svg"):
        render_flame_graph(hostile, ["title"])


names = st.text(st.characters(codec="utf-8"), min_size=1, max_size=8)
stacks = st.dictionaries(
    st.lists(names, min_size=1, max_size=3).map(tuple), st.integers(1, 999), min_size=1, max_size=4
)


@settings(max_examples=20)
@given(stacks, stacks)
def test_function_names_cannot_inject_markup(before: dict[Stack, int], after: dict[Stack, int]) -> None:
    hostile = {("</title><script>alert(1)</script>", *stack): n for stack, n in after.items()}
    old, new = build_profile({**before, **after}), build_profile({**hostile, **before})
    heading = [" ".join(stack) for stack in after]
    for svg in (render_flame_graph(new, heading), render_differential_graph(old, new, build_scale(old, new), heading)):
        assert {element.tag for element in ElementTree.fromstring(svg).iter()} <= {
            f"{SVG}{tag}" for tag in ("svg", "title", "style", "rect", "text", "g")
        }
