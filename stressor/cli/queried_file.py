"""Prometheus results are saved next to the journal, so that a re-import works after Prometheus's retention."""

import json
from collections.abc import Sequence
from pathlib import Path

from stressor import wire
from stressor.common.fs import open_private
from stressor.common.results import Measurement
from stressor.core.queried import PROMETHEUS_SOURCE, PhaseQueryResult
from stressor.errors import JournalError
from stressor.report import records
from stressor.report.model import RecordData

QUERY_RESULTS_FILE = "prometheus.json"
QUERY_RESULTS_SCHEMA = 1


def save_query_results(journal: Path, run: str, results: Sequence[PhaseQueryResult]) -> None:
    """Write the file atomically. Raises OSError."""
    document = {"schema": QUERY_RESULTS_SCHEMA, "run": run, "queries": [wire.to_dict(result) for result in results]}
    part = journal.with_name(f".{QUERY_RESULTS_FILE}.part")
    with open(part, "w", encoding="ascii", opener=open_private) as file:
        file.write(json.dumps(document, indent=1) + "\n")
    part.replace(journal.with_name(QUERY_RESULTS_FILE))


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
    return (
        tuple(map(_parse_query_result, records.get_mappings(document, "queries"))) if document.get("run") == run else ()
    )


def _parse_query_result(data: RecordData) -> PhaseQueryResult:
    raw = records.get_mapping(data, "figure")
    counts = records.get_int(raw, "n"), records.get_int(raw, "expected")
    measurement = Measurement(
        records.get_text(raw, "name"), records.get_number(raw, "value"), PROMETHEUS_SOURCE, *counts
    )
    details = records.get_text(data, "asked"), records.get_text(data, "problem")
    return PhaseQueryResult(records.get_text(data, "phase"), measurement, *details)
