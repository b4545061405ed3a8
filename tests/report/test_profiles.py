"""Rendering of a profile and of a diff."""

import json
from dataclasses import replace

import pytest

from stressor.profiles.change import pair
from stressor.profiles.decode import decode
from stressor.report.lines import WIDTH
from stressor.report.profiles import (
    Difference,
    Named,
    diff_json,
    diff_text,
    difference,
    show_json,
    show_text,
)
from tests.profiles import made
from tests.profiles.recorded import recorded

NEXT = "stressor profile diff a b"
KUBELET = "k8s.io/kubernetes/pkg/kubelet"
LOOP = ("main.main", f"{KUBELET}.(*Kubelet).syncLoopIteration")
BASE: made.Stacks = {(*LOOP, "encoding/json.Marshal"): 500, (*LOOP, f"{KUBELET}/pleg.Relist"): 250}


def named(name: str, stacks: made.Stacks) -> Named:
    return Named(name, decode(made.profile(stacks, 30.0)))


def compared(before: made.Stacks, after: made.Stacks) -> Difference:
    one, other = named("good.pb.gz", before), named("bad.pb.gz", after)
    return difference(one, other, pair(one.profile, other.profile))


def test_the_function_to_look_at_first_is_named_with_its_callers() -> None:
    """Shares are of one core for 30 s. A new kubelet function uses 13 % of its CPU time."""
    new = f"{KUBELET}/allocation.(*manager).getAllocationPods"
    shown = diff_text(compared(BASE, {**BASE, (*LOOP, new, "runtime.duffcopy"): 112}), NEXT)
    assert shown.splitlines() == [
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


def test_more_load_is_said_as_such() -> None:
    shown = diff_text(compared(BASE, {stack: 2 * n for stack, n in BASE.items()}), None)
    assert shown.endswith("""
No function grew by more than sampling noise or load explains.
The program used 25 % of a core, then 50 %.
""")


def test_what_seems_renamed_is_said_and_not_blamed() -> None:
    """A rename is a guess, so the reader must see it."""
    old = {f"json.f{at}": 100 + 50 * at for at in range(6)}
    before: made.Stacks = {(*LOOP, name): count for name, count in old.items()}
    after: made.Stacks = {(*LOOP, f"v2/{name}"): count for name, count in old.items()}
    found = compared(before, {**after, (*LOOP, "slow"): 100})
    assert (
        diff_text(found, None).partition("FUNCTION\n")[2]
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
    assert json.loads(diff_json(found, None))["renamed"] == {name: f"v2/{name}" for name in old}


def test_what_shrank_comes_last_and_is_not_crowded_out() -> None:
    grown: made.Stacks = {(f"new{at:02}",): 100 for at in range(30)}
    lines = diff_text(compared({**BASE, ("old",): 300}, {**BASE, **grown}), None).splitlines()
    table = lines[lines.index(next(line for line in lines if line.startswith("CHANGE"))) + 1 : -3]
    assert [line.split()[-1] for line in table][-2:] == ["new13", "old"]
    assert len(table) == 15


def test_names_from_a_file_stay_within_their_lines() -> None:
    hostile = "\x1b[2J\r\nLOOK FIRST at init" + "x" * 300
    found = compared(BASE, {**BASE, (*LOOP, hostile): 200})
    for shown in (diff_text(found, None), show_text(found.after, found.scale)):
        assert all(line.isprintable() and len(line) <= WIDTH for line in shown.splitlines())


def test_absurd_figures_break_no_table() -> None:
    """A profile may claim a duration of 1 ns."""
    one = Named("a", decode(made.profile(BASE, 1e-9)))
    other = Named("b", decode(made.profile({**BASE, ("new",): 2**38}, 1e-9)))
    found = difference(one, other, pair(one.profile, other.profile))
    assert "LOOK FIRST at new" in diff_text(found, None)
    assert all(len(line) <= WIDTH for line in diff_text(found, None).splitlines())


def test_json_says_the_same() -> None:
    one, other = Named("a", recorded("before")), Named("b", recorded("mix"))
    found = difference(one, other, pair(one.profile, other.profile))
    said = json.loads(diff_json(found, "next"))
    head = ("schema_version", "verdict", "exit_code", "next_command", "shares")
    assert [said[name] for name in head] == [1, "slower", 0, "next", "of a core"]
    assert said["look_first"] == said["functions"][0]["name"] == "main.mix"
    assert said["called_by"] == ["main.sync", "main.main", "runtime.main"]
    assert said["after"]["samples"] == 777
    assert said["after"]["duration_s"] == pytest.approx(23.19, abs=0.005)
    same = json.loads(diff_json(difference(one, one, pair(one.profile, one.profile)), None))
    assert (same["verdict"], same["look_first"], same["called_by"]) == ("same", None, [])


def test_one_profile_shows_where_its_time_went() -> None:
    one = named("good.pb.gz", BASE)
    scale = pair(one.profile, one.profile)
    assert (
        show_text(one, scale)
        == """\
good.pb.gz: 25 % of a core, 750 samples in 30.00 s

 SELF%   CUM%  FUNCTION
  16.7   16.7  json.Marshal
  8.33   8.33  pleg.Relist
     0     25  main.main
     0     25  kubelet.(*Kubelet).syncLoopIteration
"""
    )
    said = json.loads(show_json(one, scale))
    assert (said["verdict"], said["profile"]["samples"]) == ("pass", 750)
    assert said["functions"][3] == {"name": LOOP[1], "self": 0, "cumulative": 0.25}


def test_i4_too_few_samples_are_no_all_clear() -> None:
    few = compared({LOOP: 12}, {LOOP: 14})
    assert diff_text(few, None).endswith("""
UNKNOWN: 12 and 14 samples are too few. Record for longer.
A new function would need 78 % of the CPU time to be detected.
The program used 0.4 % of a core, then 0.467 %.
""")
    said = json.loads(diff_json(few, None))
    assert (said["verdict"], said["exit_code"]) == ("unknown", 6)
    assert "No change could be detected." in diff_text(compared({LOOP: 3}, {LOOP: 4}), None)
    grown = compared({LOOP: 12}, {LOOP: 14, (*LOOP, "slow"): 500})
    assert grown.verdict == "slower"


def test_two_programs_are_told_and_no_names_are_guessed() -> None:
    """Each has a function that the other lacks, under the same caller."""
    one = replace(named("a", {LOOP: 500, (*LOOP, "sync"): 400}), program="kubelet")
    other = replace(named("b", {LOOP: 500, (*LOOP, "serve"): 400}), program="kube-apiserver")
    scale = pair(one.profile, other.profile)
    shown = diff_text(difference(one, other, scale), None)
    assert "NOTE  the programs differ (kubelet, kube-apiserver)" in shown
    assert "renamed" not in shown
    for same in (replace(other, program="kubelet"), replace(other, program="")):
        shown = diff_text(difference(one, same, scale), None)
        assert "sync -> serve" in shown
        assert "NOTE" not in shown
