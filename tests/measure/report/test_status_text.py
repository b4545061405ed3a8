"""`stressor status`: the state first, one screen, and no problem hidden."""

import gzip
import math
import re
import subprocess
import sys
from dataclasses import replace

import pytest

from stressor.base.model.outcomes import HostState, StopReason
from stressor.base.model.signals import Comparison, Gate, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal import packing
from stressor.engine.journal.reader import PACKED_SCHEMA, parse_journal
from stressor.engine.journal.writer import JournalWriter
from stressor.measure.report.live import status, status_reader
from stressor.measure.report.live.status_reader import read_status
from stressor.measure.report.live.tui import render
from tests.support.journals import (
    HEADER,
    PLAN,
    STEP,
    build_aborted_run,
    build_armed_run,
    build_effect_item,
    build_event_item,
    build_journal,
    build_loading_run,
    build_passed_run,
    build_proof_item,
    build_stopping_run,
    build_unproven_run,
    encode_journal,
)
from tests.support.paths import ROOT
from tests.support.status import render_status

STORED_JOURNALS = sorted(ROOT.glob("tests/compat/*/state/runs/*/journal.jsonl.gz"))
MANY_HOSTS = tuple(f"worker-{number:03}.staging.example.org" for number in range(200))
MANY_GATES = tuple(Gate(f"signal_{number}_count", Comparison.ABOVE, 100.0, hold_s=30.0) for number in range(12))
REFUSED = [*build_armed_run(), build_effect_item(1.0, fx.Finish(3, "a guard refused"))]
CLEANING = [item for item in build_passed_run() if item[0] < 68.0]


def assert_one_screen(text):
    lines = text.splitlines()
    assert sum(math.ceil(len(line) / 80) for line in lines) <= 24, text
    assert [line for line in lines if len(line) > 80 and not line.startswith("NEXT")] == []


def build_started_run(hosts, gates):
    step = replace(STEP, gates=gates, nodes=hosts[:1])
    sources, periods_s = {gate.signal: hosts for gate in gates}, {gate.signal: 1.0 for gate in gates}
    return [
        (0.0, "note.Plan", replace(PLAN, steps=(step,), guarded=hosts, sources=sources, periods_s=periods_s)),
        build_effect_item(0.0, fx.ArmGuards(hosts)),
        *(build_event_item(ev.GuardArmed(0.4, host, ())) for host in hosts),
        build_effect_item(6.0, fx.StartLoad(step, 6.0)),
    ]


def build_large_run(values):
    """`values` has the last samples that are not 1, by the index of their gate and host."""
    items = build_started_run(MANY_HOSTS, MANY_GATES)
    for host_index, host in enumerate(MANY_HOSTS):
        items.append(build_event_item(ev.GuardAcknowledged(10.0, host, "beat", 0.01)))
        for gate_index, gate in enumerate(MANY_GATES):
            sample = Sample(10.0, gate.signal, host, values.get((gate_index, host_index), 1.0))
            items.append(build_event_item(ev.SampleTaken(10.0, sample)))
    return items


@pytest.mark.parametrize(
    ("items", "now_s", "start"),
    [
        (build_armed_run(), 1.0, "RUN IS ACTIVE"),
        (build_loading_run(), 12.0, "LOAD IS RUNNING"),
        (build_loading_run(), 99.0, "LOAD MAY BE ALIVE"),
        (build_loading_run(), None, "LOAD MAY BE ALIVE"),
        (build_stopping_run(), 13.0, "LOAD MAY BE ALIVE"),
        (build_unproven_run(), 99.0, "LOAD MAY BE ALIVE"),
        (CLEANING, 68.0, "RUN IS ENDING"),
        (CLEANING, 99.0, "LOAD MAY BE ALIVE"),
        ([*CLEANING, build_effect_item(68.0, fx.Finish(98, "old proofs"))], 99.0, "LOAD MAY BE ALIVE"),
        (build_aborted_run(), 99.0, "LOAD IS STOPPED"),
        (build_passed_run(), None, "LOAD IS STOPPED"),
        (REFUSED, 99.0, "NO LOAD"),
    ],
)
def test_i5_first_line_says_whether_load_may_be_alive(items, now_s, start):
    text = render_status(build_journal(items), now_s)
    assert text.startswith(start)
    assert [line.split()[0] for line in text.splitlines()[1:4]] == ["run", "step", "NEXT"]


@pytest.mark.slow
def test_healthy_hosts_and_gates_take_one_line_each():
    lines = render_status(build_journal(build_large_run({})), 10.5).splitlines()
    assert lines[2].endswith(" left")
    assert lines[4:-1] == ["hosts     200 of 200 guards are ready", "gates     2400 healthy at the last record"]


def test_i4_few_bad_gates_and_guards_among_many_are_all_named():
    items = build_large_run({(3, 150): None, (7, 160): 101.0, (11, 199): 76.0})
    items.append(build_event_item(ev.GuardLost(10.0, MANY_HOSTS[120], "channel closed")))
    text = render_status(build_journal(items), 10.5)
    assert_one_screen(text)
    rows = re.findall(r"^([A-Z]+) +(?:\w+ on )?worker-(\d+)", text, re.M)
    assert rows == [("GUARD", "120"), ("STALE", "150"), ("OVER", "160"), ("NEAR", "199")]


def test_i12_problems_that_do_not_fit_are_counted_with_the_command_that_shows_them():
    items = build_large_run({(0, host): None for host in range(200)} | {(1, 5): 101.0})
    items.append(build_effect_item(10.0, fx.StopLoad(StopReason.OPERATOR, "Ctrl-C", None)))
    items += [build_proof_item(11.0, host, HostState.UNREACHABLE) for host in MANY_HOSTS]
    items.append(build_effect_item(40.0, fx.Finish(98, f"NOT PROVEN DEAD on {', '.join(MANY_HOSTS)}")))
    text = render_status(build_journal(items), 99.0)
    assert_one_screen(text)
    hosts, gates = len(re.findall("^UNPROVEN", text, re.M)), len(re.findall("^STALE", text, re.M))
    assert min(hosts, gates) > 0
    assert f"{200 - hosts} more unproven hosts: `stressor report 7f3a -v`" in text
    assert f"{201 - gates} more gates: `stressor watch 7f3a --once -o wide`" in text
    assert "200 STALE, 1 OVER, 2199 healthy" in text


def test_near_means_the_same_as_on_the_live_screen():
    assert status.is_near_limit is render.is_near_limit


def test_election_before_the_last_checkpoint_still_counts_towards_its_gate(tmp_path, monkeypatch):
    monkeypatch.setattr(packing, "CHECKPOINT_S", 30.0)
    gate = Gate("etcd_leader_changes_count", Comparison.ABOVE, 1.0, window_s=300.0)
    writer = JournalWriter(tmp_path / "journal", replace(HEADER, schema=PACKED_SCHEMA), clock=float)
    journal = packing.PackingJournal(writer)
    items = build_started_run(("node1",), (gate,))
    for at_s in map(float, range(7, 100)):
        items.append(build_event_item(ev.SampleTaken(at_s, Sample(at_s, gate.signal, "node1", float(at_s == 10)))))
    for at_s, kind, data in items:
        journal.append(kind, at_s, data)
        journal.flush_if_due(at_s)
    assert writer.close(30)
    assert b"packed.Checkpoint" in (tmp_path / "journal").read_bytes()
    text = status.render_status_text(read_status(tmp_path / "journal")[0], 100.0, "r1")
    assert "NEAR      etcd_leader_changes_count on node1: 1, stops above 1" in text


def test_only_the_text_replays_the_gates(tmp_path, monkeypatch):
    (path := tmp_path / "journal").write_bytes(encode_journal(build_loading_run()))
    monkeypatch.setattr(status_reader, "DashboardState", None)
    run, _ = read_status(path)
    assert '"running"' in status.render_status_json(run.report, 12.0, run.misses)


@pytest.mark.slow
@pytest.mark.parametrize("path", STORED_JOURNALS, ids=lambda path: path.parent.name)
def test_stored_journal_fits_on_one_screen_and_claims_no_proof_when_cut_before_its_end(path):
    content = gzip.decompress(path.read_bytes())
    for size in (len(content) // 20, len(content) // 3, len(content)):
        journal = parse_journal(content[:size], "j")
        for now_s in (journal.digest.last_s, None):
            text = render_status(journal, now_s)
            assert_one_screen(text)
            assert size == len(content) or not text.startswith(("LOAD IS STOPPED", "NO LOAD"))


@pytest.mark.slow
def test_rendering_does_not_load_rich():
    script = "import sys, stressor.measure.report.live.status; print('rich' in sys.modules)"
    assert subprocess.check_output((sys.executable, "-c", script), text=True) == "False\n"
