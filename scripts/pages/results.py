"""Recorded results: of experiments in docs/evidence/NAME.json, and of benchmarks in bench/NAME/results.json."""

import json
from typing import Any

from scripts import ROOT

FOLDER = ROOT / "docs" / "evidence"


def load_result(name: str) -> dict[str, Any]:
    return json.loads((FOLDER / f"{name}.json").read_text())


def load_results(pattern: str) -> list[dict[str, Any]]:
    """Return the results whose names match a glob pattern. Shorter names come first, so that 80 precedes 200."""
    names = sorted(path.stem for path in FOLDER.glob(f"{pattern}.json"))
    return [load_result(name) for name in sorted(names, key=len)]


def load_benchmark(name: str) -> dict[str, Any]:
    return json.loads((ROOT / "bench" / name / "results.json").read_text())
