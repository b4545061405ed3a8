"""Reports of sample runs in every format, and the invariants of all reports."""

import json as stdjson
from dataclasses import replace

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.base import wire
from stressor.base.model.outcomes import HostProof, HostState, LoadResult, StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import Journal, parse_journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats import json, text
from stressor.measure.report.formats.screen import render_screen_report
from tests.support.journals import (
    HOSTS,
    STEP,
    Item,
    build_aborted_run,
    build_armed_run,
    build_effect_item,
    build_event_item,
    build_journal,
    build_loading_run,
    build_passed_run,
    build_proof_item,
    build_recovered_run,
    build_stopping_run,
    build_truncated_journal,
    build_unproven_run,
    encode_journal,
)
from tests.support.line_width import find_wide_lines
from tests.support.status import render_status

RUNS = {
    "clean": build_journal(build_passed_run()),
    "aborted": build_journal(build_aborted_run()),
    "unproven": build_journal(build_unproven_run()),
    "killed": build_truncated_journal(),
    "recovered": build_journal(build_recovered_run()),
}


@pytest.mark.parametrize("name", RUNS)
def test_text_report_matches_snapshot(name: str, snapshot: SnapshotAssertion) -> None:
    output = text.render_text_report(build_report(RUNS[name]))
    assert output == snapshot
    assert output.replace("\n", "").isprintable()
    assert find_wide_lines(output) == []
    assert output.endswith(render_screen_report(build_report(RUNS[name])))


@pytest.mark.parametrize("name", RUNS)
def test_json_report_matches_snapshot(name: str, snapshot: SnapshotAssertion) -> None:
    output = json.render_json_report(build_report(RUNS[name]))
    assert output == snapshot
    assert list(stdjson.loads(output))[:4] == ["schema_version", "verdict", "exit_code", "next_command"]


@pytest.mark.parametrize(("name", "now_s"), [("clean", 70.0), ("killed", 12.0), ("killed", 99.0)])
def test_status_matches_snapshot(name: str, now_s: float, snapshot: SnapshotAssertion) -> None:
    output = render_status(RUNS[name], now_s)
    assert output == snapshot
    assert output.isascii()
    assert max(map(len, output.splitlines())) <= 80


@pytest.mark.parametrize(
    ("name", "verdict", "exit_code", "next_command"),
    [
        ("clean", Verdict.PASS, 0, "stressor report 7f3a"),
        ("aborted", Verdict.FAIL, 99, "stressor cleanup --run 7f3a"),
        ("unproven", Verdict.UNKNOWN, 98, "stressor abort --run 7f3a"),
        ("killed", Verdict.UNKNOWN, None, "stressor abort --run 7f3a"),
    ],
)
def test_verdict_and_next_command(name: str, verdict: Verdict, exit_code: int | None, next_command: str) -> None:
    report = build_report(RUNS[name])
    outcome = (report.verdict, report.exit_code, report.next_command)
    assert outcome == (verdict, exit_code, next_command)


def test_a_recovery_that_may_be_running_is_followed_by_a_diagnosis() -> None:
    journal = build_journal(build_recovered_run(ended=False))
    interrupted = build_report(journal)
    assert (interrupted.exit_code, interrupted.next_command) == (99, "stressor diagnose --cluster lab")
    assert "or was interrupted" in " ".join(text.render_text_report(interrupted).split())
    assert "or was interrupted" in " ".join(render_status(journal, 60.0).split())
    finished = build_report(build_journal(build_recovered_run()))
    assert (finished.verdict, finished.exit_code) == (Verdict.FAIL, 99)
    assert finished.next_command == "stressor cleanup --run 7f3a"


def test_i8_a_journal_cut_at_every_byte_is_reported() -> None:
    content = encode_journal(build_aborted_run())
    ends = {content.find(b"\n", index) for index in range(len(content))} - {-1}
    for end in range(len(content)):
        parsed = parse_journal(content[:end], "j")
        if end in ends or end - 1 in ends or end % 97 == 0:
            report = build_report(parsed)
            assert report.exit_code is None
            assert report.verdict is not Verdict.PASS
            assert "CUT OFF" in render_screen_report(report)
            assert "CUT OFF" in text.render_text_report(report)
            assert stdjson.loads(json.render_json_report(report))["exit_code"] is None
            assert "NEXT" in render_status(parsed, 99.0)


def test_killed_run_reports_moved_etcd_leader() -> None:
    moved = [
        (1.0, "effect.MoveLeader", {"to": "node1"}),
        (2.0, "event.LeaderMoved", {"to": "node1", "was": "node2", "now": "node1", "problem": ""}),
        (3.0, "effect.MoveLeader", {"to": "node2"}),
        (4.0, "event.LeaderMoved", {"to": "node2", "was": "node1", "now": "node2", "problem": ""}),
    ]
    journals = [build_journal([*build_armed_run(), *moved[:count]]) for count in range(5)]
    reports = [build_report(journal) for journal in journals]
    by_node1 = "etcd leader is now node1 (node2 was leader before this run)"
    assert [report.summary for report in reports] == [
        "",
        "etcd leader may now be node1",
        by_node1,
        "etcd leader may now be node2 (node2 was leader before this run)",
        "",
    ]
    for output in (text.render_text_report(reports[2]), render_status(journals[2], 99.0)):
        assert by_node1 in " ".join(output.split())


def drop_record(items: list[Item], kind: str, last: bool = True) -> Journal:
    """The journal without the last (or first) record of a kind."""
    positions = [index for index, item in enumerate(items) if item[1] == kind]
    gone = positions[-1 if last else 0]
    return build_journal(items[:gone] + items[gone + 1 :])


def test_i5_no_verdict_is_better_than_its_evidence() -> None:
    report = build_report(drop_record(build_passed_run(), "event.HostProven"))
    assert (report.exit_code, report.verdict) == (6, Verdict.UNKNOWN)
    assert report.proofs[-1].detail == "no proof in the journal"
    assert report.next_command == "stressor abort --run 7f3a"
    report = build_report(drop_record(build_passed_run(), "event.LoadFinished"))
    assert (report.exit_code, report.verdict) == (6, Verdict.UNKNOWN)
    failed = build_event_item(ev.LoadFinished(67.0, 0, LoadResult("node2", Verdict.FAIL)))
    assert build_report(build_journal([*build_loading_run(), failed, *build_passed_run()[-8:]])).verdict is Verdict.FAIL


def test_i5_proof_from_before_a_start_or_a_stop_is_no_proof_after_it() -> None:
    early = [build_proof_item(6.0, host) for host in HOSTS]
    assert (
        build_report(build_journal([*build_armed_run(), *early, *build_loading_run()[5:]])).next_command
        == "stressor abort --run 7f3a"
    )
    late = [*build_loading_run(), *(build_proof_item(9.0, host) for host in HOSTS)]
    stop = build_effect_item(10.0, fx.StopLoad(StopReason.OPERATOR, "Ctrl-C"))
    assert build_report(build_journal(late)).next_command == "stressor cleanup --run 7f3a"
    assert build_report(build_journal([*late, stop])).next_command == "stressor abort --run 7f3a"


def test_i5_survivors_replace_a_proof_but_no_answer_does_not() -> None:
    def get_last_state(state: HostState) -> HostState:
        return (
            build_report(build_journal([*build_aborted_run(), build_proof_item(20.0, "node1", state)])).proofs[0].state
        )

    assert get_last_state(HostState.UNREACHABLE) is HostState.STOPPED
    assert get_last_state(HostState.CLEAN) is HostState.STOPPED
    assert get_last_state(HostState.SURVIVORS) is HostState.SURVIVORS


def test_i5_delayed_proof_does_not_override_later_survivors() -> None:
    def get_last_state(took_s: float) -> HostState:
        late = build_event_item(ev.HostProven(22.0, HostProof("node1", HostState.CLEAN, took_s=took_s)))
        items = [*build_aborted_run(), build_proof_item(20.0, "node1", HostState.SURVIVORS), late]
        return build_report(build_journal(items)).proofs[0].state

    assert (get_last_state(1.0), get_last_state(5.0)) == (HostState.CLEAN, HostState.SURVIVORS)


def test_timings_run_from_the_sample_to_the_last_proof() -> None:
    stop = build_report(build_journal(build_aborted_run())).stop
    assert stop is not None
    assert (stop.sample_s, stop.ordered_s, stop.last_proven_s) == (12.1, 12.102, 12.8)
    assert [(h.host, h.acknowledged_s, h.proven_s) for h in stop.hosts] == [
        ("node1", 12.11, 12.5),
        ("node2", 12.11, 12.7),
        ("far1", 12.2, 12.8),
    ]
    stop = build_report(build_journal(build_stopping_run())).stop
    assert stop is not None
    assert stop.last_proven_s is None
    stop = build_report(build_journal(build_unproven_run())).stop
    assert stop is not None
    assert [host.proven_s for host in stop.hosts] == [12.5, None, None]


def test_i4_unknown_samples_are_counted_and_are_no_zero() -> None:
    (signal,) = build_report(
        build_journal([*build_armed_run(), *(i for i in build_loading_run() if "Sample" in i[1])])
    ).signals
    assert (signal.count, signal.unknown, signal.low, signal.high) == (2, 1, 0.0, 0.0)
    assert signal.last is None


def test_a_refused_run_started_nothing() -> None:
    refused = build_event_item(ev.GuardRefused(0.5, "node1", "another run", "8000"))
    end = build_effect_item(0.6, fx.Finish(5, "nothing was started: another run"))
    report = build_report(build_journal([*build_armed_run(), refused, end]))
    assert (report.verdict, report.steps, report.proofs) == (Verdict.UNKNOWN, (), ())
    assert report.next_command == "stressor report 7f3a"
    assert report.guards[0].refused == "another run (held by run 8000)"


def test_dropped_start_needs_abort_only_if_jobs_were_created() -> None:
    def get_next_command(created: int) -> str:
        dropped = build_event_item(ev.StartDropped(6.2, 0, "too old", created))
        end = build_effect_item(6.3, fx.Finish(3, "nothing was started"))
        start = build_effect_item(6.1, fx.StartLoad(STEP, 6.1))
        return build_report(build_journal([*build_armed_run(), start, dropped, end])).next_command

    assert get_next_command(0) == "stressor report 7f3a"
    assert get_next_command(1) == "stressor abort --run 7f3a"


def test_an_abort_that_suspended_its_jobs_leaves_them_to_be_cleaned_up() -> None:
    suspended = build_event_item(ev.CleanupDone(16.0, True, "2 jobs suspended"))
    report = build_report(build_journal([*build_aborted_run(), suspended]))
    assert report.cleanup is not None
    assert report.cleanup.ok
    assert report.next_command == "stressor cleanup --run 7f3a"


def test_complaint_35_failed_cleanup_keeps_results() -> None:
    failed = build_event_item(ev.CleanupDone(68.0, False, "the API did not answer in 2 s"))
    items = [failed if kind == failed[1] else (at_s, kind, item) for at_s, kind, item in build_passed_run()]
    report, baseline = build_report(build_journal(items)), build_report(build_journal(build_passed_run()))
    assert report.cleanup is not None
    assert not report.cleanup.ok
    assert report.steps == baseline.steps
    assert len(report.steps[0].results) == 2
    assert "write_iops" in text.render_text_report(report)


def test_a_load_with_no_known_host_is_not_proven() -> None:
    bare = build_journal(
        [build_effect_item(6.1, fx.StartLoad(STEP, 6.1)), build_effect_item(7.0, fx.Finish(0, "pass"))]
    )
    assert build_report(bare).next_command == "stressor abort --run 7f3a"


def test_aborting_stage_lasts_until_the_end() -> None:
    later = build_event_item(ev.LoadSeen(13.0, "node1", 3, ("fio",)))
    prove = build_effect_item(13.1, fx.ProveClean(HOSTS))
    assert build_report(build_journal([*build_stopping_run(), later, prove])).stage == "aborting"
    assert build_report(build_journal(build_aborted_run())).stage == "ended"


def test_unknown_kinds_are_named() -> None:
    report = build_report(
        build_journal([*build_passed_run(), (69.0, "event.Unheard", {"x": 1}), (69.0, "note.Hi", {})])
    )
    assert report.unknown_kinds == ("event.Unheard",)
    assert "records of unknown kinds: event.Unheard" in text.render_text_report(report)


def test_every_event_and_effect_kind_is_known() -> None:
    seen = build_journal([build_event_item(ev.StopRequested(1.0, StopReason.OPERATOR, "x"))])
    assert build_report(seen).unknown_kinds == ()
    kinds = [f"event.{wire.DECLARATIONS[cls].tag}" for cls in ev.Event.__args__]
    kinds += [f"effect.{wire.DECLARATIONS[cls].tag}" for cls in fx.Effect.__args__]
    assert build_report(build_journal([(1.0, kind, {}) for kind in kinds])).unknown_kinds == ()


def test_damaged_fields_are_unknown_and_never_an_error() -> None:
    kinds = {item[1] for item in (*build_passed_run(), *build_unproven_run())}
    bad: list[object] = [{}, {"step": "x", "proof": 7, "breach": [], "sample": None, "host": 1}]
    journal = build_journal([(1.0, kind, data) for kind in sorted(kinds) for data in bad])
    report = build_report(journal)
    assert report.verdict is not Verdict.PASS
    assert text.render_text_report(report)
    assert render_screen_report(report)
    assert json.render_json_report(report)
    assert render_status(journal, 3.0)


def test_record_from_an_earlier_boot_counts_as_silent() -> None:
    report = build_report(RUNS["killed"])
    assert not report.is_silent(12.0)
    assert report.is_silent(-400.0)
    assert replace(report, last_s=None).is_silent(1.0)
    assert not replace(report, exit_code=0).is_silent(999.0)
