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

from bench.changepoint.measure import Figures
from bench.changepoint.series import mended
from stressor.cli import nights_kept, nights_store
from stressor.core.changepoint import DetectionRules
from stressor.core.findings import Measurement
from stressor.core.past import StoredMeasurement, StoredPhase, StoredRun
from stressor.core.tonight import evaluate_regressions
from stressor.history.store import HistoryStore, open_store
from stressor.model import Verdict

PHASES = 6
"""The metrics are spread over this many phases."""
TRIES = 5
"""The fastest try counts, because other work on the machine evicts caches."""


def night(metrics: int, runs: int) -> Figures:
    """Return CPU time and peak memory for evaluating one more run after `runs`."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        where = str(Path(folder) / "history.db")
        filled(where, metrics, runs)
        tries = [_tried(where) for _ in range(TRIES)]
    least = min(tries, key=lambda one: one["read_s"] + one["judge_s"] + one["keep_s"])
    return {"metrics": metrics, "runs": runs, **least}


def _tried(where: str) -> Figures:
    copy = f"{where}.copy"
    shutil.copy(where, copy)
    argv = (sys.executable, "-m", "bench.changepoint.night", copy)
    said = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    found: Figures = json.loads(said)
    return found


def filled(where: str, metrics: int, runs: int) -> None:
    """Create a store in which all runs but the newest have been evaluated."""
    histories = [mended(seed, runs + 1) for seed in range(metrics)]
    with open_store(where) as store:
        for at, values in enumerate(zip(*histories, strict=True)):
            store.save_run(_run(at, values))
            if at == runs - 1:
                once(store)


def once(store: HistoryStore) -> Figures:
    """Do what `stressor nightly` does after storing a run."""
    last = store.list_runs()[-1]
    began_s = time.process_time()
    left = nights_kept.load_nightly_cache(store, last)
    nights = nights_store.read_suite_history(store, last, DetectionRules(), left.column_cache)
    read_s = time.process_time()
    now = evaluate_regressions(nights.history, (), left.evaluations)
    judged_s = time.process_time()
    nights_kept.save_nightly_cache(store, last, nights_kept.NightlyCache(nights.column_cache, now.cache))
    nights_store.find_causes(store, nights.stored_runs, now.evaluations)
    return {
        "read_s": read_s - began_s,
        "judge_s": judged_s - read_s,
        "keep_s": time.process_time() - judged_s,
        "memory_mib": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
    }


def _run(at: int, values: Sequence[float]) -> StoredRun:
    phases = (
        StoredPhase(
            f"phase{number}",
            "cpu",
            Verdict.PASS,
            "",
            "",
            tuple(
                StoredMeasurement(Measurement(f"m{one}_s", value, "node1's clock"), "the clock of *")
                for one, value in list(enumerate(values))[number::PHASES]
            ),
        )
        for number in range(PHASES)
    )
    return StoredRun(
        run=f"r{at:05}",
        cluster="lab",
        suite="nightly",
        started_unix_s=1_300_000_000.0 + 86_400.0 * at,
        verdict=Verdict.PASS,
        exit_code=0,
        phases=tuple(phases),
    )


if __name__ == "__main__":
    with open_store(sys.argv[1]) as opened:
        print(json.dumps(once(opened)))
