"""`python -m bench.changepoint run` measures and writes the page; `table` prints the results and rewrites the page.

`reading` measures only that part. The exit code is 1 if reading does not scale within its limit.
"""

import argparse
import json
import platform
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench.abort.results import make_stamp, write_page
from bench.changepoint import measure, reading
from bench.changepoint.page import render
from bench.changepoint.series import KINDS, LEVEL
from stressor.base.stats.changepoint import DetectionRules

PATH = Path(__file__).with_name("results.json")
STEPS = ((0.1, 0.02), (0.1, 0.05), (0.2, 0.05), (0.3, 0.05), (0.3, 0.1), (0.5, 0.1))
METRICS, RUNS = 60, 5000
"""The size of the history whose evaluation is timed."""


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.changepoint", description=__doc__)
    parser.add_argument("verb", choices=("run", "reading", "table"))
    parser.add_argument("--series", type=int, default=100, help="how many of each kind")
    parser.add_argument("--otava", metavar="PYTHON", help="an interpreter that has apache-otava")
    options = parser.parse_args(argv)
    document: dict[str, Any] = {}
    if options.verb == "run":
        document = measure_all(options.series, options.otava)
    elif options.verb == "reading":
        document = {**json.loads(PATH.read_text()), "reading": measure_reading_with_stamp()}
    if document:
        PATH.write_text(json.dumps(document, indent=1, sort_keys=True) + "\n")
    print(render(json.loads(PATH.read_text())), end="")
    if write_page():
        return 1
    if options.verb in ("run", "reading") and max(reading.compute_ratios(document["reading"])) > reading.MAX_RATIO:
        return 1
    return 0


def measure_reading_with_stamp() -> dict[str, Any]:
    return {"made": make_stamp(), **reading.measure_reading()}


def measure_all(series: int, python: str | None) -> dict[str, Any]:
    """Measure everything. The cost comes first, because peak memory is per process."""
    cost = measure.measure_cost(METRICS, RUNS)
    return {
        "made": make_stamp(),
        "machine": {"cpu": _read_cpu_model(), "python": platform.python_version()},
        "cost": cost,
        "false_alarms": {kind: _measure_false_alarms(kind, series) for kind in KINDS},
        "power": [
            {"step": step, "scatter": scatter, **measure.measure_power(step, scatter, DetectionRules(), series)}
            for step, scatter in STEPS
        ],
        "reading": measure_reading_with_stamp(),
        "otava": python and measure.measure_otava(python, max(1, series // 4), METRICS, RUNS),
    }


def _measure_false_alarms(kind: str, series: int) -> dict[str, Any]:
    precision = KINDS[kind].precision
    return {
        "default": measure.measure_false_alarms(kind, DetectionRules(precision), series),
        "precise": None if precision else measure.measure_false_alarms(kind, DetectionRules(LEVEL / 10), series),
        "loose": measure.measure_false_alarms(kind, DetectionRules(precision, max_p=0.001), series),
    }


def _read_cpu_model() -> str:
    models = (
        line.partition(":")[2].strip()
        for line in Path("/proc/cpuinfo").read_text().splitlines()
        if line.startswith("model name")
    )
    return next(models, "unknown processor")


sys.exit(main(sys.argv[1:]))
