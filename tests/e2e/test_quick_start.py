"""The README's three commands, from an empty directory on the stock lab, with the built-in suite as it is."""

import shutil
import time

import pytest

from stressor.common.request_results import RequestType
from stressor.journal.reader import read_journal
from stressor.lab.access import home
from stressor.report.builder import build_report
from stressor.state.lifeline import get_journal_path, get_runs_dir, get_state_dir
from tests.e2e.access import Operator, start_profile
from tests.e2e.searches import Search, list_stops, run_to_end

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence]

PREPARE_LIMIT_S, RUN_LIMIT_S = 1800.0, 3 * 3600.0
MAX_REPORT_LINES, FIRST_ANSWER_LIMIT_S = 40, 600.0
MEASURED_PHASES = ["cpu", "memory", "api", "pods-held", "pod-starts", "network"]
"""Disk needs proof that its storage is separate from etcd's."""


@pytest.fixture
def operator(tmp_path):
    """An operator who has only an ssh_config and a kubeconfig."""
    lab = start_profile("stock")
    lab.state.append("folders", str(lab.paths.access))
    shutil.rmtree(lab.paths.access, ignore_errors=True)
    home.write_direct_ssh_files(lab)
    home.write_kubeconfig(lab)
    operator = Operator(lab, tmp_path)
    yield operator
    runs = get_runs_dir(get_state_dir(operator.env))
    if runs.exists():
        shutil.copytree(runs, tmp_path / "runs")
        for run in runs.iterdir():
            operator.run("cleanup", "--run", run.name)
    shutil.rmtree(lab.paths.access)


def get_judged_type(phase):
    """The network phase is no search."""
    evidence = phase.capacity.search or phase.requests
    return None if evidence is None else evidence.judged


@pytest.mark.timeout(PREPARE_LIMIT_S + RUN_LIMIT_S, func_only=True)
def test_evidence_quick_start(operator, record):
    # At a terminal, init asks this question.
    operator.succeed("init", "--no-bystanders", "the stock lab has no other cluster")
    exit_code, output = run_to_end(("preflight", "--prepare"), operator.env, operator.folder, PREPARE_LIMIT_S)
    print(output)
    assert exit_code == 0
    started_unix_s = time.time()
    exit_code, output = run_to_end(("run", "capacity"), operator.env, operator.folder, RUN_LIMIT_S)
    took_s = round(time.time() - started_unix_s)
    print(output)

    lines = operator.succeed("report").splitlines()
    journal = read_journal(get_journal_path(get_state_dir(operator.env), operator.read_report()["run"]))
    report = build_report(journal)
    answered = {}
    for phase in report.phases:
        if phase.capacity is not None and phase.capacity.carried is not None:
            answered[phase.phase] = phase
    searches = [Search(journal, phase) for phase in answered.values() if phase.capacity.search]
    assert searches, f"no search gave an answer (exit {exit_code})"
    # An answer stands once the idle cluster has passed its check after the search.
    first_answer_s = round(journal.header.anchor_unix_s + searches[0].trials[-1].to_s - started_unix_s)
    answers = {name: f"{phase.capacity.carried:g} {phase.capacity.unit}" for name, phase in answered.items()}
    times_s = {"took_s": took_s, "first_answer_s": first_answer_s}
    record({"exit_code": exit_code, **times_s, "report_lines": len(lines), "answers": answers, "report": lines})

    assert list_stops(journal) == []
    assert exit_code == 0
    assert report.cleanup.ok, report.cleanup.detail
    assert len(lines) <= MAX_REPORT_LINES
    judged = {name: get_judged_type(phase) for name, phase in answered.items()}
    assert judged == dict.fromkeys(MEASURED_PHASES, RequestType.WRITES)
    assert answered["api"].kind == "api_distributed", "--prepare did not build an image with vegeta"
    assert first_answer_s <= FIRST_ANSWER_LIMIT_S
    for search in searches:
        search.print_trials()
        search.check_safety()
