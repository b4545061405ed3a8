"""How the probe accounts for results, and how they are read back from a journal."""

import json

import pytest

from stressor.controller.events import ProbeMeasured
from stressor.journal.reader import Journal
from stressor.journal.records import JournalRecord
from stressor.journal.writer import encode_value
from stressor.model import ProbeVerb, ProbeWindow
from stressor.probe.windows import WindowRecorder
from stressor.report.probe_windows import add_probe_evidence, read_probe_windows
from stressor.stats.latency import count_by_bucket
from stressor.workloads.base.analysis import PhaseEvidence, TimeWindow
from tests.support.journals import HEADER

WRITE = ProbeVerb.WRITE
WINDOW = ProbeWindow("cp", WRITE, 5.0, 6.0, count_by_bucket([0.01]), 1, 1)


def test_complete_second_is_reported_at_its_end():
    recorder = WindowRecorder(1.0)
    for latency_s, is_error in ((0.01, False), (0.001, True), (float("inf"), False)):
        recorder.record_due("cp", WRITE, 5.5)
        recorder.record_result("cp", WRITE, 5.5, latency_s, is_error=is_error)
    assert recorder.take_finished(5.99) == ()
    assert recorder.take_finished(6.0) == (WINDOW,)


def test_i4_pending_request_becomes_a_timeout_and_its_late_result_is_not_counted_again():
    recorder = WindowRecorder(1.0)
    recorder.record_due("cp", WRITE, 5.9)
    assert recorder.take_finished(6.99) == ()
    assert recorder.take_finished(7.0) == (ProbeWindow("cp", WRITE, 5.0, 6.0, (), timeouts=1),)
    recorder.record_result("cp", WRITE, 5.9, 1.5, is_error=False)
    assert recorder.take_finished(99.0) == ()


def test_request_that_loses_its_grant_is_no_timeout():
    recorder = WindowRecorder(1.0)
    recorder.record_due("cp", WRITE, 5.9)
    recorder.cancel_request("cp", WRITE, 5.9)
    assert recorder.take_finished(7.0) == ()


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
