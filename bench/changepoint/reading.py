"""How the cost of reading kube-burner runs grows with their number.

`python -m bench.changepoint.reading DIRECTORY` measures one directory, in a separate process for peak memory.
"""

import json
import random
import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path
from statistics import mean
from uuid import UUID

from bench.changepoint.measure import BenchResults
from stressor.base.stats.changepoint import DetectionRules
from stressor.track.regression.results.collector import collect_results
from stressor.track.regression.results.history import build_history
from stressor.track.tables.model import ReadOptions

SMALL_RUNS, LARGE_RUNS = 365, 3650
MAX_RATIO = 12
TRIES = 3
"""The one with the median ratio of CPU time counts."""

_CONDITIONS = ("PodScheduled", "Initialized", "ContainersReady", "Ready")
_STATISTICS = ("P99", "P95", "P50", "min", "max", "avg")
_INSTANCES, _SAMPLES = 3, 10
_FIRST_RUN_S = 1_450_000_000


def measure_reading() -> BenchResults:
    """Return the CPU time and memory for both sizes. Neither includes the interpreter's start."""
    with tempfile.TemporaryDirectory() as folder:
        small, large = Path(folder) / "small", Path(folder) / "large"
        write_runs(small, SMALL_RUNS)
        write_runs(large, LARGE_RUNS)
        tries = [_measure_both_sizes(small, large) for _ in range(TRIES)]
    return sorted(tries, key=compute_ratios)[TRIES // 2]


def _measure_both_sizes(small: Path, large: Path) -> BenchResults:
    """Read the small directory ten times, around one reading of the large one, and take the mean.

    A machine's speed can change by half within seconds. This way, both sizes are measured for equally long.
    """
    repeats_per_side = LARGE_RUNS // SMALL_RUNS // 2
    small_results = [_measure_in_subprocess(small) for _ in range(repeats_per_side)]
    large_result = _measure_in_subprocess(large)
    small_results += [_measure_in_subprocess(small) for _ in range(repeats_per_side)]
    means = {key: mean(result[key] for result in small_results) for key in ("cpu_s", "memory_mib")}
    return {"small": small_results[0] | means, "large": large_result}


def compute_ratios(results: BenchResults) -> tuple[float, float]:
    """Return how many times the large directory's CPU time and memory are the small one's."""
    small, large = results["small"], results["large"]
    return large["cpu_s"] / small["cpu_s"], large["memory_mib"] / small["memory_mib"]


def write_runs(root: Path, count: int) -> None:
    """Write one directory per night, with a job summary, pod latency quantiles and the samples of one query."""
    rng = random.Random(count)
    for night in range(count):
        uuid, start_s = str(UUID(int=rng.getrandbits(128))), _FIRST_RUN_S + 86400 * night
        common = {"uuid": uuid, "timestamp": _format_time(start_s), "jobName": "density"}
        summary = {**common, "metricName": "jobSummary", "elapsedTime": rng.gauss(300, 5), "passed": True}
        summary |= {"k8sVersion": f"v1.{night // 120}", "jobConfig": {"name": "density", "qps": 20}}
        quantiles = []
        for condition in _CONDITIONS:
            values = {statistic: round(rng.gauss(3000, 60)) for statistic in _STATISTICS}
            kind = {"metricName": "podLatencyQuantilesMeasurement", "quantileName": condition}
            quantiles.append({**common, **kind, **values})
        samples = []
        for instance in range(_INSTANCES):
            series = {**common, "metricName": "apiserverCPU", "query": "cpu", "labels": {"instance": f"cp{instance}"}}
            for index in range(_SAMPLES):
                samples.append({**series, "timestamp": _format_time(start_s + 30 * index), "value": rng.gauss(1, 0.1)})
        folder = root / f"collected-metrics-{uuid}"
        folder.mkdir(parents=True)
        for documents in ([summary], quantiles, samples):
            (folder / f"{documents[0]['metricName']}.json").write_text(json.dumps(documents))


def read_runs(path: str) -> BenchResults:
    """Read a directory as `stressor changepoints` does, without the evaluation."""
    started_s, started_mib = time.process_time(), _read_memory_mib("VmRSS")
    summary = build_history(collect_results(path, ReadOptions()), DetectionRules(), ReadOptions()).summary
    return {
        "runs": summary.runs,
        "series": summary.series,
        "cpu_s": time.process_time() - started_s,
        "memory_mib": _read_memory_mib("VmHWM") - started_mib,
    }


def _read_memory_mib(field: str) -> float:
    """getrusage would include the peak of the parent process."""
    fields = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    return int(fields[field].split()[0]) / 1024


def _measure_in_subprocess(folder: Path) -> BenchResults:
    argv = (sys.executable, "-m", "bench.changepoint.reading", str(folder))
    result: BenchResults = json.loads(subprocess.run(argv, capture_output=True, text=True, check=True).stdout)
    return result


def _format_time(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).isoformat()


if __name__ == "__main__":
    print(json.dumps(read_runs(sys.argv[1])))
