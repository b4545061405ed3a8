"""Recorded results of experiments, in docs/evidence/NAME.json."""

import json
from collections.abc import Mapping
from typing import Any

from scripts import ROOT

FOLDER = ROOT / "docs" / "evidence"


def load_result(name: str) -> dict[str, Any]:
    return json.loads((FOLDER / f"{name}.json").read_text())


def format_provenance(experiment: str, result: Mapping[str, Any]) -> str:
    """Return the sentence that says how, when and where a result was measured."""
    return (
        f"Measured by `make experiment NAME={experiment}` on {result['date']}, "
        f"at commit {result['revision']}. Machine: {result['machine']}."
    )
