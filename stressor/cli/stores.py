"""The store that a verb means, and the runs in it or beside it."""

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
from stressor.journal import encode, read
from stressor.lifeline import journal_path, state_dir
from stressor.report.past import past
from stressor.system import exists

store_option = click.option("--store", metavar="FILE", help="The history. Default: history.db in the state folder.")


def place(option: str | None) -> str:
    """Where the store is, by option, variable or config file."""
    found = resolve(os.environ, flags={"history": option})
    return str(found.given("history").value or found.state_dir / "history.db")


@contextmanager
def opened(option: str | None) -> Iterator[Store]:
    """The store, which must be there. Raises ConfigError where it is not: who only looks makes
    none."""
    where = place(option)
    if not is_there(where):
        raise ConfigError((f"no history at {where} yet: stressor history import",))
    with open_store(where) as store:
        yield store


def past_run(name: str, option: str | None) -> PastRun:
    """A run by its name, from the store, else from its journal: also where the store has it from
    before its end. Raises ConfigError where neither knows it."""
    where, path = place(option), journal_path(state_dir(os.environ), name)
    found = None
    if is_there(where):
        with open_store(where) as store:
            found = store.run(name)
    if path.is_file() and (found is None or found.exit_code is None):
        return past_of(path)
    if found is None:
        raise ConfigError((f"no run `{name}`, neither in {where} nor at {path}",))
    return found


def past_of(path: Path) -> PastRun:
    """The run of a journal, with what a Prometheus said of it. Raises JournalError, which names the
    file."""
    journal = read(path)
    try:
        run = past(journal)
        return joined(run, queried_file.load(path, run.run))
    except JournalError as error:
        raise JournalError(f"{path}: {error}") from error


def as_dict(record: object) -> dict[str, object]:
    """A record as JSON has it."""
    found = encode(record)
    assert isinstance(found, dict)
    return found


def is_there(where: str) -> bool:
    """Whether there is a store, as far as that can be said of a URL."""
    try:
        return "://" in where or exists(Path(where))
    except OSError as error:
        raise ConfigError((f"{where}: cannot be read: {error.strerror}",)) from error
