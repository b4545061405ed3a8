"""The cache that one nightly run leaves for the next. It saves time and never changes the result."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path
from typing import Any

from stressor import wire
from stressor.core import changepoint, edivisive, kept, outliers, student
from stressor.core.changepoint import Change, Judgement, Settled, Standing
from stressor.core.kept import Kept
from stressor.core.past import PastRun
from stressor.errors import HistoryError
from stressor.history import columns
from stressor.history.columns import NOTHING, Columns
from stressor.history.store import Store

JUDGES = (changepoint, edivisive, kept, outliers, student)
"""A change in any of these modules invalidates the cache."""


@dataclass(frozen=True, slots=True)
class Left:
    """A suite's measurements and each metric's evaluation."""

    columns: Columns = NOTHING
    judged: Mapping[str, Kept] = field(default_factory=dict)


def load(store: Store, run: PastRun) -> Left:
    """Load the suite's cache; empty if it is damaged or was written by different code."""
    try:
        found = json.loads(store.judgements(run.cluster, run.suite) or "{}")
        if found.get("method") != method():
            return Left()
        judged = {name: _kept(one) for name, one in found["judged"].items()}
        return Left(columns.decoded(found["columns"]), judged)
    except (ValueError, TypeError, KeyError, AttributeError):
        return Left()


def save(store: Store, run: PastRun, left: Left) -> None:
    """Save the cache. On failure, the next run only takes a few seconds longer."""
    judged = {name: wire.to_dict(one) for name, one in left.judged.items()}
    found = {"method": method(), "columns": left.columns.encoded(), "judged": judged}
    with suppress(HistoryError):
        store.keep_judgements(run.cluster, run.suite, json.dumps(found))


def method() -> str:
    """Hash the source of the modules that read and evaluate the history."""
    found = blake2b(digest_size=16)
    for module in (*JUDGES, columns):
        found.update(Path(str(module.__file__)).read_bytes())
    return found.hexdigest()


def _kept(found: Mapping[str, Any]) -> Kept:
    """Raises KeyError, TypeError or ValueError for malformed data."""
    judgement = found["judgement"]
    settled = judgement["settled"]
    return Kept(
        found["nights"],
        found["digest"],
        Judgement(
            tuple(
                wire.from_dict(Change, {**one, "standing": Standing(one["standing"])}) for one in judgement["changes"]
            ),
            tuple(judgement["outliers"]),
            judgement["unknown"],
            Settled(
                settled["nights"],
                tuple(settled["outliers"]),
                settled["start"],
                tuple(settled["borders"]),
                settled["digest"],
            ),
            tuple(judgement.get("short_baseline", ())),
        ),
    )
