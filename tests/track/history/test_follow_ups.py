"""`history import` stores a night and its follow-up as one run."""

import gzip
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.access.state.lifeline import get_journal_path
from stressor.engine.journal.reader import read_journal
from stressor.engine.journal.records import RecordKind
from stressor.safety.cluster.reservation import derive_follow_up_name
from stressor.track.history import service
from stressor.track.history.cli import history
from stressor.track.history.ingest import build_stored_run
from stressor.track.history.merging import join_runs
from stressor.track.history.store import open_store
from tests.support.journals import HEADER, build_passed_run, encode_journal
from tests.support.simulated_nights import CONDITIONS
from tests.support.stored_runs import build_run

pytestmark = pytest.mark.slow
FIRST = "r000001"
FOLLOW_UP = derive_follow_up_name(FIRST)
ONE_NIGHT = {FOLLOW_UP: {"first", "second"}}


def write_night(state, follow_up_suffix=""):
    continued = [(0.0, RecordKind.CONTINUED, {"run": FIRST})]
    for name, phase, notes, suffix in ((FIRST, "first", [], ""), (FOLLOW_UP, "second", continued, follow_up_suffix)):
        text = encode_journal([*notes, *build_passed_run()]).replace(HEADER.run.encode(), name.encode())
        text = text.replace(b'"demo"', f'"demo{suffix}"'.encode())
        text = text.replace(b'"phase": "disk"', f'"phase": "{phase}"'.encode())
        path = get_journal_path(state, name)
        path.parent.mkdir(parents=True)
        path.write_bytes(text.replace(b"1790000000.0", b"1790000600.0") if notes else text)


def import_runs(state, *args, exit_code=0):
    """Return the phases of each stored run."""
    env = {"STRESSOR_STATE": str(state), "STRESSOR_CONFIG": "/dev/null", "STRESSOR_HISTORY": None}
    assert CliRunner().invoke(history, ["import", *args], env=env, catch_exceptions=False).exit_code == exit_code
    with open_store(str(state / "history.db")) as store:
        return {run.run: {phase.phase for phase in store.get_run(run.run).phases} for run in store.list_runs()}


@pytest.mark.parametrize("names", [(), (FIRST, FOLLOW_UP), (FOLLOW_UP, FIRST), (FIRST,), (FOLLOW_UP,)])
def test_night_is_one_run_whichever_journals_are_named(tmp_path, names):
    write_night(tmp_path)
    assert import_runs(tmp_path, *names) == ONE_NIGHT


@pytest.mark.parametrize("name", [FIRST, FOLLOW_UP])
def test_revision_belongs_to_the_night(tmp_path, name):
    write_night(tmp_path)
    assert import_runs(tmp_path, name, "--revision", "abc") == import_runs(tmp_path) == ONE_NIGHT
    with open_store(str(tmp_path / "history.db")) as store:
        assert store.get_run(FOLLOW_UP).job.revision == "abc"


@pytest.mark.parametrize("gone", [FIRST, FOLLOW_UP])
def test_night_stays_whole_when_one_journal_is_gone(tmp_path, gone):
    write_night(tmp_path)
    import_runs(tmp_path)
    get_journal_path(tmp_path, gone).unlink()
    assert import_runs(tmp_path) == ONE_NIGHT


@pytest.mark.parametrize("gone", [None, FIRST, FOLLOW_UP])
def test_import_repairs_a_night_that_was_stored_apart(tmp_path, gone):
    write_night(tmp_path)
    with open_store(str(tmp_path / "history.db")) as store:
        for name in (FIRST, FOLLOW_UP):
            store.save_run(build_stored_run(read_journal(get_journal_path(tmp_path, name))))
    if gone:
        get_journal_path(tmp_path, gone).unlink()
    assert import_runs(tmp_path) == ONE_NIGHT


def test_rerun_stays_apart(tmp_path):
    write_night(tmp_path, "-again")
    assert import_runs(tmp_path) == {FIRST: {"first"}, FOLLOW_UP: {"second"}}


def test_night_keeps_the_conditions_of_its_first_run():
    first = replace(CONDITIONS, searches={"api": "search"}, nodes={"api": ("w1",)}, fills={"api": "fill"})
    follow_up = replace(build_run(1), conditions=replace(CONDITIONS, loads={}))
    assert join_runs(replace(build_run(0), conditions=first), follow_up).conditions == first


@pytest.mark.parametrize(("damaged", "stored"), [(FIRST, {FOLLOW_UP: {"second"}}), (FOLLOW_UP, {FIRST: {"first"}})])
def test_damaged_journal_does_not_cost_the_other_run_of_its_night(tmp_path, damaged, stored):
    write_night(tmp_path)
    get_journal_path(tmp_path, damaged).write_text("damaged\n")
    assert import_runs(tmp_path, exit_code=6) == stored


def test_journal_that_breaks_an_analysis_does_not_end_the_import(tmp_path, monkeypatch):
    def overflow_in_first_run(journal):
        if journal.header.run == FIRST:
            raise OverflowError
        return build_stored_run(journal)

    write_night(tmp_path)
    monkeypatch.setattr(service, "build_stored_run", overflow_in_first_run)
    assert import_runs(tmp_path, exit_code=6) == {FOLLOW_UP: {"second"}}


@pytest.mark.parametrize("names", [(FIRST,), (FOLLOW_UP,), (FIRST, FOLLOW_UP)])
def test_gzipped_night_is_one_run(tmp_path, names):
    write_night(tmp_path)
    for name in names:
        path = get_journal_path(tmp_path, name)
        path.with_suffix(".jsonl.gz").write_bytes(gzip.compress(path.read_bytes()))
        path.unlink()
    assert import_runs(tmp_path) == ONE_NIGHT
