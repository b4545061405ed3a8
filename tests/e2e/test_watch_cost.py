"""The CPU that a run uses before any load, on the stock lab. Nothing else may run on the machine."""

import os
import signal
import time
from pathlib import Path
from statistics import mean

import pytest

from scripts.pages.searches import MAX_ADDED_CPU_RATIO, MAX_RUN_CPU_RATIO
from stressor.base.common.search_results import TrialPurpose
from tests.e2e.access import start_stock_lab
from tests.e2e.attempts import install_commit, resolve_commit
from tests.e2e.capacity import read_cpu_ticks
from tests.e2e.harness import wait_for
from tests.e2e.searches import wait_until_settled

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence]

RELEASE_0_2 = "633d3315"
MEASURE_S = 40.0
"""Two scrapes of each API server. It fits into the idle check."""
LAB_SETTLE_S, RUN_SETTLE_S = 20.0, 5.0
"""A lab that has just started is busier than an idle one, which would lower the ratio."""
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def read_machine_ticks():
    stolen, wanted = read_cpu_ticks()
    return wanted - stolen


def read_process_ticks(pid):
    """Return utime plus stime, of all threads."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return int(fields[11]) + int(fields[12])


def measure_cores(*readers):
    """Return the mean busy cores by each reader of CPU ticks."""
    started_s, before = time.monotonic(), [read() for read in readers]
    time.sleep(MEASURE_S)
    elapsed_ticks = (time.monotonic() - started_s) * TICKS_PER_S
    return [round((read() - ticks) / elapsed_ticks, 4) for read, ticks in zip(readers, before, strict=True)]


def list_decisions(run):
    return [record["data"] for record in run.read_records() if record["kind"] == "effect.RecordDecision"]


def measure_idle_lab(lab):
    wait_until_settled(lab)
    time.sleep(LAB_SETTLE_S)
    (idle_cores,) = measure_cores(read_machine_ticks)
    print(f"idle: the machine used {idle_cores} cores", flush=True)
    return idle_cores


def measure_idle_check(lab, program, log):
    """Return the busy cores of the machine, and of `stressor run`."""
    # The whole suite, so that as many hosts are guarded as in the quick start.
    run = lab.start(Path("capacity"), log=log, program=program)
    try:
        decisions = wait_for(lambda: list_decisions(run) or None, 60.0, run.read_output)
        assert decisions[-1]["next_purpose"] == TrialPurpose.IDLE_BEFORE
        time.sleep(RUN_SETTLE_S)
        watched_cores, run_cores = measure_cores(read_machine_ticks, lambda: read_process_ticks(run.process.pid))
        # A repeated idle check costs the same. Release 0.2's probe can fail the first one on a slow machine.
        is_still_checking = {"effect.StartLoad", "effect.StopLoad", "effect.Finish"}.isdisjoint(run.list_kinds())
        assert is_still_checking, f"the idle check ended during the measurement:\n{run.read_output()}"
        assert run.process.poll() is None, run.read_output()
        run.signal(signal.SIGTERM)
        run.wait_for_exit()
    finally:
        run.clean_up()
    print(f"{log.stem}: the machine used {watched_cores} cores, and the run {run_cores}", flush=True)
    return watched_cores, run_cores


@pytest.mark.timeout(1800, func_only=True)  # The first start of the lab builds it.
def test_evidence_watch_cost(tmp_path, record):
    commit = resolve_commit()
    program, released_program = install_commit(commit), install_commit(RELEASE_0_2)
    lab = start_stock_lab()
    # The machine's speed drifts, so this commit is measured on both sides of the release.
    before = (measure_idle_lab(lab), *measure_idle_check(lab, program, tmp_path / "before.log"))
    released_watched_cores, released_run_cores = measure_idle_check(lab, released_program, tmp_path / "released.log")
    after = (measure_idle_lab(lab), *measure_idle_check(lab, program, tmp_path / "after.log"))
    idle_cores, watched_cores, run_cores = (round(mean(pair), 4) for pair in zip(before, after, strict=True))

    figures = {
        "commit": commit,
        "idle_cores": idle_cores,
        "run_cores": run_cores,
        "added_ratio": round(watched_cores / idle_cores - 1, 3),
        "released_added_ratio": round(released_watched_cores / idle_cores - 1, 3),
        "run_ratio": round(run_cores / released_run_cores, 3),
    }
    record(figures)
    assert figures["added_ratio"] <= MAX_ADDED_CPU_RATIO
    assert figures["run_ratio"] <= MAX_RUN_CPU_RATIO
