"""The controller's resource use by host count and run length: `make experiment NAME=scale`."""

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
    probed = measure_cost(3, DAY_S, tmp_path / "probed", has_probe=True)
    report = {name: _measure_command("report", tmp_path / name) for name in ("hour", "day", "probed", "unpacked")}
    status = _measure_command("status", tmp_path / "day")
    parsing_s = _measure_parsing_s(tmp_path / "unpacked")
    assert day.state_bytes < 1.5 * hour.state_bytes
    figures = {"report": report, "status": status, "parsing_s": parsing_s, "probed_bytes": probed.journal_bytes}
    record({"costs": [asdict(item) for item in (day, *costs)], **figures})


def _measure_command(command: str, journal: Path) -> dict[str, float]:
    argv = (sys.executable, "-c", MEASURE, sys.executable, "-m", "stressor", command, str(journal))
    cpu_s, memory_kib = map(float, subprocess.check_output(argv).split())
    return {"cpu_s": round(cpu_s, 2), "memory_bytes": memory_kib * 1024}


def _measure_parsing_s(journal: Path) -> float:
    started_s = time.process_time()
    with journal.open("rb") as file:
        for line in file:
            json.loads(line)
    return round(time.process_time() - started_s, 2)
