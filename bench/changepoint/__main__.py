"""`python -m bench.changepoint run` measures and writes the page; `table` only rewrites the page."""

import argparse
import json
import platform
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench.abort.results import ROOT, made
from bench.changepoint import again, measure
from bench.changepoint.night import night
from bench.changepoint.page import render
from bench.changepoint.series import KINDS, LEVEL
from bench.section import placed
from stressor.core.changepoint import DetectionRules

PATH = Path(__file__).with_name("results.json")
PAGE = ROOT / "docs" / "changepoint.md"
STEPS = ((0.1, 0.02), (0.1, 0.05), (0.2, 0.05), (0.3, 0.05), (0.3, 0.1), (0.5, 0.1))
METRICS, RUNS = 60, 5000
"""The size of the history in which one more run is evaluated."""
PARTS = ("night", "again")
"""Parts that can be measured separately, each with its own date."""


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.changepoint", description=__doc__)
    parser.add_argument("verb", choices=("run", *PARTS, "table"))
    parser.add_argument("--series", type=int, default=100, help="how many of each kind")
    parser.add_argument("--otava", metavar="PYTHON", help="an interpreter that has apache-otava")
    asked = parser.parse_args(argv)
    document: dict[str, Any] = {}
    if asked.verb == "run":
        document = measured(asked.series, asked.otava)
    elif asked.verb in PARTS:
        document = {**json.loads(PATH.read_text()), asked.verb: part(asked.verb, asked.series)}
    if document:
        PATH.write_text(json.dumps(document, indent=1, sort_keys=True) + "\n")
    section = render(json.loads(PATH.read_text()))
    print(section, end="")
    page = placed(PAGE.read_text(), "changepoint", section)
    if page is None:
        return 1
    PAGE.write_text(page)
    return 0


def part(name: str, series: int) -> dict[str, Any]:
    found = night(METRICS, RUNS) if name == "night" else again.measured(series)
    return {"made": made(), **found}


def measured(series: int, python: str | None) -> dict[str, Any]:
    """Measure everything. The cost comes first, because peak memory is per process."""
    cost = measure.cost(METRICS, RUNS)
    return {
        "made": made(),
        "machine": {"cpu": _cpu(), "python": platform.python_version()},
        "cost": cost,
        "false_alarms": {kind: _false_alarms(kind, series) for kind in KINDS},
        "power": [
            {"step": step, "scatter": scatter, **measure.power(step, scatter, DetectionRules(), series)}
            for step, scatter in STEPS
        ],
        **{name: part(name, series) for name in PARTS},
        "otava": python and measure.otava(python, max(1, series // 4), METRICS, RUNS),
    }


def _false_alarms(kind: str, series: int) -> dict[str, Any]:
    own = KINDS[kind].precision
    return {
        "default": measure.false_alarms(kind, DetectionRules(own), series),
        "precise": None if own else measure.false_alarms(kind, DetectionRules(LEVEL / 10), series),
        "loose": measure.false_alarms(kind, DetectionRules(own, max_p=0.001), series),
    }


def _cpu() -> str:
    models = (
        line.partition(":")[2].strip()
        for line in Path("/proc/cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    )
    return next(models, "unknown processor")


sys.exit(main(sys.argv[1:]))
