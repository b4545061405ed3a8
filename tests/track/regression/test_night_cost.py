"""What `stressor nightly` needs to analyse one more night, after 900."""

import json
import random
import subprocess
import sys
from dataclasses import replace

import pytest

from scripts.pages.regression import evaluate_night_cost, is_count
from stressor.access.state.lifeline import get_journal_path
from stressor.track.history.model import StoredProfile
from stressor.track.history.service import load_run_from_journal
from stressor.track.history.store import open_store
from tests.compat.workspace import FIFTH_RELEASE, open_workspace
from tests.support.pprof_fixtures import draw_kubelet_shares
from tests.support.simulated_nights import VARIATIONS, build_night

NIGHTS, RUN = 900, "rea844b"
_NIGHTLY = """
import json, sys, time
from unittest.mock import patch
from stressor.main import main
run, sys.argv = sys.argv[1], ["stressor", "nightly"]
with patch("stressor.track.nightly.service.build_run_command", return_value=("echo", json.dumps({"run": run}))):
    try:
        code = main()
    except SystemExit as end:
        code = end.code
peak_kib = next(int(line.split()[1]) for line in open("/proc/self/status") if line.startswith("VmHWM"))
print(json.dumps({"exit_code": code, "cpu_s": round(time.process_time(), 2), "peak_mib": peak_kib >> 10}))
"""
"""The real command, from its start. In place of a run on a cluster, it gets a recorded night's journal."""


def store_earlier_nights(state):
    """Each is the recorded night and its counts of work, with 3 % of noise, and a resampled profile in two phases."""
    night, rng = load_run_from_journal(get_journal_path(state, RUN)), random.Random(0)
    profiles = [StoredProfile("kubelet", draw_kubelet_shares("1.32.3", 400, rng)) for _ in range(23)]
    fill, api = night.phases
    counts = {name: entry.level for name, entry in VARIATIONS.items() if is_count(name)}
    _, api_counts, work = build_night(0, counts).phases
    suite = (fill, replace(api, measurements=api.measurements + api_counts.measurements), work)

    def add_noise(stored):
        value = stored.measurement.value
        return replace(stored, measurement=replace(stored.measurement, value=value and value * rng.gauss(1, 0.03)))

    (state / "history.db").unlink()
    with open_store(str(state / "history.db")) as store:
        for day in range(1, NIGHTS + 1):
            phases = [replace(phase, measurements=tuple(map(add_noise, phase.measurements))) for phase in suite]
            # The recorded night has lost its profiles, so the night before it has none either.
            phases[:2] = [replace(phase, profiles=(rng.choice(profiles),) if day > 1 else ()) for phase in phases[:2]]
            started_s = night.started_unix_s - 86400 * day
            store.save_run(replace(night, run=f"r{day:06}", started_unix_s=started_s, phases=tuple(phases)))


def measure_night(state, *argv):
    env = {"PATH": "/usr/bin:/bin", "HOME": str(state), "STRESSOR_STATE": str(state)}
    done = subprocess.run((sys.executable, *argv), env=env, capture_output=True, text=True, check=False)
    return done.stdout or done.stderr


@pytest.mark.evidence
@pytest.mark.timeout(600)
def test_evidence_nightly_cost(tmp_path, record):
    with open_workspace(tmp_path, release=FIFTH_RELEASE):
        state = tmp_path / "state"
        store_earlier_nights(state)
        # As the night before would, this compares the stored profiles.
        assert f"{NIGHTS} runs" in measure_night(state, "-m", "stressor", "changepoints")
        data = json.loads(measure_night(state, "-c", _NIGHTLY, RUN).splitlines()[-1])
    record(data)
    text, is_met = evaluate_night_cost(data)
    assert data["exit_code"] == 0
    assert is_met, text
