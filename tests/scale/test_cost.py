"""The controller's resource use by host count and run length: `make experiment NAME=scale`."""

import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

import pytest

from tests.scale.controller_cost import measure_cost


@pytest.mark.evidence
@pytest.mark.timeout(3000)
def test_evidence_scale(record: Callable[[object], None], tmp_path: Path) -> None:
    costs = [measure_cost(10, 3600, tmp_path / "hour")]
    costs += [measure_cost(count, 20, tmp_path / str(count)) for count in (50, 200, 500, 1000)]
    hour, day = measure_cost(3, 3600, tmp_path / "short"), measure_cost(3, 24 * 3600, tmp_path / "day")
    report = {name: _measure_report(tmp_path / name) for name in ("hour", "day")}
    (tmp_path / "day").unlink()
    assert day.state_bytes < 1.5 * hour.state_bytes
    record({"costs": [asdict(item) for item in (hour, day, *costs)], "report": report})


def _measure_report(journal: Path) -> dict[str, float]:
    argv = (sys.executable, "-m", "stressor", "report", str(journal))
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL) as child:
        _, status, used = os.wait4(child.pid, 0)
    assert status == 0
    return {"cpu_s": round(used.ru_utime + used.ru_stime, 1), "memory_bytes": used.ru_maxrss * 1024}
