"""How long an abort takes with 44 pods on each worker of the stock lab: the `abort-full-node` experiment."""

import json
import os
import re
import select
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from tests.e2e.access import FROM_CHECKOUT, WORKERS, start_stock_lab
from tests.e2e.harness import wait_for
from tests.e2e.searches import wait_until_settled
from tests.support.pidfd import open_pidfd

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(5400)]
PODS, HOLD_S, TRIES = 44, 120, 5
STAGE = ("soak", "--for", "5m", "--stages", "51%")
"""kube-proxy takes one of a worker's 110 slots, so half of a stage has only 43 pods."""
BURST_PODS_RUNNING = 10
"""On a slow machine, most of a burst comes up too late to start."""
DIRECT_PROOF = re.compile(r" *[\d.]+s \S+ +(CLEAN|STOPPED) +(no load found|\d+ process)")
BURST = ("density", "--set", f"density.params.pods={PODS}", "--set", "density.hold=90s")


def list_load_pids(run):
    """Return the run's processes in containers, as this machine sees them."""
    pids = []
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_marked = f"STRESSOR_RUN={run}".encode() in (folder / "environ").read_bytes().split(b"\0")
            if is_marked and "kubepods" in (folder / "cgroup").read_text():
                pids.append(int(folder.name))
    return pids


def wait_for_exits(pidfds):
    """Return when the last of these processes exited."""
    poller = select.poll()
    for pidfd in pidfds:
        poller.register(pidfd, select.POLLIN)
    remaining = len(pidfds)
    while remaining:
        ready = poller.poll(90_000)
        assert ready, f"{remaining} processes are still alive"
        for pidfd, _ in ready:
            poller.unregister(pidfd)
            os.close(pidfd)
            remaining -= 1
    return time.monotonic()


def time_abort(lab, run, env):
    """Both times include the start of Python. The second ends with the last host's proof over a new connection."""
    pidfds = [open_pidfd(pid) for pid in list_load_pids(run.name)]
    with ThreadPoolExecutor(1) as pool:
        exits, started_s = pool.submit(wait_for_exits, pidfds), time.monotonic()
        argv, proofs_s = (*FROM_CHECKOUT, "abort", "-o", "json"), []
        with subprocess.Popen(argv, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as abort:
            for line in abort.stderr:
                print(line, end="")
                if DIRECT_PROOF.match(line):
                    proofs_s.append(time.monotonic() - started_s)
            result = json.load(abort.stdout)
        gone_s = exits.result() - started_s
    if len(proofs_s) < len(lab.inventory.hosts):
        # A try without a proof is a result too, and must not cost the others.
        return {"processes": len(pidfds), "gone_s": round(gone_s, 2), "verified_s": None}
    verified_s = max(proofs_s)
    print(f"{len(pidfds)} processes gone after {gone_s:.2f} s, verified after {verified_s:.2f} s")
    assert (abort.returncode, result["stopped_runs"]) == (0, [run.name])
    killed = {host["host"]: host["stopped"] for host in result["hosts"] if host["stopped"]}
    assert killed.keys() <= set(WORKERS)
    assert sum(killed.values()) >= len(pidfds)
    return {"processes": len(pidfds), "gone_s": round(gone_s, 2), "verified_s": round(verified_s, 2)}


def wait_two_minutes_into_stage(run):
    wait_for(lambda: " LOAD   phase " in run.read_output() or None, 400, run.read_output)
    time.sleep(HOLD_S)
    assert len(list_load_pids(run.name)) >= 2 * PODS * len(WORKERS)  # An entry point and a sleep in each pod.


def wait_for_start_of_burst(run):
    while len(list_load_pids(run.name)) < 2 * BURST_PODS_RUNNING:
        assert run.process.poll() is None, run.read_output()
        time.sleep(1)


def measure_abort(lab, folder, options, wait_for_load, **variables):
    wait_until_settled(lab)
    run = lab.start(*options, log=folder / "run.log")
    try:
        wait_for_load(run)
        times = time_abort(lab, run, lab.make_env(**variables))
        return times | {"run_exit_code": run.wait_for_exit(300)}
    finally:
        run.clean_up()


def test_evidence_abort_full_node(tmp_path, record):
    lab = start_stock_lab()
    stage = [measure_abort(lab, tmp_path, STAGE, wait_two_minutes_into_stage) for _ in range(TRIES)]
    elsewhere = measure_abort(lab, tmp_path, STAGE, wait_two_minutes_into_stage, STRESSOR_STATE=str(tmp_path / "other"))
    burst = measure_abort(lab, tmp_path, BURST, wait_for_start_of_burst)
    record({"stage": stage, "elsewhere": elsewhere, "burst": burst})
    assert {times["run_exit_code"] for times in (*stage, elsewhere, burst)} == {99}
