"""The reader turns the records of earlier releases into today's."""

import pytest

from stressor import __version__
from stressor.engine.journal.reader import parse_journal
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.upgrade import upgrade_record
from stressor.measure.report.results.phases import collect_evidence
from stressor.track.history.ingest import build_stored_run
from tests.support.journals import build_passed_run, encode_journal


def read_as(version):
    raw = encode_journal(build_passed_run()).replace(b'"version": ""', f'"version": "{version}"'.encode(), 1)
    return parse_journal(raw, "journal")


@pytest.mark.parametrize(("version", "has_figures"), [("0.1.0", True), ("0.4.0", True), (__version__, False)])
def test_only_runs_up_to_release_0_4_have_figures_from_readyz(version, has_figures):
    (phase,) = collect_evidence(read_as(version))
    assert phase.has_readyz_figures is has_figures


def test_upgrade_does_not_change_the_digest_of_a_plan():
    assert build_stored_run(read_as("0.4.0")).plan == build_stored_run(read_as(__version__)).plan


@pytest.mark.parametrize("value", [None, 1, "x", [None, {"limit": 1}], {"detail": 1, "problems": 1, "termination": []}])
def test_damaged_record_never_makes_the_upgrade_raise(value):
    data = dict.fromkeys(("storage_notes", "accepted", "sample", "result", "phases", "text", "exit_code"), value)
    for kind in RecordKind:
        assert [record.kind for record in upgrade_record(JournalRecord(0.0, kind, data), "0.1.0", 1)] == [kind]
