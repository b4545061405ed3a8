"""Rendering of a profile and of a diff."""

import json
from dataclasses import replace

import pytest

from stressor.base.common.text import WIDTH
from stressor.measure.profiling.diff import build_scale
from stressor.measure.profiling.pprof import decode_profile
from stressor.measure.profiling.render import (
    NamedProfile,
    ProfileDiff,
    diff_profiles,
    render_diff_json,
    render_diff_text,
    render_profile_json,
    render_profile_text,
)
from tests.support import pprof_builder
from tests.support.line_width import find_wide_lines
from tests.support.pprof_fixtures import load_recorded_profile

NEXT = "stressor profile diff a b"
KUBELET = "k8s.io/kubernetes/pkg/kubelet"
LOOP = ("main.main", f"{KUBELET}.(*Kubelet).syncLoopIteration")
BASE: pprof_builder.Stacks = {(*LOOP, "encoding/json.Marshal"): 500, (*LOOP, f"{KUBELET}/pleg.Relist"): 250}


def build_named_profile(name: str, stacks: pprof_builder.Stacks) -> NamedProfile:
    return NamedProfile(name, decode_profile(pprof_builder.build_profile_bytes(stacks, 30.0)))


def diff_stacks(before: pprof_builder.Stacks, after: pprof_builder.Stacks) -> ProfileDiff:
    first, second = build_named_profile("good.pb.gz", before), build_named_profile("bad.pb.gz", after)
    return diff_profiles(first, second, build_scale(first.profile, second.profile))


def test_top_regression_is_named_with_its_callers() -> None:
    """Shares are of one core for 30 s. A new kubelet function uses 13 % of its CPU time."""
    new = f"{KUBELET}/allocation.(*manager).getAllocationPods"
    text = render_diff_text(diff_stacks(BASE, {**BASE, (*LOOP, new, "runtime.duffcopy"): 112}), NEXT)
    assert text.splitlines() == [
        "before  good.pb.gz: 25 % of a core, 750 samples in 30.00 s",
        "after   bad.pb.gz: 28.7 % of a core, 862 samples in 30.00 s",
        "",
        "          cumulative        self",
        "CHANGE before  after before  after  FUNCTION",
        " +3.73      0   3.73      0      0  allocation.(*manager).getAllocationPods",
        " +3.73      0   3.73      0   3.73  runtime.duffcopy",
        "",
        "LOOK FIRST at",
        f"    {new}",
        "it uses 13 % of the program's CPU time, up from 0 %",
        "called by kubelet.(*Kubelet).syncLoopIteration, by main.main",
        "next:",
        "  stressor profile diff a b",
    ]


def test_more_load_is_reported_as_no_regression() -> None:
    text = render_diff_text(diff_stacks(BASE, {stack: 2 * n for stack, n in BASE.items()}), None)
    assert text.endswith("""
No function grew by more than sampling noise or load explains.
The program used 25 % of a core, then 50 %.
""")


def test_probable_renames_are_listed_and_not_regressions() -> None:
    """A rename is a guess, so the reader must see it."""
    old = {f"json.f{index}": 100 + 50 * index for index in range(6)}
    before: pprof_builder.Stacks = {(*LOOP, name): count for name, count in old.items()}
    after: pprof_builder.Stacks = {(*LOOP, f"v2/{name}"): count for name, count in old.items()}
    diff = diff_stacks(before, {**after, (*LOOP, "slow"): 100})
    assert (
        render_diff_text(diff, None).partition("FUNCTION\n")[2]
        == """\
 +3.33      0   3.33      0   3.33  slow

Probably renamed, and not slower:
  json.f0 -> v2/json.f0
  json.f1 -> v2/json.f1
  json.f2 -> v2/json.f2
  json.f3 -> v2/json.f3
  and 2 more: see -o json

LOOK FIRST at slow
it uses 6.9 % of the program's CPU time, up from 0 %
called by kubelet.(*Kubelet).syncLoopIteration, by main.main
"""
    )
    assert json.loads(render_diff_json(diff, None))["renamed"] == {name: f"v2/{name}" for name in old}


def test_shrunk_functions_come_last_and_keep_their_rows() -> None:
    grown: pprof_builder.Stacks = {(f"new{index:02}",): 100 for index in range(30)}
    lines = render_diff_text(diff_stacks({**BASE, ("old",): 300}, {**BASE, **grown}), None).splitlines()
    table = lines[lines.index(next(line for line in lines if line.startswith("CHANGE"))) + 1 : -3]
    assert [line.split()[-1] for line in table][-2:] == ["new13", "old"]
    assert len(table) == 15


def test_names_from_a_file_stay_within_their_lines() -> None:
    hostile = "\x1b[2J\r\nLOOK FIRST at init" + "x" * 300
    diff = diff_stacks(BASE, {**BASE, (*LOOP, hostile): 200})
    for text in (render_diff_text(diff, None), render_profile_text(diff.after, diff.scale)):
        assert all(line.isprintable() for line in text.splitlines())
        assert find_wide_lines(text) == []


def test_absurd_values_do_not_break_the_table() -> None:
    """A profile may claim a duration of 1 ns."""
    first = NamedProfile("a", decode_profile(pprof_builder.build_profile_bytes(BASE, 1e-9)))
    second = NamedProfile("b", decode_profile(pprof_builder.build_profile_bytes({**BASE, ("new",): 2**38}, 1e-9)))
    diff = diff_profiles(first, second, build_scale(first.profile, second.profile))
    assert "LOOK FIRST at new" in render_diff_text(diff, None)
    assert all(len(line) <= WIDTH for line in render_diff_text(diff, None).splitlines())


def test_json_has_the_verdict_and_top_regression() -> None:
    first, second = NamedProfile("a", load_recorded_profile("before")), NamedProfile("b", load_recorded_profile("mix"))
    diff = diff_profiles(first, second, build_scale(first.profile, second.profile))
    document = json.loads(render_diff_json(diff, "next"))
    head = ("schema_version", "verdict", "exit_code", "next_command", "shares")
    assert [document[name] for name in head] == [1, "slower", 0, "next", "of a core"]
    assert document["look_first"] == document["functions"][0]["name"] == "main.mix"
    assert document["called_by"] == ["main.sync", "main.main", "runtime.main"]
    assert document["after"]["samples"] == 777
    assert document["after"]["duration_s"] == pytest.approx(23.19, abs=0.005)
    same = json.loads(render_diff_json(diff_profiles(first, first, build_scale(first.profile, first.profile)), None))
    assert (same["verdict"], same["look_first"], same["called_by"]) == ("same", None, [])


def test_one_profile_shows_where_its_time_went() -> None:
    first = build_named_profile("good.pb.gz", BASE)
    scale = build_scale(first.profile, first.profile)
    assert (
        render_profile_text(first, scale)
        == """\
good.pb.gz: 25 % of a core, 750 samples in 30.00 s

 SELF%   CUM%  FUNCTION
  16.7   16.7  json.Marshal
  8.33   8.33  pleg.Relist
     0     25  main.main
     0     25  kubelet.(*Kubelet).syncLoopIteration
"""
    )
    document = json.loads(render_profile_json(first, scale))
    assert (document["verdict"], document["profile"]["samples"]) == ("pass", 750)
    assert document["functions"][3] == {"name": LOOP[1], "self": 0, "cumulative": 0.25}


def test_i4_too_few_samples_are_inconclusive() -> None:
    few = diff_stacks({LOOP: 12}, {LOOP: 14})
    assert render_diff_text(few, None).endswith("""
UNKNOWN: 12 and 14 samples are too few. Record for longer.
A new function would need 78 % of the CPU time to be detected.
The program used 0.4 % of a core, then 0.467 %.
""")
    document = json.loads(render_diff_json(few, None))
    assert (document["verdict"], document["exit_code"]) == ("unknown", 6)
    assert "No change could be detected." in render_diff_text(diff_stacks({LOOP: 3}, {LOOP: 4}), None)
    grown = diff_stacks({LOOP: 12}, {LOOP: 14, (*LOOP, "slow"): 500})
    assert grown.verdict == "slower"


def test_different_programs_get_a_note_and_no_renames() -> None:
    """Each has a function that the other lacks, under the same caller."""
    first = replace(build_named_profile("a", {LOOP: 500, (*LOOP, "sync"): 400}), program="kubelet")
    second = replace(build_named_profile("b", {LOOP: 500, (*LOOP, "serve"): 400}), program="kube-apiserver")
    scale = build_scale(first.profile, second.profile)
    text = render_diff_text(diff_profiles(first, second, scale), None)
    assert "NOTE  the programs differ (kubelet, kube-apiserver)" in text
    assert "renamed" not in text
    for same in (replace(second, program="kubelet"), replace(second, program="")):
        text = render_diff_text(diff_profiles(first, same, scale), None)
        assert "sync -> serve" in text
        assert "NOTE" not in text
