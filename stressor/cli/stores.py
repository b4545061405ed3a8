"""Locate and open the history database, and load runs from it or from their journals."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from stressor.cli import queried_file
from stressor.common.fs import path_exists
from stressor.config.settings import resolve_settings
from stressor.core.past import StoredRun
from stressor.core.queried import add_query_results
from stressor.errors import ConfigError, JournalError
from stressor.history.store import HistoryStore, open_store
from stressor.journal import encode_value, read_journal
from stressor.report.past import build_stored_run
from stressor.state.lifeline import get_journal_path, get_state_dir

store_option = click.option(
    "--store", metavar="FILE", help="History database. Default: history.db in the state directory."
)


def resolve_store_location(option: str | None) -> str:
    """Resolve the location from the option, the environment or the config file."""
    settings = resolve_settings(os.environ, flags={"history": option})
    return str(settings.get_effective("history").value or settings.state_dir / "history.db")


@contextmanager
def open_existing_store(option: str | None) -> Iterator[HistoryStore]:
    """Open the database, or raise ConfigError if it is missing: read-only commands never create it."""
    location = resolve_store_location(option)
    if not store_exists(location):
        raise ConfigError((f"no history at {location} yet. Run `stressor history import`.",))
    with open_store(location) as store:
        yield store


def load_run(name: str, option: str | None) -> StoredRun:
    """Load a run from the database, or from its journal if the stored copy is missing or unfinished.

    Raises ConfigError if neither has it.
    """
    location, path = resolve_store_location(option), get_journal_path(get_state_dir(os.environ), name)
    stored = None
    if store_exists(location):
        with open_store(location) as store:
            stored = store.get_run(name)
    if path.is_file() and (stored is None or stored.exit_code is None):
        return load_run_from_journal(path)
    if stored is None:
        raise ConfigError((f"run `{name}` not found in {location} or at {path}",))
    return stored


def load_run_from_journal(path: Path) -> StoredRun:
    """Load a run with its saved Prometheus results. Raises JournalError with the path."""
    journal = read_journal(path)
    try:
        run = build_stored_run(journal)
        return add_query_results(run, queried_file.load_query_results(path, run.run))
    except JournalError as error:
        raise JournalError(f"{path}: {error}") from error


def record_to_dict(record: object) -> dict[str, object]:
    """Convert a record to its JSON form."""
    data = encode_value(record)
    assert isinstance(data, dict)
    return data


def store_exists(location: str) -> bool:
    """Return whether the file exists. A URL is assumed to exist."""
    try:
        return "://" in location or path_exists(Path(location))
    except OSError as error:
        raise ConfigError((f"{location}: cannot be read: {error.strerror}",)) from error
