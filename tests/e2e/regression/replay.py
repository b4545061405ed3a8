"""Evaluate the stored nights with the current code, in a new state directory and without a lab."""

import itertools
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from scripts.pages.regression import FIXED, HEALTHY, REGRESSED
from stressor.history.deciding import is_deciding
from stressor.history.service import load_run_from_journal
from stressor.state.lifeline import get_journal_path, get_runs_dir
from tests.compat import batch
from tests.e2e.regression.attempts import Attempt, list_nights, load_attempts, receive_messages

_NIGHTLY = """
import sys
from unittest.mock import patch
from stressor.main import main
report, exit_code, *args = sys.argv[1:]
stored_run = ("sh", "-c", 'cat "$1"; exit "$2"', "sh", report, exit_code)
sys.argv = ["stressor", "nightly", *args]
with patch("stressor.nightly.service.build_run_command", return_value=stored_run):
    sys.exit(main())
"""
"""The real `stressor nightly`. In place of a run on a cluster, it gets a stored run's report and exit code."""

Pair = tuple[Attempt, Attempt]


def evaluate_directory(directory: Path) -> dict[str, Any]:
    """Return the experiment's data, as scripts/pages/regression.py describes it."""
    nights = list_nights(directory)
    pairs = list_pairs(nights)
    with tempfile.TemporaryDirectory() as with_history, tempfile.TemporaryDirectory() as without_history:
        replayed = [replay_night(directory, Path(with_history), night) for night in nights]
        for night in nights:
            copy_runs(directory, Path(without_history), night)
        comparisons = {
            "without_history": compare_pairs(Path(without_history), pairs),
            "with_history": compare_pairs(Path(with_history), pairs),
        }
    incomplete = [attempt for attempt in load_attempts(directory) if not attempt.is_complete]
    return {
        "nights": replayed,
        "incomplete": [summarize_incomplete(attempt) for attempt in incomplete],
        "variation": compute_variation(replayed),
        "comparisons": comparisons,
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
        "run": run,
        "kubelet": night.kubelet,
        "commit": night.commit,
        "duration_s": night.duration_s,
        "run_exit_code": night.run_exit_code,
        "live": {"exit_code": night.exit_code, "events": [message["event"] for message in night.messages]},
        "exit_code": result.returncode,
        "messages": [{key: hide_state(message[key]) for key in ("event", "title", "text")} for message in messages],
        "output": hide_state(result.stderr + result.stdout),
        "metrics": read_deciding_metrics(state, night),
    }


def read_deciding_metrics(state: Path, night: Attempt) -> dict[str, float | None]:
    values = {}
    for run in night.runs:
        for phase in load_run_from_journal(get_journal_path(state, run)).phases:
            measurements = [stored.measurement for stored in phase.measurements]
            measured = [measurement.name for measurement in measurements if measurement.value is not None]
            for measurement in measurements:
                if is_deciding(phase.kind, measurement.name, measured):
                    values[f"{phase.phase}/{measurement.name}"] = None if phase.invalid_reason else measurement.value
    return values


def compute_variation(nights: Sequence[dict[str, Any]]) -> dict[str, dict[str, float | None]]:
    """Return each deciding metric's mean and coefficient of variation over the healthy nights that have a value."""
    healthy = [night["metrics"] for night in nights if night["kubelet"] == HEALTHY]
    variation = {}
    for name in sorted(set().union(*healthy)):
        values = [metrics[name] for metrics in healthy if metrics.get(name) is not None]
        mean = statistics.fmean(values) if values else None
        coefficient = statistics.stdev(values) / mean if mean and len(values) > 1 else None
        variation[name] = {"nights": len(values), "mean": mean, "coefficient_of_variation": coefficient}
    return variation


def list_pairs(nights: Sequence[Attempt]) -> dict[str, list[Pair]]:
    """Return the pairs to compare, by group. Each release is represented by its last two nights."""
    by_kubelet = {
        kubelet: [night for night in nights if night.kubelet == kubelet] for kubelet in (HEALTHY, REGRESSED, FIXED)
    }
    healthy, regressed, fixed = (group[-2:] for group in by_kubelet.values())
    return {
        "regressed": list(itertools.product(healthy, regressed)),
        "same": [pair for group in (healthy, regressed, fixed) for pair in itertools.permutations(group, 2)],
        "fixed": list(itertools.product(healthy, fixed)),
        "healthy": _pair_nights(by_kubelet[HEALTHY]),
    }


def _pair_nights(nights: Sequence[Attempt]) -> list[Pair]:
    """Pair each night with the next one and with the one a week later, both ways. All pairs would take too long."""
    pairs = [*itertools.pairwise(nights), *zip(nights, nights[7:], strict=False)]
    return [*pairs, *((after, before) for before, after in pairs)]


def compare_pairs(state: Path, pairs: dict[str, list[Pair]]) -> dict[str, list[dict[str, Any]]]:
    comparisons = {}
    for group, members in pairs.items():
        runs = [(before.runs[-1], after.runs[-1]) for before, after in members]
        commands = [["compare", before, after, "--fail-if-worse"] for before, after in runs]
        results = run_python(state, batch.__file__, stdin=json.dumps(commands))
        assert results.returncode == 0, results.stderr
        comparisons[group] = []
        for (before, after), (exit_code, stdout, stderr) in zip(runs, json.loads(results.stdout), strict=True):
            # The output of every quiet healthy pair would be most of the evidence file.
            output = "" if group == "healthy" and exit_code == 0 else stderr + stdout
            comparisons[group].append({"before": before, "after": after, "exit_code": exit_code, "output": output})
    return comparisons


def summarize_incomplete(attempt: Attempt) -> dict[str, Any]:
    return {
        "attempt": attempt.number,
        "kubelet": attempt.kubelet,
        "runs": attempt.runs,
        "exit_code": attempt.exit_code,
        "messages": [message["text"] for message in attempt.messages],
    }
