"""The cost of a nightly run's analysis: read the store, evaluate, and save the cache.

`python -m bench.changepoint.night STORE` measures it once for the newest run, in a separate process for peak memory.
"""

import json
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from bench.changepoint.measure import BenchResults
from bench.changepoint.series import generate_with_regressions
from stressor.common.results import Measurement
from stressor.history.model import StoredMeasurement, StoredPhase, StoredRun
from stressor.history.store import HistoryStore, open_store
from stressor.model import Verdict
from stressor.regression import sources
from stressor.regression.detect import evaluate_regressions
from stressor.stats.changepoint import DetectionRules

PHASES = 6
"""The metrics are spread over this many phases."""
TRIES = 5
"""The fastest try counts, because other work on the machine evicts caches."""


def measure_nightly_cost(metrics: int, runs: int) -> BenchResults:
    """Return CPU time and peak memory for evaluating one more run after `runs`."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        store_path = str(Path(folder) / "history.db")
        fill_store(store_path, metrics, runs)
        tries = [_measure_in_subprocess(store_path) for _ in range(TRIES)]
    least = min(tries, key=lambda item: item["read_s"] + item["judge_s"] + item["keep_s"])
    return {"metrics": metrics, "runs": runs, **least}


def _measure_in_subprocess(store_path: str) -> BenchResults:
    copy = f"{store_path}.copy"
    shutil.copy(store_path, copy)
    argv = (sys.executable, "-m", "bench.changepoint.night", copy)
    output = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    result: BenchResults = json.loads(output)
    return result


def fill_store(store_path: str, metrics: int, runs: int) -> None:
    """Create a store in which all runs but the newest have been evaluated."""
    histories = [generate_with_regressions(seed, runs + 1) for seed in range(metrics)]
    with open_store(store_path) as store:
        for index, values in enumerate(zip(*histories, strict=True)):
            store.save_run(_make_run(index, values))
            if index == runs - 1:
                evaluate_latest(store)


def evaluate_latest(store: HistoryStore) -> BenchResults:
    """Do what `stressor nightly` does after storing a run."""
    last = store.list_runs()[-1]
    started_s = time.process_time()
    cache = sources.load_nightly_cache(store, last)
    nights = sources.read_suite_history(store, last, DetectionRules(), cache.column_cache)
    read_s = time.process_time()
    now = evaluate_regressions(nights.history, (), cache.evaluations)
    judged_s = time.process_time()
    sources.save_nightly_cache(store, last, sources.NightlyCache(nights.column_cache, now.cache))
    sources.find_causes(store, nights.stored_runs, now.evaluations)
    return {
        "read_s": read_s - started_s,
        "judge_s": judged_s - read_s,
        "keep_s": time.process_time() - judged_s,
        "memory_mib": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
    }


def _make_run(index: int, values: Sequence[float]) -> StoredRun:
    phases = (
        StoredPhase(
            f"phase{number}",
            "cpu",
            Verdict.PASS,
            "",
            "",
            tuple(
                StoredMeasurement(Measurement(f"m{item}_s", value, "node1's clock"), "the clock of *")
                for item, value in list(enumerate(values))[number::PHASES]
            ),
        )
        for number in range(PHASES)
    )
    return StoredRun(
        run=f"r{index:05}",
        cluster="lab",
        suite="nightly",
        started_unix_s=1_300_000_000.0 + 86_400.0 * index,
        verdict=Verdict.PASS,
        exit_code=0,
        phases=tuple(phases),
    )


if __name__ == "__main__":
    with open_store(sys.argv[1]) as opened:
        print(json.dumps(evaluate_latest(opened)))
