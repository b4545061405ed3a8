"""A symlink in the state directory cannot redirect stressor's writes."""

import os
import stat
from pathlib import Path

import pytest

from stressor.base.errors import ConfigError, JournalError
from stressor.engine.journal.writer import JournalWriter
from stressor.safety.cluster.lifeline_update import publish_lifeline
from stressor.track.history import service as history_service
from tests.support.journals import HEADER


@pytest.mark.parametrize(("link", "to"), [("run", "theirs"), ("run/journal.jsonl", "theirs/file")])
def test_no_journal_is_written_through_a_link(tmp_path: Path, link: str, to: str) -> None:
    (tmp_path / "theirs").mkdir()
    (tmp_path / link).parent.mkdir(exist_ok=True)
    (tmp_path / link).symlink_to(tmp_path / to)
    with pytest.raises(JournalError, match="cannot be written"):
        JournalWriter(tmp_path / "run" / "journal.jsonl", HEADER, clock=float)
    assert list((tmp_path / "theirs").iterdir()) == []


@pytest.fixture
def guessed_temporary_name(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the random suffix of temporary files 00000000, as if another user had guessed it."""
    monkeypatch.setattr(os, "urandom", bytes)


@pytest.mark.usefixtures("guessed_temporary_name")
@pytest.mark.parametrize("link", ["c.lock", ".c.json.00000000", ".abort-c.sh.00000000"])
def test_no_lifeline_file_is_written_through_a_link(tmp_path: Path, link: str) -> None:
    (tmp_path / "lifeline").mkdir()
    (tmp_path / "lifeline" / link).symlink_to(tmp_path / "theirs")
    with pytest.raises(ConfigError, match="cannot be written"):
        publish_lifeline(tmp_path, "c", (), 0.0)
    assert not (tmp_path / "theirs").exists()


@pytest.mark.usefixtures("guessed_temporary_name")
def test_file_next_to_a_journal_is_private_and_follows_no_link(tmp_path: Path) -> None:
    history_service.save_query_results(tmp_path / "journal.jsonl", "r1", ())
    assert stat.S_IMODE((tmp_path / history_service.QUERY_RESULTS_FILE).stat().st_mode) == 0o600
    (tmp_path / f".{history_service.QUERY_RESULTS_FILE}.00000000").symlink_to(tmp_path / "theirs")
    with pytest.raises(FileExistsError):
        history_service.save_query_results(tmp_path / "journal.jsonl", "r1", ())
    assert not (tmp_path / "theirs").exists()
