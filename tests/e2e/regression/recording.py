"""Record the missing runs and nights on the stock lab, as a schedule with the generated role runs them."""

import os
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import yaml

from scripts.pages.regression import Mode
from stressor.access.state.lifeline import get_journal_path, get_lifeline_path, get_runs_dir
from stressor.base.common.polling import poll_while
from stressor.base.errors import ExitCode
from stressor.engine.journal.reader import read_journal
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import write_atomic
from stressor.track.history.service import load_run_from_journal
from tests.e2e.access import start_stock_lab
from tests.e2e.harness import LabHarness
from tests.e2e.nightly.conftest import isolate_state
from tests.e2e.regression.attempts import (
    Attempt,
    list_remaining_runs,
    load_attempts,
    receive_messages,
    save_attempt,
)
from tests.support.kubelet_release import DEFAULT_WORKER, find_worker, install_kubelet, restore_kubelet_afterwards
from tests.support.load_tools import build_image_command
from tests.support.provenance import read_commit

WORKER = os.environ.get("STRESSOR_REGRESSION_WORKER", DEFAULT_WORKER)
"""It must be the worker that the suite fills."""
LIMIT_S = 60.0 * float(os.environ.get("STRESSOR_EVIDENCE_MIN", "180"))
"""No new night starts after this long."""
NIGHT_TIMEOUT_S = 1800.0
MAX_INCOMPLETE_IN_A_ROW = 3


def record_nights(directory: Path) -> None:
    """Record the runs of the plan that are missing. Without any, no lab is needed."""
    if not list_remaining_runs(directory):
        return
    end_s = time.monotonic() + LIMIT_S
    admin = prepare_lab(directory)
    worker = find_worker(WORKER)
    incomplete_count = 0
    with restore_kubelet_afterwards(worker):
        while (remaining := list_remaining_runs(directory)) and time.monotonic() < end_s:
            wait_for_namespace_deletion(admin)
            kubelet, mode = remaining[0]
            install_kubelet(worker, kubelet)
            with set_up_mode(admin, mode):
                attempt = run_night(log_in_with_role(admin, directory), directory, kubelet, mode)
            print(describe_attempt(attempt), flush=True)
            # More load must not start beside load that may be alive.
            assert attempt.exit_code != ExitCode.NOT_PROVEN_DEAD, attempt.output[-3000:]
            if attempt.is_complete:
                incomplete_count = 0
                check_filled_worker(directory, attempt)
                continue
            clean_up_runs(admin, attempt.runs)
            incomplete_count += 1
            assert incomplete_count < MAX_INCOMPLETE_IN_A_ROW, attempt.output[-3000:]


def prepare_lab(directory: Path) -> LabHarness:
    """Start the lab, and return the administrator's harness with the experiment's state directory."""
    lab, state = start_stock_lab(), directory / "state"
    if interrupted_runs := list_unclaimed_runs(directory):
        save_attempt(directory, replace(load_attempts(directory)[-1], runs=interrupted_runs))
        clean_up_runs(replace(lab, state=state), interrupted_runs)
    # The lab may have been rebuilt since the last night, and then has another UID and another drill.
    shutil.rmtree(get_lifeline_path(state, "lab").parent, ignore_errors=True)
    state.mkdir(mode=0o700, parents=True, exist_ok=True)
    return isolate_state(lab, state)


@contextmanager
def set_up_mode(admin: LabHarness, mode: Mode) -> Iterator[None]:
    """Apply the role, and disturb the machine or the worker until the block ends."""
    role = admin.stressor("manifests", "rbac", "--profile", "run", *(["--profiling"] if mode is Mode.PROFILES else []))
    assert role.returncode == 0, role.stderr
    admin.kubectl("apply", "-f", "-", stdin=role.stdout)
    with ExitStack() as stack:
        if mode is Mode.BUSY:
            argv = ("stress-ng", "--stream", "1", "--cache", "1", "--timeout", "600", "--quiet", "--temp-path=/tmp")
            stack.callback(stack.enter_context(subprocess.Popen(build_image_command(argv))).terminate)
        if mode is Mode.SLOW:
            stack.callback(admin.stressor, "lab", "heal")
            broken = admin.stressor("lab", "break", "podrate", WORKER, "--limit", "0.3")
            assert broken.returncode == 0, broken.stderr
        yield


def log_in_with_role(admin: LabHarness, directory: Path) -> LabHarness:
    """Return a harness whose inventory names a kubeconfig with only the service account's token."""
    token = admin.kubectl("create", "token", "stressor-run", "--namespace", "stressor", "--duration", "2h").strip()
    kubeconfig = yaml.safe_load(resolve_lab_paths().kubeconfig.read_text())
    for user in kubeconfig["users"]:
        user["user"] = {"token": token}
    write_atomic(directory / "kubeconfig", yaml.safe_dump(kubeconfig), 0o600)
    inventory = yaml.safe_load(admin.inventory_path.read_text())
    inventory["all"]["vars"]["stressor_kubeconfig"] = str(directory / "kubeconfig")
    write_atomic(directory / "inventory.yaml", yaml.safe_dump(inventory, sort_keys=False), 0o600)
    return replace(admin, inventory_path=directory / "inventory.yaml")


def wait_for_namespace_deletion(admin: LabHarness) -> None:
    """Real nights are a day apart, so no night starts while the last one's pods are being deleted."""

    def list_run_namespaces() -> list[str]:
        names = admin.kubectl("get", "namespaces", "-o", "jsonpath={.items[*].metadata.name}").split()
        return [name for name in names if name.startswith("stressor-")]

    leftover = poll_while(list_run_namespaces, 300.0, 2.0)
    assert not leftover, f"{leftover} still exist after 300 s: clean up their runs"


def run_night(schedule: LabHarness, directory: Path, kubelet: str, mode: Mode) -> Attempt:
    attempt = Attempt(len(load_attempts(directory)) + 1, kubelet, mode, read_commit())
    save_attempt(directory, attempt)
    with receive_messages(directory) as (notify_file, messages):
        started_s = time.monotonic()
        args = ["nightly", "--pass-while-learning", "--notify", str(notify_file)]
        if mode is not Mode.NIGHT:
            args = ["run", "regression", *([] if mode in (Mode.QUIET, Mode.BUSY) else ["--phases", "pod-work"])]
        result = schedule.stressor(*args, timeout_s=NIGHT_TIMEOUT_S)
        duration_s = round(time.monotonic() - started_s, 1)
    attempt = replace(
        attempt,
        runs=list_unclaimed_runs(directory),
        exit_code=result.returncode,
        duration_s=duration_s,
        output=result.stderr + result.stdout,
        messages=messages,
    )
    # Saved twice, so that the output is kept even if the journal cannot be read.
    save_attempt(directory, attempt)
    if attempt.runs:
        run = load_run_from_journal(get_journal_path(directory / "state", attempt.runs[-1]))
        attempt = replace(attempt, run_exit_code=run.exit_code)
        save_attempt(directory, attempt)
    return attempt


def list_unclaimed_runs(directory: Path) -> list[str]:
    """List the runs that no attempt names yet, oldest first."""
    claimed = {run for attempt in load_attempts(directory) for run in attempt.runs}
    journals = get_runs_dir(directory / "state").glob("*/journal.jsonl")
    unclaimed = [path for path in journals if path.parent.name not in claimed]
    unclaimed.sort(key=lambda path: read_journal(path).header.anchor_unix_s)
    return [path.parent.name for path in unclaimed]


def clean_up_runs(admin: LabHarness, runs: Sequence[str]) -> None:
    for run in runs:
        result = admin.stressor("cleanup", "--run", run, timeout_s=300)
        print(f"cleanup of {run}: exit code {result.returncode}", flush=True)


def check_filled_worker(directory: Path, night: Attempt) -> None:
    """Stop if the suite filled another worker: the kubelet's release would then change nothing."""
    run = load_run_from_journal(get_journal_path(directory / "state", night.runs[0]))
    filled = run.conditions.nodes.get("pod-work", ()) if run.conditions else ()
    assert not filled or WORKER in filled, f"the suite filled {filled}: name it in STRESSOR_REGRESSION_WORKER"


def describe_attempt(attempt: Attempt) -> str:
    events = [message["event"] for message in attempt.messages]
    outcome = "complete" if attempt.is_complete else "NOT COMPLETE"
    return (
        f"kubelet {attempt.kubelet}, {attempt.mode}, runs {attempt.runs}, {outcome}, exit code {attempt.exit_code}, "
        f"{attempt.duration_s} s, messages {events}"
    )
