"""`stressor run --requirements`: which requirements a run stores, and that its assessment gives the exit code."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from stressor.access.state.lifeline import get_journal_path
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import RULE
from stressor.base.errors import ConfigError
from stressor.engine.journal.reader import read_journal
from stressor.engine.journal.records import RecordKind
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.run import early_verdict, execution, preparation, service
from stressor.load.run.context import RunContext
from stressor.load.run.factory import RunRequest
from stressor.load.run.notifier import RunNotifier
from stressor.main import stressor
from stressor.measure.report.model import Requirements
from stressor.measure.report.runs import read_requirements
from stressor.track.history.ingest import build_stored_run
from tests.support import journals
from tests.support.fitting_cluster import FittingCluster

BURST = Requirements(burst_pods=60)


@pytest.fixture
def write_run(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))

    def write(items, requirements):
        """The requirements are stored by the run's own code."""
        notes = []
        journal = SimpleNamespace(append=lambda kind, at_s, data: notes.append((at_s, kind, data)))
        request = RunRequest(journals.PLAN, SimpleNamespace(hosts=()), None, {}, 0.5, "", None)
        execution._record_inputs(replace(request, requirements=requirements), SimpleNamespace(now_s=float), journal)
        path = get_journal_path(tmp_path, journals.PLAN.run)
        path.parent.mkdir(parents=True)
        stored = [note for note in notes if note[1] == RecordKind.REQUIREMENTS]
        path.write_bytes(journals.encode_journal([items[0], *stored, *items[1:]]))
        return path

    return write


@pytest.fixture
def choose_requirements(tmp_path, monkeypatch):
    FittingCluster(tmp_path).install(monkeypatch)
    monkeypatch.setattr(preparation, "_select_remaining_phases", lambda _context, source, _soak: (source, None))

    def choose(suite="capacity", health_checks=(), resume=None, **fields):
        context = RunContext(resolve_phase_file(suite), RunOptions(resume=resume), **fields)
        loaded = preparation._load_suite(context, SimpleNamespace(info=lambda *_, **__: None))
        inventory = SimpleNamespace(health_checks=[SimpleNamespace(name=name) for name in health_checks])
        return preparation._choose_requirements(context, replace(loaded, inventory=inventory))

    return choose


def test_only_a_suite_that_holds_the_need_is_assessed_without_a_file(choose_requirements):
    assert choose_requirements() is None
    assert choose_requirements(requirements=BURST) == BURST
    assert choose_requirements("staging-full") == choose_requirements("readiness") == Requirements()
    assert choose_requirements("staging-full", follows="the run of a night") is None


def test_resumed_run_and_follow_up_inherit_the_requirements(write_run, choose_requirements):
    assert read_requirements(read_journal(write_run(journals.build_aborted_run(), BURST))) == BURST
    run = journals.PLAN.run
    assert choose_requirements(resume=run) == choose_requirements("staging-full", resume=run, follows=run) == BURST
    assert choose_requirements(resume=run, requirements=Requirements()) == Requirements()


def test_health_check_that_the_inventory_lacks_is_refused(choose_requirements):
    required = Requirements(health_checks=("shop",))
    assert choose_requirements(health_checks=["shop"], requirements=required) == required
    with pytest.raises(ConfigError, match="the inventory lacks: shop"):
        choose_requirements(health_checks=["blog"], requirements=required)


@pytest.mark.parametrize("text", [None, "burst_pods: [", "burst: 60"])
def test_bad_file_is_refused_before_the_run_is_prepared(tmp_path, monkeypatch, text):
    monkeypatch.setattr(service, "prepare_request", lambda *_: pytest.fail("the run was prepared"))
    monkeypatch.setattr(service, "NonBlockingStream", lambda _: None)
    if text is not None:
        (tmp_path / "needs.yaml").write_text(text)
    result = CliRunner().invoke(stressor, ["run", "smoke", "--requirements", str(tmp_path / "needs.yaml")])
    assert isinstance(result.exception, ConfigError)
    assert "needs.yaml" in str(result.exception)


def test_assessed_run_prints_no_provisional_pass(write_run):
    journal = read_journal(write_run(journals.build_passed_run()[:-1], BURST))
    assert early_verdict.evaluate_unfinished(journal, {"exit_code": 0, "summary": ""}) == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("build_items", "verdict", "exit_code"),
    [
        (journals.build_passed_run, "CANNOT TELL", 6),
        (journals.build_aborted_run, "NOT READY", 99),
        (journals.build_unproven_run, "NOT READY", 98),
    ],
)
def test_summary_exit_code_history_and_notification_agree(write_run, monkeypatch, build_items, verdict, exit_code):
    """Only the preparation and the load are replaced. The evaluation and the summary are real child processes."""
    items, written, sent = build_items(), [], []
    path = write_run(items, BURST)
    request = RunRequest(journals.PLAN, None, None, {}, 0.5, "", None)
    monkeypatch.setattr(service, "prepare_request", lambda *_: (request, None))
    monkeypatch.setattr(service, "_execute_with_display", lambda *_, plain: (items[-1][2], None))
    monkeypatch.setattr(service.follow_up, "is_follow_up_due", lambda *_: False)
    monkeypatch.setattr(service, "NonBlockingStream", lambda _: SimpleNamespace(write=written.append, drain=list))
    monkeypatch.setattr(RunNotifier, "_send", lambda _self, _notifications, code: sent.append(code))
    # A busy test machine may need longer to start the child.
    for limit in ("UNPROVEN_LIMIT_S", "STOPPED_LIMIT_S"):
        monkeypatch.setattr(f"stressor.load.run.final_summary.{limit}", 50.0)
    result = CliRunner().invoke(stressor, ["run", "smoke", "-o", "json"])
    summary = CliRunner().invoke(stressor, ["report"]).stdout
    assert written == [f"{RULE}\n{summary}"]
    assert summary.startswith(f"VERDICT   {verdict}  exit code {exit_code}\n")
    assert json.loads(result.stdout)["assessment"]["verdict"] == verdict
    stored = build_stored_run(read_journal(path))
    assert (result.exit_code, stored.exit_code, sent) == (exit_code, exit_code, [exit_code])
