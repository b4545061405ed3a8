"""The resource use of the controller (`make experiment NAME=scale`) and of a soak's report (`NAME=report`)."""

import json
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

import pytest

from tests.scale.controller_cost import measure_cost

DAY_S = 24 * 3600
MAX_CPU_RATIO, MAX_MEMORY_RATIO = 3.0, 1.5
MEASURE = """\
import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(used.ru_utime + used.ru_stime, used.ru_maxrss)
"""
"""A small parent, because a child's peak memory is at least that of the process that forked it."""


@pytest.mark.evidence
@pytest.mark.timeout(3000)
def test_evidence_scale(record: Callable[[object], None], tmp_path: Path) -> None:
    costs = [measure_cost(count, 1800, tmp_path / str(count)) for count in (10, 50, 200)]
    costs += [measure_cost(count, 120, tmp_path / str(count)) for count in (500, 1000)]
    hour, day = measure_cost(3, 3600, tmp_path / "hour"), measure_cost(3, DAY_S, tmp_path / "day")
    measure_cost(3, DAY_S // 4, tmp_path / "unpacked", is_packed=False)
    report = {"unpacked": _measure_command("report", tmp_path / "unpacked")}
    status = _measure_command("status", tmp_path / "day")
    parsing_s = _measure_parsing_s(tmp_path / "unpacked")
    assert day.state_bytes < 1.5 * hour.state_bytes
    figures = {"report": report, "status": status, "parsing_s": parsing_s}
    record({"costs": [asdict(item) for item in (day, *costs)], **figures})


@pytest.mark.evidence
@pytest.mark.timeout(3000)
def test_evidence_report(record: Callable[[object], None], tmp_path: Path) -> None:
    soaks, reports = [], []
    for error_share in (0.0, 0.005):
        paths = tmp_path / f"hour-{error_share}", tmp_path / f"day-{error_share}"
        hour = measure_cost(3, 3600, paths[0], has_probe=True, error_share=error_share)
        day = measure_cost(3, DAY_S, paths[1], has_probe=True, error_share=error_share)
        soaks.append({"hour": asdict(hour), "day": asdict(day)})
        for output in ("text", "json", "html"):
            reports.append({"error_share": error_share, "output": output, **_measure_reports(*paths, output)})
    record({"soaks": soaks, "reports": reports})
    for soak in soaks:
        assert soak["day"]["state_bytes"] < 1.1 * soak["hour"]["state_bytes"]
    for report in reports:
        assert report["day"]["cpu_s"] <= MAX_CPU_RATIO * report["hour"]["cpu_s"], report
        assert report["day"]["memory_bytes"] <= MAX_MEMORY_RATIO * report["hour"]["memory_bytes"], report


@pytest.mark.slow
def test_controller_keeps_no_more_after_an_hour_of_errors_than_after_ten_minutes(tmp_path: Path) -> None:
    early = measure_cost(3, 600, tmp_path / "early", has_probe=True, error_share=0.02)
    late = measure_cost(3, 3600, tmp_path / "late", has_probe=True, error_share=0.02)
    assert late.state_bytes < 1.05 * early.state_bytes


def _measure_reports(hour: Path, day: Path, output: str) -> dict[str, dict[str, float]]:
    """Return the median by CPU time of three runs each, taken in turns."""
    costs = {"hour": [], "day": []}
    for _ in range(3):
        costs["hour"].append(_measure_command("report", hour, "-o", output))
        costs["day"].append(_measure_command("report", day, "-o", output))
    return {name: sorted(runs, key=lambda cost: cost["cpu_s"])[1] for name, runs in costs.items()}


def _measure_command(command: str, journal: Path, *options: str) -> dict[str, float]:
    argv = (sys.executable, "-c", MEASURE, sys.executable, "-m", "stressor", command, str(journal), *options)
    cpu_s, memory_kib = map(float, subprocess.check_output(argv).split())
    return {"cpu_s": round(cpu_s, 2), "memory_bytes": memory_kib * 1024}


def _measure_parsing_s(journal: Path) -> float:
    started_s = time.process_time()
    with journal.open("rb") as file:
        for line in file:
            json.loads(line)
    return round(time.process_time() - started_s, 2)
