"""Evaluate the stored nights with the current code, in a new state directory and without a lab."""

import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from scripts.pages.regression import FIXED, HEALTHY, REGRESSED, Mode
from stressor.access.state.lifeline import get_journal_path, get_runs_dir
from stressor.track.history.service import load_run_from_journal
from stressor.track.regression.metrics import is_deciding
from tests.compat import batch
from tests.e2e.regression.attempts import Attempt, list_nights, load_attempts, receive_messages

_NIGHTLY = """
import sys
from unittest.mock import patch
from stressor.main import main
report, exit_code, *args = sys.argv[1:]
stored_run = ("sh", "-c", 'cat "$1"; exit "$2"', "sh", report, exit_code)
sys.argv = ["stressor", "nightly", *args]
with patch("stressor.track.nightly.service.build_run_command", return_value=stored_run):
    sys.exit(main())
"""
"""The real `stressor nightly`. In place of a run on a cluster, it gets a stored run's report and exit code."""

Pair = tuple[Attempt, Attempt]


def evaluate_directory(directory: Path) -> dict[str, Any]:
    """Return the experiment's data, as scripts/pages/regression.py describes it."""
    nights = [attempt for attempt in list_nights(directory) if attempt.mode == Mode.NIGHT]
    runs = [attempt for attempt in list_nights(directory) if attempt.mode != Mode.NIGHT]
    with tempfile.TemporaryDirectory() as with_history, tempfile.TemporaryDirectory() as without_history:
        replayed = [replay_night(directory, Path(with_history), night) for night in nights]
        for run in runs:
            copy_runs(directory, Path(without_history), run)
        pairs = {group: compare_pairs(Path(without_history), members) for group, members in list_pairs(runs).items()}
    incomplete = [attempt for attempt in load_attempts(directory) if not attempt.is_complete]
    return {
        "runs": [summarize_run(directory, run) for run in runs],
        "pairs": pairs,
        "nights": replayed,
        "incomplete": [summarize_incomplete(attempt) for attempt in incomplete],
    }


def run_python(home: Path, *argv: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """The environment has no inventory, so that no command can reach a cluster."""
    env = {"PATH": os.environ["PATH"], "HOME": str(home), "STRESSOR_STATE": str(home), "STRESSOR_CONFIG": os.devnull}
    command = (sys.executable, "-P", *argv)
    return subprocess.run(command, cwd=home, env=env, input=stdin, capture_output=True, text=True, check=False)


def copy_runs(directory: Path, state: Path, night: Attempt) -> None:
    for run in night.runs:
        shutil.copytree(get_runs_dir(directory / "state") / run, get_runs_dir(state) / run)


def replay_night(directory: Path, state: Path, night: Attempt) -> dict[str, Any]:
    """Add a night to the history in `state`. Later nights are not there yet."""
    copy_runs(directory, state, night)
    run = night.runs[-1]
    report = run_python(state, "-m", "stressor", "report", run, "-o", "json")
    assert report.returncode == 0, report.stderr
    (state / "report.json").write_text(report.stdout)
    with receive_messages(state) as (notify_file, messages):
        options = ("--pass-while-learning", "--notify", str(notify_file))
        result = run_python(state, "-c", _NIGHTLY, str(state / "report.json"), str(night.run_exit_code), *options)

    def hide_state(text: str) -> str:
        return text.replace(str(state), "STATE")

    return {
        **summarize_run(directory, night),
        "live": {"exit_code": night.exit_code, "events": [message["event"] for message in night.messages]},
        "exit_code": result.returncode,
        "messages": [{key: hide_state(message[key]) for key in ("event", "title", "text")} for message in messages],
        "output": hide_state(result.stderr + result.stdout),
    }


def summarize_run(directory: Path, attempt: Attempt) -> dict[str, Any]:
    return {
        "run": attempt.runs[-1],
        "kubelet": attempt.kubelet,
        "mode": attempt.mode,
        "commit": attempt.commit,
        "duration_s": attempt.duration_s,
        "run_exit_code": attempt.run_exit_code,
        "metrics": read_deciding_metrics(directory / "state", attempt),
    }


def read_deciding_metrics(state: Path, night: Attempt) -> dict[str, float | None]:
    values = {}
    for run in night.runs:
        for phase in load_run_from_journal(get_journal_path(state, run)).phases:
            measurements = [stored.measurement for stored in phase.measurements]
            measured = tuple(measurement.name for measurement in measurements if measurement.value is not None)
            for measurement in measurements:
                if is_deciding(phase.kind, measurement.name, measured):
                    values[f"{phase.phase}/{measurement.name}"] = None if phase.invalid_reason else measurement.value
    return values


def list_pairs(runs: Sequence[Attempt]) -> dict[str, list[Pair]]:
    """Return the pairs to compare, by group."""

    def select_runs(kubelet: str, *modes: Mode) -> list[Attempt]:
        return [run for run in runs if run.kubelet == kubelet and run.mode in modes]

    healthy, regressed, fixed = (select_runs(name, Mode.QUIET, Mode.BUSY) for name in (HEALTHY, REGRESSED, FIXED))
    same = [pair for group in (healthy, regressed, fixed) for pair in itertools.permutations(group, 2)]
    return {
        "regressed": list(itertools.product(healthy, regressed)),
        "healthy": [*same, *itertools.product(healthy, fixed)],
        "profiles": list(itertools.product(*(select_runs(name, Mode.PROFILES) for name in (HEALTHY, REGRESSED)))),
    }


def compare_pairs(state: Path, pairs: Sequence[Pair]) -> list[dict[str, Any]]:
    comparisons = []
    for before, after in pairs:
        command = ["compare", before.runs[-1], after.runs[-1], "--fail-if-worse"]
        results = run_python(state, batch.__file__, stdin=json.dumps([command, [*command, "-o", "json"]]))
        assert results.returncode == 0, results.stderr
        (exit_code, stdout, stderr), (_, document, _) = json.loads(results.stdout)
        worse = [entry["metric"] for entry in json.loads(document)["outcomes"] if entry["outcome"] == "worse"]
        names = {"before": before.runs[-1], "after": after.runs[-1]}
        comparisons.append({**names, "exit_code": exit_code, "worse": worse, "output": stderr + stdout})
    return comparisons


def summarize_incomplete(attempt: Attempt) -> dict[str, Any]:
    return {
        "attempt": attempt.number,
        "kubelet": attempt.kubelet,
        "runs": attempt.runs,
        "exit_code": attempt.exit_code,
        "messages": [message["text"] for message in attempt.messages],
    }
