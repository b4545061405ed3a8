"""The README's three commands, from a wheel and an empty directory on the lab, with the built-in suite.

The first command of each task page then runs in that directory.
"""

import os
import shutil
import subprocess
import time

import pytest

from scripts.pages.searches import list_quick_start_problems, list_storage_bound_problems
from stressor.access.state.lifeline import get_journal_path, get_runs_dir, get_state_dir
from stressor.engine.journal.reader import read_journal
from stressor.lab.access import home
from stressor.lab.presets import get_profile
from stressor.measure.report.builder import build_report
from tests.docs.commands import TASK_PAGES, read_first_command
from tests.e2e.access import Operator, start_profile
from tests.e2e.attempts import OUTPUT_DIR, install_commit, record_attempt, resolve_commit
from tests.e2e.searches import list_stops

PREPARE_LIMIT_S, RUN_LIMIT_S = 1800.0, 3600.0
"""A run may go on after its target time, so that the attempt shows by how much it missed that."""
TASK_LIMIT_S = 900.0
TEST_LIMIT_S = PREPARE_LIMIT_S + RUN_LIMIT_S + TASK_LIMIT_S + 600
LOG = OUTPUT_DIR / "quick-start.log"

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(TEST_LIMIT_S, func_only=True)]


@pytest.fixture
def commit():
    return resolve_commit()


@pytest.fixture
def operator(request, tmp_path, commit):
    """An operator who has only an ssh_config and a kubeconfig."""
    program = install_commit(commit)
    profile = request.node.get_closest_marker("lab").kwargs["profile"]
    lab = start_profile(profile, get_profile(profile).flavour)
    lab.state.append("folders", str(lab.paths.access))
    shutil.rmtree(lab.paths.access, ignore_errors=True)
    home.write_direct_ssh_files(lab)
    home.write_kubeconfig(lab)
    operator = Operator(lab, tmp_path, program)
    yield operator
    runs = get_runs_dir(get_state_dir(operator.env))
    if runs.exists():
        shutil.copytree(runs, OUTPUT_DIR / "runs", dirs_exist_ok=True)
        for run in runs.iterdir():
            operator.run("cleanup", "--run", run.name)
    shutil.rmtree(lab.paths.access)


def get_judged_type(phase):
    """The network phase is no search."""
    evidence = phase.capacity.search or phase.requests
    return None if evidence is None else evidence.judged


def run_with_log(operator, argv, limit_s):
    """Append the command's output to LOG while it runs, and return its exit code."""
    print(f"$ stressor {' '.join(argv)} >> {LOG}", flush=True)
    with LOG.open("a") as log:
        print(f"$ stressor {' '.join(argv)}", file=log, flush=True)
        command = (*operator.program, *argv)
        process = subprocess.Popen(
            command, env=operator.env, cwd=operator.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log
        )
        try:
            process.wait(limit_s)
        except subprocess.TimeoutExpired:
            print(f"still running after {limit_s:g} s: stopping it", file=log, flush=True)
        finally:
            # On SIGTERM a run stops its load and proves that.
            process.terminate()
            process.wait(120)
        print(f"[exit {process.returncode}]", file=log)
    return process.returncode


def summarize_limits(report):
    """Take a JSON report."""
    failures = []
    for phase in report["phases"]:
        if phase["verdict"] == "fail":
            failures += [finding["code"] for finding in phase["findings"] if finding["severity"] == "fail"]
    return {
        "failures": failures,
        "unmeasured": [phase["name"] for phase in report["plan"]["unmeasured"]],
        "idle_fsyncs_s": [fsync["mean_s"] for fsync in report["idle_fsyncs"]],
        "limit": report["headline"].get("cluster_limit"),
    }


def summarize_run(journal):
    report = build_report(journal)
    steps = [record.data["step"] for record in journal.filter_records(("effect.StartLoad",))]
    answers = {}
    for phase in report.phases:
        if phase.capacity is None or phase.capacity.carried is None:
            continue
        # The step that answers the pod start rate usually belongs to pods-held.
        indexes = {trial.step for trial in phase.capacity.search.trials} if phase.capacity.search else ()
        answers[phase.phase] = {
            "carried": phase.capacity.carried,
            "unit": phase.capacity.unit,
            "kind": phase.kind,
            "ended_by": phase.capacity.search.ended_by if phase.capacity.search else None,
            "judged": get_judged_type(phase),
            "hold_s": max(step["hold_s"] for step in steps if step["phase"] == phase.phase or step["index"] in indexes),
        }
    return {
        "run": journal.header.run,
        "answers": answers,
        "stops": len(list_stops(journal)),
        "is_cleaned_up": report.cleanup is not None and report.cleanup.ok,
    }


def prepare_cluster(operator, attempt, bystander_args):
    """At a terminal, init asks for the bystanders."""
    started_s = time.monotonic()
    for argv in (("init", *bystander_args), ("preflight", "--prepare")):
        attempt["last_command"] = argv[0]
        attempt["exit_code"] = run_with_log(operator, argv, PREPARE_LIMIT_S)
        assert attempt["exit_code"] == 0, f"{argv[0]} failed: see {LOG}"
    attempt["prepare_minutes"] = round((time.monotonic() - started_s) / 60, 2)


def run_capacity(operator, attempt, *options):
    prepared_s = time.monotonic()
    attempt.update(last_command="run", exit_code=None, options=options)
    try:
        attempt["exit_code"] = run_with_log(operator, ("run", "capacity", *options), RUN_LIMIT_S)
    finally:
        attempt["minutes"] = round((time.monotonic() - prepared_s) / 60, 2)
        attempt["report"] = operator.run("report").stdout.splitlines()
    report = operator.read_report()
    journal_path = get_journal_path(get_state_dir(operator.env), report["run"])
    attempt.update(summarize_run(read_journal(journal_path)), **summarize_limits(report))


def run_task_pages(operator, attempt):
    """Run each page's first command, unless the quick start or an earlier page has run exactly that command."""
    exit_codes = {("run", "capacity"): attempt["exit_code"]}
    attempt["task_pages"] = {}
    for page in TASK_PAGES:
        argv = read_first_command(page)
        if argv not in exit_codes:
            exit_codes[argv] = run_with_log(operator, argv, TASK_LIMIT_S)
        attempt["task_pages"][page] = {"command": " ".join(argv), "exit_code": exit_codes[argv]}
        # Start no more load after a failure: the last run's load may not be proven dead.
        assert exit_codes[argv] == 0, f"the first command of {page} exited with {exit_codes[argv]}: see {LOG}"


@pytest.mark.lab(profile="stock")
def test_evidence_quick_start(operator, commit, record):
    with record_attempt(record, "quick-start", commit) as attempt:
        prepare_cluster(operator, attempt, ("--no-bystanders", "the stock lab has no other cluster"))
        run_capacity(operator, attempt)
        if not os.environ.get("STRESSOR_SKIP_TASK_PAGES"):
            run_task_pages(operator, attempt)
    assert list(list_quick_start_problems(attempt)) == []


@pytest.mark.lab(profile="storage-bound")
def test_evidence_storage_bound(operator, commit, record):
    with record_attempt(record, "storage-bound", commit) as attempt:
        prepare_cluster(operator, attempt, ("--bystander", "bystander"))
        run_capacity(operator, attempt)
    assert list(list_storage_bound_problems(attempt)) == []
