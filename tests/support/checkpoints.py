"""Checkpoints of long experiments. Running one again at the same commit resumes it."""

import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from tests.support.provenance import read_commit


def load_checkpoint(folder: Path, name: str) -> dict[str, dict[str, Any]]:
    """Return the finished cases of an experiment, by case name."""
    path = locate_checkpoint(folder, name)
    return json.loads(path.read_text()) if path.exists() else {}


def save_checkpoint(folder: Path, name: str, done: Mapping[str, Mapping[str, Any]]) -> None:
    """Replace the checkpoint atomically."""
    folder.mkdir(parents=True, exist_ok=True)
    path = locate_checkpoint(folder, name)
    draft = path.with_suffix(".draft")
    draft.write_text(json.dumps(done))
    draft.replace(path)


@cache
def locate_checkpoint(folder: Path, name: str) -> Path:
    return folder / f"{name}-{read_commit()}.json"
