"""Converting a journal into a stored run."""

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor import __version__
from stressor.base.common.ci import CiJob
from stressor.base.common.lenient_json import get_int
from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.errors import JournalError
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import AcceptedFailure
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import Journal, parse_journal
from stressor.engine.journal.values import decode_value
from stressor.measure.report.builder import build_report
from stressor.track.history.ingest import build_stored_phase, build_stored_run
from stressor.track.history.measurements import CAPACITY_SOURCE
from stressor.track.history.model import ComponentVersion
from tests.support.journals import (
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


def _replace_plan(items: list[Item], **changes: Any) -> list[Item]:
    plan = replace(PLAN, **changes)
    return [(t, kind, plan if kind == "note.Plan" else data) for t, kind, data in items]


def test_stored_run_has_measurements_and_evaluator_version() -> None:
    stored = build_stored_run(build_journal(build_passed_run()))
    assert (stored.run, stored.cluster, stored.suite) == ("7f3a", "lab", "demo")
    assert (stored.started_unix_s, stored.verdict, stored.exit_code) == (1_790_000_000.0, "pass", 0)
    assert stored.evaluator_version == __version__
    (disk,) = stored.phases
    assert (disk.phase, disk.kind, disk.invalid_reason) == ("disk", "disk", "")
    actual = [
        (item.measurement.name, item.measurement.value, item.measurement.source, item.source_pattern)
        for item in disk.measurements
    ]
    assert actual == [
        ("sync_iops", 812.5, "fio on node1", "fio on *"),
        ("sync_iops", 801.0, "fio on node2", "fio on *"),
        ("capacity_iops", 801.0, CAPACITY_SOURCE, CAPACITY_SOURCE),
    ]


def test_stored_run_has_versions_and_ci_job() -> None:
    nodes = {"node1": {"kubelet": "v1.34.2", "kernel": "6.1.0"}, "node2": {"kubelet": None}}
    noted: Item = (0.0, "note.Versions", {"nodes": nodes})
    header = replace(HEADER, version="0.1.0", revision="abc", build_url="https://ci/7")
    stored = build_stored_run(replace(build_journal([noted, *build_passed_run()]), header=header))
    assert (stored.version, stored.job) == ("0.1.0", CiJob("abc", "https://ci/7"))
    assert stored.versions == (
        ComponentVersion("node1", "kubelet", "v1.34.2"),
        ComponentVersion("node1", "kernel", "6.1.0"),
    )
    assert build_stored_run(build_journal(build_passed_run())).versions == ()


def test_i4_stopped_or_unknown_phase_is_invalid() -> None:
    (stopped,) = build_stored_run(build_journal(build_aborted_run())).phases
    assert stopped.verdict is Verdict.FAIL
    assert stopped.invalid_reason == "load was stopped: slow fsyncs 7 above 0"
    silent = [item for item in build_passed_run() if item[1] != "event.LoadFinished"]
    (invalid,) = build_stored_run(build_journal(silent)).phases
    assert invalid.invalid_reason.startswith("step 0: no result from node1; ")
    dead = build_stored_run(build_truncated_journal())
    assert dead.exit_code is None
    assert dead.phases[0].invalid_reason


def test_i4_current_phase_of_unfinished_run_is_invalid() -> None:
    items = build_passed_run()
    open_end = [item for item in items if item[1] not in ("effect.CleanUp", "effect.Finish")]
    (disk,) = build_stored_run(build_journal(open_end)).phases
    assert (disk.verdict, disk.invalid_reason) == (Verdict.PASS, "the run did not finish")


def test_steps_are_numbered_within_their_phase() -> None:
    def list_sources(first: int) -> list[str]:
        steps = [{"phase": "api", "index": first + index} for index in range(2)]
        measurements = tuple(
            Measurement("api_429_count", 0.0, f"clients of step 7, step {first + index}") for index in range(2)
        )
        phase_result = PhaseResult("api", "api", Verdict.PASS, "", measurements=measurements)
        plan = decode_value("note.Plan", {"steps": steps})
        stored = build_stored_phase(phase_result, plan, build_report(build_journal([])), str, plan.steps)
        return [item.measurement.source for item in stored.measurements]

    assert list_sources(0) == list_sources(3) == ["clients of step 7, step 0", "clients of step 7, step 1"]


def test_plan_digest_ignores_run_specific_fields() -> None:
    first = build_stored_run(build_journal(build_passed_run())).plan
    other_run = {"run": "8000", "namespace": "stressor-8000", "accepted": (), "storage_notes": ()}
    other_run |= {
        "storage_overrides": ("a reason",),
        "accepted_failures": (AcceptedFailure("clock", "no NTP", "a note"),),
    }
    assert build_stored_run(build_journal(_replace_plan(build_passed_run(), **other_run))).plan == first
    longer = (replace(STEP, hold_s=61.0),)
    assert build_stored_run(build_journal(_replace_plan(build_passed_run(), steps=longer))).plan != first
    assert build_stored_run(build_journal([])).plan == ""


def test_host_names_are_masked_as_whole_words() -> None:
    renamed = encode_journal(build_passed_run()).replace(b'"node1"', b'"node"').replace(b'"node2"', b'"node-b"')
    (disk,) = build_stored_run(parse_journal(renamed, "j")).phases
    assert [(item.measurement.source, item.source_pattern) for item in disk.measurements] == [
        ("fio on node", "fio on *"),
        ("fio on node-b", "fio on *"),
        (CAPACITY_SOURCE, CAPACITY_SOURCE),
    ]


def test_duplicate_measurements_are_numbered() -> None:
    items = build_passed_run()
    index = next(index for index, item in enumerate(items) if item[1] == "event.LoadFinished")
    duplicate = build_event_item(ev.LoadFinished(67.0, 0, LoadResult("node1", Verdict.PASS, {"write_iops": 8.0})))
    (disk,) = build_stored_run(build_journal([*items[:index], duplicate, *items[index:]])).phases
    assert [(item.measurement.source, item.measurement.value, item.source_pattern) for item in disk.measurements] == [
        ("fio on node1", 8.0, "fio on *"),
        ("fio on node1 (2)", 812.5, "fio on * (2)"),
        ("fio on node2", 801.0, "fio on *"),
        (CAPACITY_SOURCE, 8.0, CAPACITY_SOURCE),
    ]


@pytest.mark.parametrize("cut", [0, 20])
def test_journal_without_run_id_is_refused(cut: int) -> None:
    with pytest.raises(JournalError, match="header is missing or damaged"):
        build_stored_run(parse_journal(encode_journal(build_passed_run())[:cut], "j"))
    with pytest.raises(JournalError, match="header is missing or damaged"):
        build_stored_run(
            parse_journal(encode_journal(build_passed_run()).replace(b'"run": "7f3a"', b'"run": 7', 1), "j")
        )


def test_deeply_nested_unused_header_field_is_ignored() -> None:
    deep = encode_journal(build_passed_run()).replace(b'"weekly check"', b"[" * 900 + b"]" * 900, 1)
    assert build_stored_run(parse_journal(deep, "j")).run == "7f3a"


@pytest.mark.parametrize("count", [float("nan"), float("-inf"), 10**400])
def test_i4_non_finite_or_huge_number_is_unknown(count: float) -> None:
    assert get_int({"processes": count}, "processes") is None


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
def test_any_malformed_field_still_imports(data: st.DataObject, odd: object) -> None:
    lines = [json.loads(line) for line in encode_journal(build_passed_run()).splitlines()]
    container = lines[data.draw(st.integers(1, len(lines) - 1))]["data"]
    while True:
        names = list(container) if isinstance(container, dict) else range(len(container))
        if not names:
            return
        name = data.draw(st.sampled_from(names))
        if not isinstance(container[name], dict | list) or data.draw(st.booleans()):
            break
        container = container[name]
    container[name] = odd
    stored = build_stored_run(_parse_lines(lines))
    assert stored.run == "7f3a"


def _parse_lines(lines: list[object]) -> Journal:
    return parse_journal(b"".join(json.dumps(line).encode() + b"\n" for line in lines), "j")
