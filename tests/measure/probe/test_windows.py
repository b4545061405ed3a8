"""How the probe accounts for results, and how they are read back from a journal."""

import json
from dataclasses import replace

import pytest

from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller.events import ProbeMeasured
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import JournalRecord
from stressor.engine.journal.writer import encode_value
from stressor.measure.probe.connection import describe_http_error
from stressor.measure.probe.windows import RequestResult, TimedRequest, WindowRecorder
from stressor.measure.report.replay.probe_windows import add_probe_evidence, read_probe_windows
from stressor.measure.workloads.base.analysis import PhaseEvidence, TimeWindow
from tests.support.journals import HEADER

WRITE = ProbeVerb.WRITE
WINDOW = ProbeWindow("cp", WRITE, 5.0, 6.0, count_by_bucket([0.01]), 1, 1)


def test_complete_second_is_reported_at_its_end():
    recorder = WindowRecorder(0.3)
    for result in (RequestResult(5.51, 5.5), RequestResult(5.51, error="HTTP 500"), RequestResult(5.9)):
        recorder.record_request(TimedRequest("cp", WRITE, 5.5, 5.5, result))
    recorder.record_request(TimedRequest("cp", WRITE, 5.5, is_skipped=True))
    assert recorder.take_finished(5.99) == ()
    assert recorder.take_finished(6.0) == (replace(WINDOW, skipped=1, first_error="HTTP 500"),)


def test_i4_pending_request_becomes_a_timeout_and_its_late_result_is_not_counted_again():
    recorder, request = WindowRecorder(1.0), TimedRequest("cp", WRITE, 5.9, 5.9)
    recorder.record_request(request)
    assert recorder.take_finished(7.24) == ()
    expected = ProbeWindow("cp", WRITE, 5.0, 6.0, (), timeouts=1, first_error="timeout: no response within 1 s")
    assert recorder.take_finished(7.25) == (expected,)
    request.result = RequestResult(7.4, 5.9)
    assert recorder.take_finished(99.0) == ()


def test_request_that_loses_its_grant_is_no_timeout():
    recorder = WindowRecorder(1.0)
    recorder.record_request(TimedRequest("cp", WRITE, 5.9, is_cancelled=True))
    assert recorder.take_finished(9.0) == ()


@pytest.mark.parametrize(
    ("result", "stall", "expected"),
    [
        pytest.param(RequestResult(6.1, 5.2), None, "skipped", id="slow only because it was sent late"),
        pytest.param(RequestResult(5.15, 5.1), None, "skipped", id="the same for a lower objective"),
        pytest.param(RequestResult(5.5, 5.1), None, "counts", id="a delay that changes nothing"),
        pytest.param(RequestResult(6.2, 5.1), None, "timeouts", id="slow even without the delay"),
        pytest.param(RequestResult(7.0, 5.0), (5.1, 7.0), "skipped", id="read after a stall"),
        pytest.param(RequestResult(7.0), (5.1, 7.0), "skipped", id="given up after a stall"),
        pytest.param(RequestResult(6.25), (5.1, 5.9), "timeouts", id="no response long after a stall"),
        pytest.param(RequestResult(7.0, error="HTTP 500"), (5.1, 7.0), "errors", id="an error during a stall"),
    ],
)
def test_delay_of_the_probe_neither_creates_a_miss_nor_hides_a_proven_one(result, stall, expected):
    recorder = WindowRecorder(1.0, (0.1,))
    recorder.record_request(TimedRequest("cp", WRITE, 5.0, 5.0, result))
    if stall:
        recorder.record_stall(*stall)
    (window,) = recorder.take_finished(7.0)
    assert [name for name in ("counts", "timeouts", "errors", "skipped") if getattr(window, name)] == [expected]


@pytest.mark.parametrize(("ended_s", "expected"), [(5.4, "counts"), (6.1, "skipped")])
def test_write_in_conflict_with_another_is_unknown_only_if_it_is_slow(ended_s, expected):
    recorder = WindowRecorder(1.0)
    recorder.record_request(TimedRequest("cp", WRITE, 5.0, 5.0, RequestResult(ended_s, 5.0), has_conflict=True))
    (window,) = recorder.take_finished(7.0)
    assert [name for name in ("counts", "timeouts", "errors", "skipped") if getattr(window, name)] == [expected]


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (rb'{"message": "denied\n\u001b[2J\ud800 by x"}', "HTTP 500: denied [2J by x"),
        (b"upstream closed\r\n", "HTTP 500: upstream closed"),
        (b"{}", "HTTP 500"),
        pytest.param(b"[" * 100_000, f"HTTP 500: {'[' * 147}...", id="long"),
    ],
)
def test_error_is_one_short_printable_line(body, expected):
    assert describe_http_error(500, body) == expected


def build_journal(**changes: object) -> Journal:
    data = json.loads(json.dumps(encode_value(ProbeMeasured(6.0, (WINDOW,)))))
    data["windows"][0].update(changes)
    return Journal(HEADER, (JournalRecord(6.0, "event.ProbeMeasured", data),), is_truncated=False)


def test_windows_are_read_back_from_the_journal():
    assert read_probe_windows(build_journal()) == (WINDOW,)


@pytest.mark.parametrize(
    "damage", [{"timeouts": None}, {"errors": -1}, {"verb": "x"}, {"counts": [[1]]}, {"counts": [[1, 10**12]]}]
)
def test_damaged_window_is_left_out(damage):
    assert read_probe_windows(build_journal(**damage)) == ()


def test_idle_time_between_phases_is_divided_where_the_probe_stops_writing():
    grants = tuple(JournalRecord(at_s, "effect.GrantProbe", {}) for at_s in (1.0, 30.0))
    first = PhaseEvidence("cpu", "cpu", (), {}, TimeWindow(0.0, 10.0), TimeWindow(20.0, 40.0))
    second = PhaseEvidence("disk", "disk", (), {}, TimeWindow(20.0, 40.0))
    first, second = add_probe_evidence(Journal(HEADER, grants, is_truncated=False), (first, second))
    assert (first.before, first.after) == (TimeWindow(0.0, 10.0), TimeWindow(20.0, 30.0))
    assert second.before == TimeWindow(30.0, 40.0)
