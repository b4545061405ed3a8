"""Prometheus results are saved next to the journal, so that a re-import works after Prometheus's retention."""

import json
from collections.abc import Sequence
from pathlib import Path

from stressor import wire
from stressor.cli.private import private
from stressor.core.findings import Measurement
from stressor.core.queried import SOURCE, Queried
from stressor.errors import JournalError
from stressor.report import read
from stressor.report.facts import Data

NAME = "prometheus.json"
SCHEMA = 1


def save(journal: Path, run: str, found: Sequence[Queried]) -> None:
    """Write the file atomically. Raises OSError."""
    said = {"schema": SCHEMA, "run": run, "queries": [wire.to_dict(one) for one in found]}
    part = journal.with_name(f".{NAME}.part")
    with open(part, "w", encoding="ascii", opener=private) as file:
        file.write(json.dumps(said, indent=1) + "\n")
    part.replace(journal.with_name(NAME))


def load(journal: Path, run: str) -> tuple[Queried, ...]:
    """Return nothing if the file is missing or belongs to another run. Raises JournalError."""
    try:
        said = json.loads(journal.with_name(NAME).read_bytes())
    except FileNotFoundError:
        return ()
    except (OSError, ValueError, RecursionError) as error:
        raise JournalError(f"cannot read {NAME} next to the journal: {type(error).__name__}") from error
    if not isinstance(said, dict) or said.get("schema") != SCHEMA:
        raise JournalError(f"{NAME} next to the journal is damaged or from another stressor version")
    return tuple(map(_queried, read.parts(said, "queries"))) if said.get("run") == run else ()


def _queried(data: Data) -> Queried:
    its = read.part(data, "figure")
    counts = read.whole(its, "n"), read.whole(its, "expected")
    figure = Measurement(read.text(its, "name"), read.number(its, "value"), SOURCE, *counts)
    told = read.text(data, "asked"), read.text(data, "problem")
    return Queried(read.text(data, "phase"), figure, *told)
