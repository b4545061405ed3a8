"""After ten quiet nights, one second more of pod startup is suspected on the first night and confirmed on the next."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from stressor.base.errors import ExitCode
from stressor.base.stats.changepoint import MIN_DATA_POINTS
from stressor.lab.faults import POD_START_DELAY_S
from stressor.lab.paths import resolve_lab_paths
from stressor.track.history.store import open_store
from tests.e2e.access import start_stock_lab
from tests.e2e.harness import LabHarness

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence]

SUITE = """\
suite: startup
baseline: 3s
phases:
  - name: density
    kind: density
    placement: {role: worker, count: 1}
    hold: 2s
    cool_down: 0s
    deadline: 120s
    params: {cpu_request: 10m}
    steps: [{pods: 2}, {pods: 2}, {pods: 2}, {pods: 2}, {pods: 2}]
"""
"""More than two pods at once saturate the lab's two cores. Start-up then varies with the machine's speed, and hides
part of the delay. Five bursts average out when the kubelet notices a started container."""
MEASUREMENT = "startup_mean_s"
MAX_REPEATS = 3
"""On two cores, one late response can refuse or stop a run, or leave a pod untimed. That night is repeated."""


@pytest.fixture
def stock() -> Iterator[LabHarness]:
    lab = start_stock_lab()
    yield lab
    lab.heal()


def run_night(stock: LabHarness, folder: Path) -> dict[str, Any]:
    store, page = folder / "history.db", resolve_lab_paths().state / "evidence" / "startup-trends.html"
    args = (str(folder / "startup.yaml"), "--store", str(store), "--html", str(page), "-o", "json")
    result = stock.stressor("nightly", *args, timeout_s=300)
    assert result.returncode in (0, 3, 6, 8, 99), result.stderr[-5000:]
    report = json.loads(result.stdout)
    if result.returncode == ExitCode.BREACH:
        stock.stressor("cleanup", "--run", report["run"])
    with open_store(str(store)) as history:
        run = report["run"] and history.get_run(report["run"])
    values = {
        item.measurement.name: item.measurement.value
        for phase in (run.phases if run else ())
        if not phase.invalid_reason
        for item in phase.measurements
    }
    changes = ((metric["metric"], change) for metric in report["metrics"] for change in metric["changes"])
    night = {
        **{key: report[key] for key in ("run", "exit_code", "run_exit_code", "took_s")},
        "startup_s": values.get(MEASUREMENT),
        "evaluated": len(report["metrics"]),
        "regressions": {name: change["standing"] for name, change in changes if change["regression"]},
    }
    print(night, "" if night["startup_s"] else result.stderr[-2000:], flush=True)
    return night


@pytest.mark.timeout(1200)
def test_evidence_pod_startup(stock: LabHarness, tmp_path: Path, record: Callable[[object], None]) -> None:
    (tmp_path / "startup.yaml").write_text(SUITE)
    repeated: list[dict[str, Any]] = []

    def measure_night() -> dict[str, Any]:
        while (night := run_night(stock, tmp_path))["startup_s"] is None:
            repeated.append(night)
            assert len(repeated) <= MAX_REPEATS, repeated
        return night

    quiet = [measure_night() for _ in range(MIN_DATA_POINTS)]
    broken = stock.stressor("lab", "break", "podstart", "all")
    assert broken.returncode == 0, broken.stderr
    first, second = measure_night(), measure_night()
    record({"delay_s": POD_START_DELAY_S, "quiet": quiet, "delayed": [first, second], "repeated": repeated})

    metric = f"density/{MEASUREMENT}"
    assert [night["regressions"] for night in quiet] == [{}] * MIN_DATA_POINTS
    assert quiet[-1]["exit_code"] == ExitCode.PASS
    assert (first["regressions"].get(metric), first["exit_code"]) == ("suspect", ExitCode.INCONCLUSIVE)
    assert (second["regressions"].get(metric), second["exit_code"]) == ("confirmed", ExitCode.REGRESSION)
