"""Run searches of the suite `capacity` on the lab, and check their safety from the journal."""

import json
import shutil
import subprocess
import time
from dataclasses import dataclass

import pytest

from scripts.pages.searches import STOP_LIMIT_S
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.common.search_results import TrialOutcome
from stressor.engine.journal.reader import Journal, read_journal
from stressor.measure.report.builder import build_report
from tests.e2e.access import FROM_CHECKOUT, WORKERS
from tests.e2e.capacity import read_cpu_ticks
from tests.e2e.early_ends import measure_early_ends
from tests.e2e.harness import wait_for

SEARCH_LIMIT_S = 3600.0


def list_stops(journal):
    """The guards also report cleanup's tombstone, which may be gone before they have read its reason."""
    stops, is_cleaning = [], False
    for record in journal.filter_records(("effect.StopLoad", "event.GuardTripped", "effect.CleanUp")):
        if record.kind == "effect.CleanUp":
            is_cleaning = True
        elif not (is_cleaning and record.data.get("reason") == "tombstone"):
            stops.append(record)
    return stops


@dataclass(frozen=True)
class Search:
    """One phase of a run that has ended."""

    journal: Journal
    phase: object

    @property
    def capacity(self):
        return self.phase.capacity

    @property
    def trials(self):
        return self.capacity.search.trials

    @property
    def first_step(self):
        """The step of the phase's first trial as it ran, by its keys in the journal. Two phases may share one."""
        index = next(trial.step for trial in self.trials if trial.step is not None)
        steps = (record.data["step"] for record in self.journal.filter_records(("effect.StartLoad",)))
        return next(step for step in steps if step["index"] == index)

    def summarize(self):
        ends = measure_early_ends(self.journal, self.trials)
        bad_outcomes = (TrialOutcome.MISSED, TrialOutcome.MARGIN)
        bad_steps = [trial for trial in self.trials if trial.step is not None and trial.outcome in bad_outcomes]
        return {
            "run": self.journal.header.run,
            "carried": self.capacity.carried,
            "exceeded": self.capacity.exceeded,
            "ended_by": self.capacity.search.ended_by,
            "limited_by": self.capacity.limited_by,
            "trials": len(self.trials),
            "component": self.capacity.search.component,
            "total_writes_per_s": self.capacity.search.total_writes_per_s,
            "stop_s": [end.gone_s for end in ends],
            "bad_full_holds": len(bad_steps) - len(ends),
        }

    def print_trials(self):
        for trial in self.trials:
            counts = f"{trial.missed} of {trial.sent} missed in {trial.held_s:.0f} s"
            reason = trial.detail or trial.shortfall
            print(f"  {trial.purpose:<14} {trial.value:>8.4g} {trial.outcome:<7} {counts}; {reason}")
        for end in measure_early_ends(self.journal, self.trials):
            print(f"  {end}")

    def check_safety(self):
        """No gate fired, and load that was seen to be bad while it ran was gone in time."""
        assert list_stops(self.journal) == []
        assert [end for end in measure_early_ends(self.journal, self.trials) if end.gone_s > STOP_LIMIT_S] == []


def build_search_options(phase, settings, after=()):
    options = ["--phases", ",".join((*after, phase))]
    for key, value in settings.items():
        options += ["--set", f"{phase}.{key}={value}"]
    return options


def run_to_end(argv, env, folder, limit_s, program=FROM_CHECKOUT):
    """Return the exit code and stdout. Progress goes to this process's stderr, so `-s` shows it."""
    print(f"$ stressor {' '.join(argv)}", flush=True)
    started_s, ticks = time.monotonic(), read_cpu_ticks()
    command = (*program, *argv)
    with subprocess.Popen(command, env=env, cwd=folder, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
        try:
            stdout, _ = process.communicate(timeout=limit_s)
        finally:
            # On SIGTERM a run stops its load and proves that.
            process.terminate()
            process.wait(120)
    stolen, wanted = (after - before for before, after in zip(ticks, read_cpu_ticks(), strict=True))
    print(f"exit {process.returncode} after {time.monotonic() - started_s:.0f} s, {stolen / wanted:.0%} steal")
    return process.returncode, stdout.decode()


def run_search(env, phase, settings, *options, after=(), folder=None, program=FROM_CHECKOUT) -> Search:
    """Run one phase after those in `after`, and fail unless it gives an answer."""
    argv = ("run", "capacity", *build_search_options(phase, settings, after), *options, "-o", "json")
    exit_code, stdout = run_to_end(argv, env, folder, SEARCH_LIMIT_S, program)
    document = json.loads(stdout or "{}")
    assert document.get("phases"), f"nothing was measured (exit {exit_code}): {stdout[-3000:]}"
    run = document["run"]
    run_command = {"env": env, "cwd": folder, "timeout": 120, "check": False}
    subprocess.run((*program, "report", run), **run_command)
    if exit_code:
        subprocess.run((*program, "cleanup", "--run", run), **run_command)
    # All of it is read now, because a change of the lab's profile deletes an operator's state.
    journal_path = get_journal_path(get_state_dir(env), run)
    journal = read_journal(journal_path, max_in_memory_bytes=2**27)
    if exit_code and folder:
        print(f"journal: {shutil.copy(journal_path, folder)}")
    (result,) = (result for result in build_report(journal).phases if result.phase == phase)
    if result.capacity is None or result.capacity.search is None:
        pytest.fail(f"{phase} did not search (exit {exit_code}): {result.measured} {result.reasons}")
    search = Search(journal, result)
    search.print_trials()
    assert exit_code == 0, (result.measured, result.reasons, list_stops(journal))
    assert result.capacity.carried is not None
    return search


def get_api_load(search):
    """Return the URLs that the load of an API search addressed, and its share of writes."""
    step = search.first_step
    assert step["kind"] == "api_distributed", "the search fell back to stressor's own generator"
    return step["params"]["servers"].split(","), float(step["params"]["writes"].removesuffix("%")) / 100


def wait_until_settled(lab):
    """Wait until earlier load is deleted. Its pods would hold addresses, and its deletion takes CPU time."""

    def list_leftovers():
        # kube-proxy stays on each worker.
        selector = "--field-selector=status.phase!=Succeeded,status.phase!=Failed,metadata.namespace!=kube-system"
        nodes = lab.kubectl("get", "pods", "-A", selector, "-o", "jsonpath={.items[*].spec.nodeName}").split()
        namespaces = lab.kubectl("get", "namespaces", "--field-selector=status.phase=Terminating", "-o", "name")
        return [*(f"a pod on {node}" for node in nodes if node in WORKERS), *namespaces.split()]

    def check_settled():
        if not list_leftovers():
            return True
        time.sleep(2)
        return None

    wait_for(check_settled, 180.0, lambda: ", ".join(list_leftovers()))
