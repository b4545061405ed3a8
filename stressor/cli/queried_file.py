"""The file beside a journal that has what a Prometheus said of its run. That one forgets after some
weeks, and a history that is imported again must not."""

import json
from collections.abc import Sequence
from pathlib import Path

from stressor import wire
from stressor.cli.private import private
from stressor.core.findings import Figure
from stressor.core.queried import SOURCE, Queried
from stressor.errors import JournalError
from stressor.report import read
from stressor.report.facts import Data

NAME = "prometheus.json"
SCHEMA = 1


def save(journal: Path, run: str, found: Sequence[Queried]) -> None:
    """Whole or not at all. Raises OSError."""
    said = {"schema": SCHEMA, "run": run, "queries": [wire.to_dict(one) for one in found]}
    part = journal.with_name(f".{NAME}.part")
    with open(part, "w", encoding="ascii", opener=private) as file:
        file.write(json.dumps(said, indent=1) + "\n")
    part.replace(journal.with_name(NAME))


def load(journal: Path, run: str) -> tuple[Queried, ...]:
    """Nothing where nobody asked, or the file is another run's. Raises JournalError."""
    try:
        said = json.loads(journal.with_name(NAME).read_bytes())
    except FileNotFoundError:
        return ()
    except (OSError, ValueError, RecursionError) as error:
        raise JournalError(f"{NAME} beside it cannot be read: {type(error).__name__}") from error
    if not isinstance(said, dict) or said.get("schema") != SCHEMA:
        raise JournalError(f"{NAME} beside it is damaged, or of another version of stressor")
    return tuple(map(_queried, read.parts(said, "queries"))) if said.get("run") == run else ()


def _queried(data: Data) -> Queried:
    its = read.part(data, "figure")
    counts = read.whole(its, "n"), read.whole(its, "expected")
    figure = Figure(read.text(its, "name"), read.number(its, "value"), SOURCE, *counts)
    told = read.text(data, "asked"), read.text(data, "problem")
    return Queried(read.text(data, "phase"), figure, *told)
