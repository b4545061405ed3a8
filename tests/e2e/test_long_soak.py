"""Two hours of soak on the stock lab, from a wheel, with cut links and API tokens that expire every 20 s."""

import os
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from statistics import median

import pytest

from scripts.pages.long_soak import CUT_COUNT, SOAK_S, list_long_soak_problems
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.engine.journal.reader import read_journal
from stressor.lab.access import exec_plugin, token_plugin
from stressor.measure.soak.trends import RESIDENT_BYTES_TOPIC
from tests.e2e.attempts import OUTPUT_DIR, record_attempt
from tests.e2e.harness import wait_for
from tests.e2e.test_quick_start import RUN_LIMIT_S, commit, operator, prepare_cluster, run_with_log
from tests.e2e.test_soak_silence import TOLERATE, cut_link

__all__ = ["commit", "operator"]
pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(2 * SOAK_S, func_only=True)]

LOG = OUTPUT_DIR / "long-soak.log"
CAPACITY = ("run", "capacity", "--phases", "cpu,memory", "--set", "cpu.ramp.to=40%", "--set", "memory.ramp.to=10%")
"""Low ceilings, because the soak loads both workers, and all nodes share one machine."""
PERIOD_COUNT, SAMPLE_INTERVAL_S, CUT_S = 24, 3.0, 5.0


def read_usage(pid):
    """Return the resident bytes and the descriptors of a process and all its descendants."""
    memory_bytes = descriptors = 0
    pending = [pid]
    while pending:
        folder = Path(f"/proc/{pending.pop()}")
        with suppress(FileNotFoundError, ProcessLookupError):
            memory_bytes += int((folder / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
            descriptors += len(os.listdir(folder / "fd"))
            for children in folder.glob("task/*/children"):
                pending += children.read_text().split()
    return memory_bytes, descriptors


def measure_usage(process, until_s):
    """Return the median memory and the fewest descriptors. Polls and spare connections come and go; a leak stays."""
    samples = []
    while time.monotonic() < until_s:
        assert process.poll() is None, f"the soak ended early: see {LOG}"
        samples.append(read_usage(process.pid))
        time.sleep(SAMPLE_INTERVAL_S)
    memory_bytes, descriptors = zip(*samples, strict=True)
    return {"memory_bytes": median(memory_bytes), "descriptors": min(descriptors)}


def run_soak(operator, attempt, capacity_run):
    argv = (*operator.program, "run", "soak", "--for", f"{SOAK_S}s", "--levels-from", capacity_run, *TOLERATE)
    with LOG.open("w") as log:
        process = subprocess.Popen(
            argv, env=operator.env, cwd=operator.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
    attempt.update(last_command="soak", usage=[])
    try:
        wait_for(lambda: " LOAD   phase " in LOG.read_text() or process.poll(), 180.0, LOG.read_text)
        started_s = time.monotonic()
        # After an inconclusive search, the soak would fall back to its own light load.
        plan_text = " ".join(LOG.read_text().split())
        assert all(f"from {phase} of run {capacity_run}" in plan_text for phase in ("cpu", "memory")), plan_text
        for period in range(PERIOD_COUNT):
            if period and period % (PERIOD_COUNT // (CUT_COUNT + 1)) == 0:
                with cut_link(operator.lab, CUT_S):
                    pass
            attempt["usage"].append(measure_usage(process, started_s + (period + 1) * SOAK_S / PERIOD_COUNT))
        process.wait(300)
    finally:
        process.terminate()
        attempt["exit_code"] = process.wait(120)
        attempt["report"] = operator.run("report").stdout.splitlines()


def summarize_soak(operator):
    journal = read_journal(get_journal_path(get_state_dir(operator.env), operator.read_report()["run"]))
    gaps = journal.filter_records(("effect.RecordSilence",))
    facts = journal.filter_records(("note.Fact",))
    issued_unix_s = (operator.lab.paths.access / token_plugin.LOG_FILE).read_text().split()
    return {
        "gaps_s": [round(gap.data["to_s"] - gap.data["from_s"], 1) for gap in gaps],
        "token_count": sum(float(at_s) > journal.header.anchor_unix_s for at_s in issued_unix_s),
        "server_memory": [fact.data["data"] for fact in facts if fact.data["topic"] == RESIDENT_BYTES_TOPIC],
    }


def test_evidence_long_soak(operator, commit, record):
    exec_plugin.write_plugin_kubeconfig(operator.lab)
    with record_attempt(record, "long-soak", commit) as attempt:
        prepare_cluster(operator, attempt, ("--no-bystanders", "the stock lab has no other cluster"))
        attempt.update(last_command="capacity", exit_code=run_with_log(operator, CAPACITY, RUN_LIMIT_S))
        assert attempt["exit_code"] == 0
        run_soak(operator, attempt, operator.read_report()["run"])
        attempt.update(summarize_soak(operator))
    assert list(list_long_soak_problems(attempt)) == []
