"""The report names a host that rebooted, whether it returned during the run or only before the cleanup."""

import os
from dataclasses import replace

import pytest

from stressor.base.model.outcomes import HostProof, HostState
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import read_journal
from stressor.engine.journal.records import RecordKind
from stressor.load.run.cleanup.reboots import record_uptimes, record_verified_hosts
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.formats.text import render_text_report
from tests.support import journals

STARTED_UNIX_S = journals.HEADER.anchor_unix_s


def list_rebooted(report):
    return [guard.host for guard in report.guards if guard.has_rebooted]


@pytest.mark.parametrize(
    ("armed_uptime", "uptime_s", "rebooted"),
    [("900.25", 20.0, ["far1"]), ("900.25", 925.0, []), ("900.25", None, []), ("10.0", 20.0, []), ("-", 20.0, [])],
)
def test_uptime_in_a_proof_shows_a_reboot_unless_it_may_only_be_late(armed_uptime, uptime_s, rebooted):
    armed = ev.GuardArmed(13.0, "far1", (f"boot={armed_uptime}",))
    proven = ev.HostProven(40.0, HostProof("far1", HostState.CLEAN, uptime_s=uptime_s), True)
    items = [*journals.build_stopping_run(), *map(journals.build_event_item, (armed, proven))]
    assert list_rebooted(build_report(journals.build_journal(items))) == rebooted


@pytest.mark.parametrize(("boot_s", "rebooted"), [(300, ["far1"]), (-300, [])])
def test_cleanup_records_a_late_return_and_changes_nothing_else(tmp_path, monkeypatch, boot_s, rebooted):
    monkeypatch.setattr("time.time", lambda: STARTED_UNIX_S + 3600)
    path = tmp_path / "journal.jsonl"
    path.write_bytes(journals.encode_journal(journals.build_unproven_run()))
    before = build_report(read_journal(path))
    record_uptimes(path, {"far1": STARTED_UNIX_S + boot_s})
    after = build_report(read_journal(path))
    assert list_rebooted(after) == rebooted
    assert ("far1 rebooted" in render_screen_report(after)) is bool(rebooted)
    assert replace(after, guards=before.guards) == before


@pytest.mark.parametrize(
    ("build_run", "tail"),
    [(journals.build_aborted_run, b""), (journals.build_stopping_run, b""), (journals.build_unproven_run, b'{"t":')],
)
def test_proven_unfinished_or_truncated_journal_is_left_alone(tmp_path, build_run, tail):
    path, content = tmp_path / "journal.jsonl", journals.encode_journal(build_run()) + tail
    path.write_bytes(content)
    record_uptimes(path, {"far1": STARTED_UNIX_S + 300})
    record_verified_hosts(path, journals.HOSTS)
    assert path.read_bytes() == content


@pytest.mark.slow
def test_report_shows_the_proof_of_a_later_cleanup_and_keeps_its_verdict(tmp_path):
    path = tmp_path / "journal.jsonl"
    path.write_bytes(journals.encode_journal(journals.build_unproven_run()))
    before = build_report(read_journal(path))
    record_verified_hosts(path, journals.HOSTS)
    after = build_report(read_journal(path))
    assert (after.exit_code, after.verdict, after.proofs) == (98, before.verdict, before.proofs)
    assert after.next_command == "stressor report 7f3a"
    for text in (render_screen_report(after), render_text_report(after), render_html_report(read_journal(path))):
        assert "may still be running" not in text
        assert "load dead on all its hosts" in text


@pytest.mark.parametrize(("hosts", "unseen_load"), [(journals.HOSTS[:2], ""), (journals.HOSTS, "a sandboxed pod")])
def test_i5_cleanup_proves_nothing_about_a_host_or_load_that_it_did_not_see(tmp_path, hosts, unseen_load):
    path, (*items, finish) = tmp_path / "journal.jsonl", journals.build_unproven_run()
    kill = (43.0, RecordKind.KILL_OVER_SSH, {"host": "far1", "unseen_load": unseen_load})
    path.write_bytes(journals.encode_journal([*items, kill, finish]))
    record_verified_hosts(path, hosts)
    text = render_screen_report(build_report(read_journal(path)))
    assert "Load may still be running" in text
    assert text.endswith("NEXT      stressor abort --run 7f3a\n")


def test_cleanup_does_not_make_an_old_run_the_latest(tmp_path):
    path, content = tmp_path / "journal.jsonl", journals.encode_journal(journals.build_unproven_run())
    path.write_bytes(content)
    os.utime(path, (1000, 1000))
    record_verified_hosts(path, journals.HOSTS)
    assert path.stat().st_size > len(content)
    assert path.stat().st_mtime == 1000
