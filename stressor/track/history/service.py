"""Open the history database, import runs from their journals, and look up runs and metrics."""

import difflib
import json
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from stressor.access.config.settings import resolve_settings
from stressor.access.state.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.base import wire
from stressor.base.common.ci import CiJob
from stressor.base.common.fs import path_exists, write_atomically
from stressor.base.common.lenient_json import get_int, get_mapping, get_mappings, get_number, get_text
from stressor.base.common.results import Measurement
from stressor.base.common.text import escape_unprintable
from stressor.base.errors import ConfigError, JournalError
from stressor.engine.journal.reader import read_journal
from stressor.engine.journal.unpacking import DAMAGE_ERRORS
from stressor.engine.journal.writer import encode_value
from stressor.measure.report.model import RecordData
from stressor.measure.report.replay.run import replay_journal
from stressor.safety.cluster.reservation import derive_follow_up_name
from stressor.track.history.ingest import build_stored_run, list_profiled_phases
from stressor.track.history.merging import join_runs
from stressor.track.history.model import (
    PROMETHEUS_SOURCE,
    HistoryMetric,
    PhaseQueryResult,
    StoredRun,
    add_query_results,
)
from stressor.track.history.run_profiles import add_run_profiles
from stressor.track.history.store import HistoryStore, SavedRun, open_store

JOURNAL_FILE_NAME = "journal.jsonl"

# Prometheus results are saved next to the journal, so that a re-import works after Prometheus's retention.

QUERY_RESULTS_FILE = "prometheus.json"
QUERY_RESULTS_SCHEMA = 1


def save_query_results(journal: Path, run: str, results: Sequence[PhaseQueryResult]) -> None:
    """Write the file atomically. Raises OSError."""
    document = {"schema": QUERY_RESULTS_SCHEMA, "run": run, "queries": [wire.to_dict(result) for result in results]}
    write_atomically(journal.with_name(QUERY_RESULTS_FILE), (json.dumps(document, indent=1) + "\n").encode("ascii"))


def load_query_results(journal: Path, run: str) -> tuple[PhaseQueryResult, ...]:
    """Return nothing if the file is missing or belongs to another run. Raises JournalError."""
    try:
        document = json.loads(journal.with_name(QUERY_RESULTS_FILE).read_bytes())
    except FileNotFoundError:
        return ()
    except (OSError, ValueError, RecursionError) as error:
        raise JournalError(f"cannot read {QUERY_RESULTS_FILE} next to the journal: {type(error).__name__}") from error
    if not isinstance(document, dict) or document.get("schema") != QUERY_RESULTS_SCHEMA:
        raise JournalError(f"{QUERY_RESULTS_FILE} next to the journal is damaged or from another stressor version")
    return tuple(map(_parse_query_result, get_mappings(document, "queries"))) if document.get("run") == run else ()


def _parse_query_result(data: RecordData) -> PhaseQueryResult:
    raw = get_mapping(data, "figure")
    counts = get_int(raw, "n"), get_int(raw, "expected")
    measurement = Measurement(get_text(raw, "name"), get_number(raw, "value"), PROMETHEUS_SOURCE, *counts)
    details = get_text(data, "asked"), get_text(data, "problem")
    return PhaseQueryResult(get_text(data, "phase"), measurement, *details)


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


def load_run(name: str, store: HistoryStore | None, location: str) -> StoredRun:
    """Load a run from the database at `location`, or from its journal if the stored copy is missing or unfinished.

    Raises ConfigError if neither has it.
    """
    path = get_journal_path(get_state_dir(os.environ), name)
    stored = None if store is None else store.get_run(name)
    if path.is_file() and (stored is None or stored.exit_code is None):
        return load_run_from_journal(path)
    if stored is None:
        raise ConfigError((f"run `{name}` not found in {location} or at {path}",))
    return stored


def load_run_from_journal(path: Path, store: HistoryStore | None = None) -> StoredRun:
    """Load a run with its CPU profiles and saved Prometheus results. Raises JournalError with the path.

    A follow-up also gets the phases of the run before it, so that a night is one data point. They come from `store`
    if that run's journal is gone or damaged.
    """
    journal = read_journal(path)
    try:
        run = add_run_profiles(build_stored_run(journal), path, list_profiled_phases(journal))
        run = add_query_results(run, load_query_results(path, run.run))
    except JournalError as error:
        raise JournalError(f"{path}: {error}") from error
    except DAMAGE_ERRORS as error:
        # Valid JSON can still hold a value that no run writes, and that must not end the import of other journals.
        raise JournalError(f"{path}: damaged: its records cannot be evaluated: {error!r}") from error
    continued = replay_journal(journal).continued
    if continued is not None and derive_follow_up_name(continued.run) == run.run:
        previous_path = _get_neighbour_journal(path, continued.run)
        try:
            if os.path.isfile(previous_path):
                return join_runs(load_run_from_journal(previous_path, store), run)
        except JournalError:
            # That journal's own import reports its damage, which must not cost this run.
            if store is None:
                raise
        if store is not None and (stored := store.get_run(continued.run)):
            return join_runs(stored, run)
    return run


def _get_neighbour_journal(path: Path, run: str) -> Path:
    return path.absolute().parent.parent / run / JOURNAL_FILE_NAME


def _load_night(path: Path, store: HistoryStore) -> StoredRun:
    """Load a journal's run, or its follow-up if that lies beside it and has taken over its phases."""
    run = load_run_from_journal(path, store)
    follow_up_path = _get_neighbour_journal(path, derive_follow_up_name(run.run))
    if not os.path.isfile(follow_up_path):
        return run
    try:
        night = _load_night(follow_up_path, store)
    except JournalError:
        # The follow-up's own import reports that. Its damage must not cost this run.
        return run
    return night if run.run in night.joined_runs else run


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


def import_journal(store: HistoryStore, path: Path, override: CiJob, detected: CiJob) -> tuple[SavedRun | None, str]:
    """Store a journal's run and return it, or return why the journal is unreadable.

    The CI job comes from `override`, then from the journal, then from `detected`.
    """
    try:
        run = _load_night(path, store)
    except JournalError as error:
        return None, str(error)
    if follow_up := store.get_run(derive_follow_up_name(run.run)):
        night = join_runs(run, follow_up)
        run = night if run.run in night.joined_runs else run
    job = CiJob(override.revision or run.job.revision, override.build_url or run.job.build_url)
    return store.save_run(replace(run, job=job), detected), ""


def find_journals(arguments: Sequence[str], state: Path) -> tuple[Path, ...]:
    """Resolve run IDs, directories and files to unique journal paths. Raises ConfigError if there are none."""
    local_runs = get_runs_dir(state)
    paths = [path for argument in arguments for path in _resolve_journal_argument(argument, state)]
    paths = paths if arguments else _search_journals(local_runs)
    if not paths:
        raise ConfigError((f"no {JOURNAL_FILE_NAME} found in {', '.join(arguments) or local_runs}",))
    return tuple(dict.fromkeys(paths))


def _search_journals(directory: Path) -> list[Path]:
    return sorted((*directory.rglob(JOURNAL_FILE_NAME), *directory.rglob(f"{JOURNAL_FILE_NAME}.gz")))


def _resolve_journal_argument(argument: str, state: Path) -> Iterable[Path]:
    local_journal = get_journal_path(state, argument)
    if "/" not in argument and os.path.isfile(local_journal):
        return (local_journal,)
    if os.path.isdir(argument):
        return _search_journals(Path(argument))
    if os.path.exists(argument):
        return (Path(argument),)
    raise ConfigError((f"`{argument}` is neither a run in {get_runs_dir(state)} nor an existing path",))


def match_metrics(metrics: Sequence[HistoryMetric], pattern: str) -> tuple[HistoryMetric, ...]:
    """Return exact matches, otherwise substring matches on name, phase or source. Raises ConfigError for none."""
    exact = [metric for metric in metrics if pattern in (metric.name, f"{metric.phase}/{metric.name}", str(metric))]
    matches = exact or [metric for metric in metrics if pattern in str(metric)]
    if not metrics:
        raise ConfigError(("no matching run has measurements. See `stressor history list`.",))
    if not matches:
        close_matches = difflib.get_close_matches(pattern, {metric.name for metric in metrics}, n=1)
        suggestion = f" (did you mean `{escape_unprintable(close_matches[0])}`?)" if close_matches else ""
        raise ConfigError(
            (f"no run has measured `{pattern}`{suggestion}. List the metrics with `stressor history show`.",)
        )
    return tuple(matches)
