"""Converting a journal into a stored run."""

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor import __version__
from stressor.core import events as ev
from stressor.core.findings import Measurement, PhaseResult
from stressor.core.past import Job, Version
from stressor.errors import JournalError
from stressor.journal import Journal, parse_journal
from stressor.model import LoadResult, Verdict
from stressor.report import read
from stressor.report.fold import fold
from stressor.report.past import kept_phase, past
from tests.report.journals import (
    HEADER,
    PLAN,
    STEP,
    Item,
    build_aborted_run,
    build_event_item,
    build_journal,
    build_passed_run,
    build_truncated_journal,
    encode_journal,
)


def _planned(items: list[Item], **changes: Any) -> list[Item]:
    plan = replace(PLAN, **changes)
    return [(t, kind, plan if kind == "note.Plan" else data) for t, kind, data in items]


def test_a_run_is_kept_with_its_figures_and_who_judged_them() -> None:
    kept = past(build_journal(build_passed_run()))
    assert (kept.run, kept.cluster, kept.suite) == ("7f3a", "lab", "demo")
    assert (kept.started_unix_s, kept.verdict, kept.exit_code) == (1_790_000_000.0, "pass", 0)
    assert kept.judged_by == __version__
    (disk,) = kept.phases
    assert (disk.phase, disk.kind, disk.doubt) == ("disk", "disk", "")
    found = [(one.figure.name, one.figure.value, one.figure.source, one.place) for one in disk.figures]
    assert found == [
        ("sync_iops", 812.5, "fio on node1", "fio on *"),
        ("sync_iops", 801.0, "fio on node2", "fio on *"),
    ]


def test_what_a_run_noted_of_itself_is_kept() -> None:
    nodes = {"node1": {"kubelet": "v1.34.2", "kernel": "6.1.0"}, "node2": {"kubelet": None}}
    noted: Item = (0.0, "note.Versions", {"nodes": nodes})
    header = replace(HEADER, version="0.1.0", revision="abc", build_url="https://ci/7")
    kept = past(replace(build_journal([noted, *build_passed_run()]), header=header))
    assert (kept.version, kept.job) == ("0.1.0", Job("abc", "https://ci/7"))
    assert kept.versions == (
        Version("node1", "kubelet", "v1.34.2"),
        Version("node1", "kernel", "6.1.0"),
    )
    assert past(build_journal(build_passed_run())).versions == ()


def test_i4_no_figure_counts_of_a_phase_that_was_stopped_or_came_to_nothing() -> None:
    (stopped,) = past(build_journal(build_aborted_run())).phases
    assert stopped.verdict is Verdict.FAIL
    assert stopped.doubt == "load was stopped: slow fsyncs 7 above 0"
    silent = [one for one in build_passed_run() if one[1] != "event.LoadFinished"]
    (void,) = past(build_journal(silent)).phases
    assert void.doubt.startswith("step 0: no result from node1; ")
    dead = past(build_truncated_journal())
    assert dead.exit_code is None
    assert dead.phases[0].doubt


def test_i4_no_figure_counts_of_a_phase_that_the_run_was_in_when_it_was_read() -> None:
    items = build_passed_run()
    open_end = [one for one in items if one[1] not in ("effect.CleanUp", "effect.Finish")]
    (disk,) = past(build_journal(open_end)).phases
    assert (disk.verdict, disk.doubt) == (Verdict.PASS, "the run did not finish")


@pytest.mark.parametrize(("kind", "counts"), [("disk", False), ("density", False), ("api", True)])
def test_i4_a_step_that_does_not_count_leaves_its_place_to_no_other_one(kind: str, counts: bool) -> None:
    two = {"steps": [{"phase": "p", "index": 4}, {"phase": "p", "index": 5}]}
    failed = PhaseResult("p", kind, Verdict.FAIL, "", reasons=("step 4: no load was held",))
    report = fold(build_journal([]))
    assert kept_phase(failed, two, report, str).doubt == ("" if counts else "step 0: no load was held")
    one = {"steps": two["steps"][:1]}
    assert kept_phase(failed, one, report, str).doubt == ""


def test_a_step_is_counted_in_its_phase_whatever_runs_before_it() -> None:
    def sources(first: int) -> list[str]:
        steps = [{"phase": "api", "index": first + at} for at in range(2)]
        figures = tuple(Measurement("api_429_count", 0.0, f"clients of step 7, step {first + at}") for at in range(2))
        judged = PhaseResult("api", "api", Verdict.PASS, "", measurements=figures)
        kept = kept_phase(judged, {"steps": steps}, fold(build_journal([])), str)
        return [one.figure.source for one in kept.figures]

    assert sources(0) == sources(3) == ["clients of step 7, step 0", "clients of step 7, step 1"]


def test_plans_are_the_same_whichever_run_carries_them_out() -> None:
    first = past(build_journal(build_passed_run())).plan
    other_run = {"run": "8000", "namespace": "stressor-8000", "accepted": (), "storage_notes": ()}
    assert past(build_journal(_planned(build_passed_run(), **other_run))).plan == first
    longer = (replace(STEP, hold_s=61.0),)
    assert past(build_journal(_planned(build_passed_run(), steps=longer))).plan != first
    assert past(build_journal([])).plan == ""


def test_names_of_hosts_are_blanked_as_whole_words() -> None:
    renamed = encode_journal(build_passed_run()).replace(b'"node1"', b'"node"').replace(b'"node2"', b'"node-b"')
    (disk,) = past(parse_journal(renamed, "j")).phases
    assert [(one.figure.source, one.place) for one in disk.figures] == [
        ("fio on node", "fio on *"),
        ("fio on node-b", "fio on *"),
    ]


def test_two_figures_of_one_name_and_source_are_numbered() -> None:
    items = build_passed_run()
    at = next(at for at, one in enumerate(items) if one[1] == "event.LoadFinished")
    again = build_event_item(ev.LoadFinished(67.0, 0, LoadResult("node1", Verdict.PASS, {"write_iops": 8.0})))
    (disk,) = past(build_journal([*items[:at], again, *items[at:]])).phases
    assert [(one.figure.source, one.figure.value, one.place) for one in disk.figures] == [
        ("fio on node1", 8.0, "fio on *"),
        ("fio on node1 (2)", 812.5, "fio on * (2)"),
        ("fio on node2", 801.0, "fio on *"),
    ]


@pytest.mark.parametrize("cut", [0, 20])
def test_a_journal_that_does_not_say_whose_it_is_is_refused(cut: int) -> None:
    with pytest.raises(JournalError, match="header is missing or damaged"):
        past(parse_journal(encode_journal(build_passed_run())[:cut], "j"))
    with pytest.raises(JournalError, match="header is missing or damaged"):
        past(parse_journal(encode_journal(build_passed_run()).replace(b'"run": "7f3a"', b'"run": 7', 1), "j"))


def test_what_nobody_reads_of_a_header_keeps_no_run_out() -> None:
    deep = encode_journal(build_passed_run()).replace(b'"weekly check"', b"[" * 900 + b"]" * 900, 1)
    assert past(parse_journal(deep, "j")).run == "7f3a"


@pytest.mark.parametrize("count", [float("nan"), float("-inf"), 10**400])
def test_i4_a_number_that_nobody_can_have_counted_is_unknown(count: float) -> None:
    assert read.whole({"processes": count}, "processes") is None


ODD = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(),
    st.text(max_size=3),
    st.just(10**400),
    st.lists(st.integers(), max_size=2),
    st.just({"a": 1}),
)


@settings(max_examples=25)
@given(st.data(), ODD)
def test_no_odd_value_in_a_journal_keeps_its_run_out(data: st.DataObject, odd: object) -> None:
    lines = [json.loads(line) for line in encode_journal(build_passed_run()).splitlines()]
    place = lines[data.draw(st.integers(1, len(lines) - 1))]["data"]
    while True:
        names = list(place) if isinstance(place, dict) else range(len(place))
        if not names:
            return
        name = data.draw(st.sampled_from(names))
        if not isinstance(place[name], dict | list) or data.draw(st.booleans()):
            break
        place = place[name]
    place[name] = odd
    kept = past(_journal(lines))
    assert kept.run == "7f3a"


def _journal(lines: list[object]) -> Journal:
    return parse_journal(b"".join(json.dumps(line).encode() + b"\n" for line in lines), "j")
