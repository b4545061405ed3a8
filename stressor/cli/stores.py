"""Locate and open the history database, and load runs from it or from their journals."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from stressor.cli import queried_file
from stressor.config.settings import resolve
from stressor.core.past import PastRun
from stressor.core.queried import joined
from stressor.errors import ConfigError, JournalError
from stressor.history.store import Store, open_store
from stressor.journal import encode_value, read_journal
from stressor.lifeline import get_journal_path, get_state_dir
from stressor.report.past import past
from stressor.system import exists

store_option = click.option(
    "--store", metavar="FILE", help="History database. Default: history.db in the state directory."
)


def place(option: str | None) -> str:
    """Resolve the location from the option, the environment or the config file."""
    found = resolve(os.environ, flags={"history": option})
    return str(found.given("history").value or found.state_dir / "history.db")


@contextmanager
def opened(option: str | None) -> Iterator[Store]:
    """Open the database, or raise ConfigError if it is missing: read-only commands never create it."""
    where = place(option)
    if not is_there(where):
        raise ConfigError((f"no history at {where} yet. Run `stressor history import`.",))
    with open_store(where) as store:
        yield store


def past_run(name: str, option: str | None) -> PastRun:
    """Load a run from the database, or from its journal if the stored copy is missing or unfinished.

    Raises ConfigError if neither has it.
    """
    where, path = place(option), get_journal_path(get_state_dir(os.environ), name)
    found = None
    if is_there(where):
        with open_store(where) as store:
            found = store.run(name)
    if path.is_file() and (found is None or found.exit_code is None):
        return past_of(path)
    if found is None:
        raise ConfigError((f"run `{name}` not found in {where} or at {path}",))
    return found


def past_of(path: Path) -> PastRun:
    """Load a run with its saved Prometheus results. Raises JournalError with the path."""
    journal = read_journal(path)
    try:
        run = past(journal)
        return joined(run, queried_file.load(path, run.run))
    except JournalError as error:
        raise JournalError(f"{path}: {error}") from error


def as_dict(record: object) -> dict[str, object]:
    """Convert a record to its JSON form."""
    found = encode_value(record)
    assert isinstance(found, dict)
    return found


def is_there(where: str) -> bool:
    """Return whether the file exists. A URL is assumed to exist."""
    try:
        return "://" in where or exists(Path(where))
    except OSError as error:
        raise ConfigError((f"{where}: cannot be read: {error.strerror}",)) from error
