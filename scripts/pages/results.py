"""Recorded results of experiments, in docs/evidence/NAME.json."""

import json
from collections.abc import Callable, Iterator, Mapping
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


def render_result(experiment: str, name: str, render: Callable[[Any], Iterator[str]], *extras: str) -> str:
    """Render the result `name` of an experiment, then the paragraphs `extras` and its provenance."""
    if not (FOLDER / f"{name}.json").exists():
        return f"Not measured: `make experiment NAME={experiment}` has no recorded result.\n"
    result = load_result(name)
    figures = "\n".join(render(result["figures"]))
    return "\n\n".join((figures, *extras, format_provenance(experiment, result))) + "\n"
