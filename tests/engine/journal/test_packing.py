"""A packed journal reads as the same run as one with a line per record, whole, in pieces and from a checkpoint."""

import json
from dataclasses import replace

import pytest

from stressor.base.errors import JournalError
from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.base.model.signals import ProbeVerb, ProbeWindow, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal import packing
from stressor.engine.journal.packing import PackingJournal
from stressor.engine.journal.reader import PACKED_SCHEMA, parse_journal, read_journal
from stressor.engine.journal.tail import JournalTail
from stressor.engine.journal.writer import JournalWriter, get_record_kind
from stressor.measure.report.builder import build_report
from stressor.measure.report.live import status_reader
from stressor.measure.report.live.status import render_status_json, render_status_text
from stressor.measure.report.live.status_reader import RunStatus, read_status
from stressor.measure.report.results.phases import collect_evidence
from tests.scale.controller_cost import build_plan
from tests.support.journals import HEADER

PLAN = build_plan(3, 90)


def generate_second(at_s):
    """Every number is exact in both formats. The signals of one source vary from scrape to scrape."""
    for host in PLAN.guarded if at_s < 85 else PLAN.guarded[1:]:
        yield ev.GuardAcknowledged(at_s, host, "beat", 0.0125)
        signals = ("psi_io_full_ratio", "etcd_has_leader", "etcd_wal_fsync_p99_s")[: 2 + int(at_s) % 2]
        for index, signal in enumerate(signals):
            value = None if at_s % 7 == index else at_s % 5 / 8
            detail = f"failed at {at_s % 14}" if value is None else ""
            threshold = {3: 0.512, 4: 2.048}.get(at_s % 40) if index == 1 else None
            sample = Sample(at_s + 0.125, signal, host, value, index or None, detail, threshold)
            yield ev.SampleTaken(at_s + 0.25, sample)
    yield ev.ProbeMeasured(at_s + 0.5, (ProbeWindow("cp0", ProbeVerb.GET, at_s - 1, at_s, ((200, 3), (250, 1)), 1, 0),))
    yield from (ev.LoadSeen(at_s + 0.5, host, 2 + (at_s == 70), ("x",)) for host in PLAN.guarded if at_s % 10 == 0)
    yield fx.WatchLoad(PLAN.guarded)
    yield fx.GrantRequests(0, 2, at_s + 1.0, False)


def generate_run(length_s, ending):
    yield from ((0.0, ev.GuardArmed(0.0, host, ())) for host in PLAN.guarded)
    yield from ((1.0, fx.StartLoad(PLAN.steps[0], 1.0)), (1.0, ev.LoadCreated(1.0, 0)))
    for second in range(2, length_s):
        yield from ((getattr(item, "at_s", second + 0.5), item) for item in generate_second(float(second)))
        yield second + 0.75, ev.Tick(second + 0.75, 0.0)
    yield from ((float(length_s), item) for item in ending)


def write_journal(path, *, is_packed, length_s=100, ending=(), verdict=None):
    writer = JournalWriter(path, replace(HEADER, schema=PACKED_SCHEMA if is_packed else 1), clock=float)
    journal = PackingJournal(writer) if is_packed else writer
    journal.append("note.Plan", 0.0, PLAN)
    for at_s, item in generate_run(length_s, ending):
        if not isinstance(item, ev.Tick):
            journal.append(get_record_kind("effect" if isinstance(item, fx.Effect) else "event", item), at_s, item)
        elif is_packed:
            journal.flush_if_due(at_s)
    if verdict is not None:
        journal.append("note.Verdict", length_s + 1.0, {"exit_code": verdict, "summary": "recorded"})
    assert writer.close(30)
    return path


COMPLETED = (
    *(ev.LoadFinished(100.0, 0, LoadResult(host, Verdict.PASS)) for host in PLAN.guarded),
    fx.Finish(0, "all steps completed"),
)
STOPPED = (fx.StopLoad(StopReason.OPERATOR, "Ctrl-C", None), ev.GuardAcknowledged(100.0, "cp1", "kill", 0.5))
ENDINGS = pytest.mark.parametrize(("ending", "verdict"), [((), None), (COMPLETED, 0), (STOPPED, 98), (STOPPED, None)])


@pytest.fixture(autouse=True)
def frequent_checkpoints(monkeypatch):
    monkeypatch.setattr(packing, "CHECKPOINT_S", 30.0)


@ENDINGS
@pytest.mark.parametrize("max_in_memory_bytes", [0, 2**30])
def test_packed_journal_has_the_same_records_and_report(tmp_path, ending, verdict, max_in_memory_bytes):
    plain_path = write_journal(tmp_path / "plain", is_packed=False, ending=ending, verdict=verdict)
    packed_path = write_journal(tmp_path / "packed", is_packed=True, ending=ending, verdict=verdict)
    plain, packed = read_journal(plain_path, 2**30), read_journal(packed_path, max_in_memory_bytes)
    assert list(packed.records) == list(plain.records)
    assert packed.records[-1] == plain.records[-1]
    assert build_report(packed) == build_report(plain)
    assert collect_evidence(packed)[0].steps[0].seen == dict.fromkeys(PLAN.guarded, 3)
    assert packed_path.stat().st_size < plain_path.stat().st_size / 3


@ENDINGS
def test_status_from_a_checkpoint_equals_that_of_the_whole_journal(tmp_path, ending, verdict, monkeypatch):
    path = write_journal(tmp_path / "packed", is_packed=True, ending=ending, verdict=verdict)
    whole = build_report(read_journal(path))
    if verdict is not None or not ending:
        monkeypatch.setattr(status_reader, "read_journal", None)
    recent, _ = read_status(path)
    # Only the whole journal can show that this version would give another verdict.
    whole = replace(whole, summary=whole.summary.partition("; evaluated again")[0])
    if not ending:
        whole = replace(whole, verdict=Verdict.UNKNOWN)  # The probe's timeouts fail the soak only in its analysis.
    assert json.loads(render_status_json(recent.report, 101.0)) == json.loads(render_status_json(whole, 101.0))
    expected = RunStatus(read_journal(path), whole)
    monkeypatch.setattr(RunStatus, "misses", recent.misses)  # These need the analysis.
    assert render_status_text(recent, 101.0, "r1") == render_status_text(expected, 101.0, "r1")


def test_i8_packed_journal_cut_at_any_byte_keeps_its_complete_lines(tmp_path):
    raw = write_journal(tmp_path / "packed", is_packed=True, length_s=5).read_bytes()
    records, first = parse_journal(raw, "j").records, raw.index(b'{"t":2.0,"kind":"packed')
    counts = set()
    for size in range(first, len(raw)):
        cut = parse_journal(raw[:size], "j")
        assert cut.records == records[: len(cut.records)]
        assert cut.is_truncated == (not raw[:size].endswith(b"\n"))
        counts.add(len(cut.records))
    assert len(counts) == raw[first:].count(b"\n")


def test_tail_remembers_definitions_between_polls(tmp_path):
    raw = write_journal(tmp_path / "packed", is_packed=True).read_bytes()
    tail, records = JournalTail(tmp_path / "growing"), []
    for size in range(0, len(raw) + 5000, 5000):
        tail.path.write_bytes(raw[:size])
        tail.poll_records(records.extend)
    assert tuple(records) == parse_journal(raw, "j").records


def test_definitions_in_a_dropped_line_are_written_again(tmp_path, monkeypatch):
    writer = JournalWriter(tmp_path / "packed", HEADER, clock=float)
    journal = PackingJournal(writer)
    for at_s in (1.0, 2.0):
        with monkeypatch.context() as patch:
            if at_s == 1.0:
                patch.setattr(writer, "append_line", lambda _: False)
            journal.append("event.SampleTaken", at_s, ev.SampleTaken(at_s, Sample(at_s, "s", "h", 0.00123456)))
            journal.flush()
    assert writer.close(30)
    (record,) = read_journal(writer.path).records
    assert (record.t, record.data["sample"]["value"]) == (2.0, 0.001235)


@pytest.mark.parametrize("max_in_memory_bytes", [0, 2**30])
@pytest.mark.parametrize("rows", ["[[999,0]]", "[[1,0,0]]", '[[1,"x",0,1,1]]', '[[1,0,0,"x",1]]', "[7]", "7", "[[]]"])
def test_damaged_rows_are_an_error_with_a_line_number(tmp_path, rows, max_in_memory_bytes):
    path = write_journal(tmp_path / "packed", is_packed=True, length_s=5)
    with path.open("a") as file:
        file.write(f'{{"t":9,"kind":"packed.Rows","data":{{"rows":{rows}}}}}\n{{"t":9,"kind":"note.X","data":{{}}}}\n')
    with pytest.raises(JournalError, match=r"packed:\d+: damaged: invalid packed rows"):
        read_journal(path, max_in_memory_bytes)


@pytest.mark.parametrize("max_in_memory_bytes", [0, 2**30])
def test_rows_of_version_2_use_the_definitions_of_its_checkpoint(tmp_path, max_in_memory_bytes):
    writer = JournalWriter(tmp_path / "packed", replace(HEADER, schema=2), clock=float)
    definitions = {"first": 0, "define": [{"kind": "event.SampleTaken", "source": "h", "signals": ["s"]}]}
    writer.append("packed.Rows", 1.0, {**definitions, "rows": [[0, 0, 0, 1]]})
    definitions["define"].append("defined in a dropped line")
    checkpoint = {**definitions, "signals": [["s", "h", 1, 0, 1, 1, 1, 1.0]], "acks": {}}
    writer.append("packed.Checkpoint", 600.0, checkpoint)
    writer.append("packed.Rows", 601.0, {"rows": [[0, 0, 0, 2, [], [1]]]})
    writer.append("packed.Checkpoint", 1200.0, checkpoint)
    assert writer.close(30)
    journal = read_journal(writer.path, max_in_memory_bytes)
    assert journal.digest.series["s", "h"][:] == (1.0, 2.0)
    assert journal.records[-1].data["sample"]["detail"] == "defined in a dropped line"
