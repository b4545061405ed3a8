"""`follow_up: true`: when the deferred phases start, and the one result of both runs. Runs are imitated."""

import contextlib
import io
import json
import os
import signal
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner, Result

from stressor.access.state.lifeline import get_journal_path
from stressor.base.common.results import NOT_RUN, PhaseResult
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import Refused
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.controller.effects import Finish
from stressor.engine.journal.reader import read_journal
from stressor.load.plan.service import PlanSource, load_plan_source, restrict_to_phases
from stressor.load.run import cli, evaluation, factory, follow_up, service
from stressor.load.run.context import RunContext
from stressor.load.run.subcommand import SubcommandResult
from stressor.load.run.watch.service import wait_for_follow_up
from stressor.load.run.watch.terminal import RunFollower
from stressor.measure.report.results.phases import evaluate_phases
from stressor.safety.cluster.reservation import Reservation, derive_follow_up_name
from tests.support import journals
from tests.support.journals import build_passed_run, encode_journal

SUITE = """\
suite: demo
follow_up: true
phases:
  - {name: memory, kind: memory, placement: {nodes: [node1]}, hold: 5s, deadline: 40s, params: {bytes: 32MiB}}
  - {name: soak, kind: soak, stands_on: [memory], placement: {nodes: [node1]}, hold: 5s, deadline: 40s}
"""
INVENTORY = """\
all:
  vars: {stressor_cluster: lab, stressor_kubeconfig: kubeconfig, ansible_ssh_private_key_file: key}
  children:
    control_plane:
      hosts:
        cp1: {ansible_host: 192.0.2.11, etcd_metrics_url: "http://127.0.0.1:2381/metrics"}
    workers:
      hosts:
        node1: {ansible_host: 192.0.2.21}
"""
MEMORY = PhaseResult("memory", "memory", Verdict.PASS, "32 MiB held")
WAITING = PhaseResult("soak", "soak", Verdict.UNKNOWN, NOT_RUN)
SOAK = PhaseResult("soak", "soak", Verdict.PASS, "no drift")


@pytest.fixture
def source(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PlanSource]:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    (tmp_path / "demo.yaml").write_text(SUITE)
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    monkeypatch.setenv("HOME", str(tmp_path))
    options = RunOptions(str(tmp_path / "inventory.yaml"), "image")
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    yield load_plan_source(tmp_path / "demo.yaml", options, {"STRESSOR_CONFIG": "/dev/null"})
    for number, handler in handlers.items():
        signal.signal(number, handler)


def build_outcome(source: PlanSource, run: str, code: int, *phases: PhaseResult) -> service.RunOutcome:
    request = factory.RunRequest(replace(source.plan, run=run), source.inventory, None, {}, 0.5, "", None)  # type: ignore[arg-type]
    return service.RunOutcome(request, source, Finish(code, f"summary of {run}"), None, phases, None)


@dataclass
class FakeRuns:
    """Replaces each run with the next prepared outcome or refusal."""

    monkeypatch: pytest.MonkeyPatch
    started: list[RunContext] = field(default_factory=list)
    written: list[str] = field(default_factory=list)

    def invoke(self, *outcomes: service.RunOutcome | Refused) -> Result:
        def run_once(context: RunContext, _screen: object) -> service.RunOutcome:
            outcome = outcomes[len(self.started)]
            self.started.append(context)
            if isinstance(outcome, Refused):
                raise outcome
            return outcome

        screen = SimpleNamespace(write=self.written.append, drain=lambda: None)
        self.monkeypatch.setattr(service, "_run_once", run_once)
        self.monkeypatch.setattr(service, "NonBlockingStream", lambda _: screen)
        self.monkeypatch.setattr(
            "stressor.load.run.final_summary.run_subcommand", lambda *_, grace_s: SubcommandResult(1, b"")
        )
        return CliRunner().invoke(cli.run, ["smoke"])


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch) -> FakeRuns:
    return FakeRuns(monkeypatch)


def test_both_runs_end_in_one_verdict(source: PlanSource, runs: FakeRuns) -> None:
    second = build_outcome(restrict_to_phases(source, ("soak",)), "r2", 0, SOAK)
    assert runs.invoke(build_outcome(source, "r1", 6, MEMORY, WAITING), second).exit_code == 0
    assert [(context.options.resume, context.follows) for context in runs.started] == [(None, None), ("r1", "r1")]
    output = "".join(runs.written)
    assert output.count("VERDICT") == 1
    assert f"{MEMORY.phase}: PASS, {SOAK.phase}: PASS" in output


@pytest.mark.parametrize("code", [98, 99, 130, 143, 3])
def test_i3_no_follow_up_after_a_stop(source: PlanSource, runs: FakeRuns, code: int) -> None:
    assert runs.invoke(build_outcome(source, "r1", code, MEMORY, WAITING)).exit_code == code
    assert len(runs.started) == 1


def test_i3_no_follow_up_after_a_signal_that_came_after_the_load(source: PlanSource, runs: FakeRuns) -> None:
    first = build_outcome(source, "r1", 6, MEMORY, WAITING)
    first.request.events.put(ev.StopRequested(9.0, StopReason.TERMINATED, "SIGTERM"))
    assert runs.invoke(first).exit_code == 6
    assert len(runs.started) == 1


def test_no_follow_up_without_the_key_or_from_a_saved_plan(source: PlanSource) -> None:
    assert follow_up.is_follow_up_due(source.plan, source, 6, (MEMORY, WAITING))
    for other in (replace(source, is_saved_plan=True), replace(source, suite=replace(source.suite, follow_up=False))):
        assert not follow_up.is_follow_up_due(other.plan, other, 6, (MEMORY, WAITING))
        assert follow_up.plan_reservation("r1", other) is None


def test_refused_follow_up_keeps_the_first_verdict(source: PlanSource, runs: FakeRuns) -> None:
    refusal = Refused("REFUSED: an abort reached node1", code="follow-up-aborted")
    assert runs.invoke(build_outcome(source, "r1", 6, MEMORY, WAITING), refusal).exit_code == 6
    output = " ".join("".join(runs.written).split())
    assert "the follow-up run was not started: an abort reached node1" in output
    assert "VERDICT UNKNOWN exit code 6 RUN r1" in output


def test_max_duration_covers_both_runs(source: PlanSource) -> None:
    follow_up.enforce_chain_duration(replace(source, max_duration_s=3 * source.plan.deadline_s))
    with pytest.raises(Refused, match="with the follow-up run"):
        follow_up.enforce_chain_duration(replace(source, max_duration_s=source.plan.deadline_s))


def write_journal(state: Path, run: str, items: list[journals.Item]) -> Path:
    path = get_journal_path(state, run)
    path.parent.mkdir(parents=True)
    path.write_bytes(journals.encode_journal(items).replace(journals.HEADER.run.encode(), run.encode()))
    return path


def test_watch_continues_with_the_follow_up(source: PlanSource, tmp_path: Path) -> None:
    plan = replace(journals.PLAN, deferred=source.plan.deferred)
    items = [(at_s, kind, plan if kind == "note.Plan" else data) for at_s, kind, data in journals.build_passed_run()]
    first = RunFollower(write_journal(tmp_path, "r1", items))
    first.poll_journal()
    assert wait_for_follow_up(first) is None, "the run's process has ended"
    path = write_journal(tmp_path, derive_follow_up_name("r1"), journals.build_passed_run())
    later = wait_for_follow_up(first)
    assert later is not None
    assert (later.path, wait_for_follow_up(later)) == (path, None)


def test_resume_of_a_completed_chain_repeats_its_result(source: PlanSource, tmp_path: Path) -> None:
    last = derive_follow_up_name("r1")
    continued = (0.0, "note.Continued", ResumedRun("r1", (MEMORY,), (), ()))
    write_journal(tmp_path, "r1", journals.build_passed_run())
    write_journal(tmp_path, last, [continued, *journals.build_passed_run()])
    for run in ("r1", last):
        args = [source.path, "--inventory", source.inventory_path, "--image", "image", "--resume", run, "-o", "json"]
        result = CliRunner().invoke(cli.run, args, env={"STRESSOR_CONFIG": "/dev/null"})
        assert (result.exit_code, json.loads(result.stdout)["run"]) == (0, last)
        assert "Nothing was started" in result.stderr


def test_i3_no_follow_up_after_ctrl_c_during_defragmentation(
    source: PlanSource, runs: FakeRuns, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = build_outcome(source, "r1", 6, MEMORY, WAITING)
    monkeypatch.setattr(factory, "run_subcommand", lambda *_: SubcommandResult(130, b"", interrupted=True))
    first.request.run_child(("stressor", "etcd", "defrag"), 1.0, print)
    assert runs.invoke(first).exit_code == 6
    assert len(runs.started) == 1


def record_releases(runs: FakeRuns) -> list[str]:
    """Return a list that receives the output so far, each time that a reservation is released."""
    outputs = list[str]()
    runs.monkeypatch.setattr(follow_up, "release_reservation", lambda _: outputs.append("".join(runs.written)))
    return outputs


@pytest.mark.parametrize("is_stopped", [False, True])
def test_i3_stop_after_the_load_cancels_the_nightly_rerun(source: PlanSource, runs: FakeRuns, is_stopped: bool) -> None:
    runs.monkeypatch.setenv(follow_up.RESERVE_VARIABLE, "1")
    releases, first = record_releases(runs), build_outcome(source, "r1", 0, MEMORY, SOAK)
    if is_stopped:
        first.request.events.put(ev.StopRequested(9.0, StopReason.TERMINATED, "SIGTERM"))
    assert runs.invoke(first).exit_code == 0
    assert len(releases) == is_stopped


def test_verdict_of_a_stopped_run_does_not_wait_for_the_release(source: PlanSource, runs: FakeRuns) -> None:
    releases = record_releases(runs)
    runs.invoke(build_outcome(source, "r1", 99))
    assert ["VERDICT" in output for output in releases] == [True]


def test_i11_reservation_is_unverified_without_threads(source: PlanSource, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse_thread(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse_thread)
    reservation = Reservation("r1", source.inventory.hosts)
    reservation.release()
    with pytest.raises(Refused, match="missing or unreadable"):
        reservation.verify()


@pytest.mark.parametrize("code", [1, 98, 143])
def test_i12_summary_without_a_report_shows_the_misses(source, monkeypatch, code):
    def run_once(options, _screen):
        options.notifier.begin_run(replace(journals.HEADER, run="r1", anchor_unix_s=3600.0), 60.0)
        window = ProbeWindow("cp-b", ProbeVerb.WRITE, 5.0, 6.0, (), errors=6, first_error="HTTP 500")
        options.notifier.requests.add_windows([window], DEFAULT_OBJECTIVE)
        return build_outcome(source, "r1", code)

    written = []
    screen = SimpleNamespace(write=written.append, drain=lambda: None)
    monkeypatch.setattr(service, "NonBlockingStream", lambda _: screen)
    monkeypatch.setattr(service, "_run_once", run_once)
    monkeypatch.setattr(evaluation, "run_subcommand", lambda *_, **__: pytest.fail("a report was requested"))
    result = CliRunner().invoke(cli.run, ["smoke"])
    summary = " ".join("".join(written).split())
    assert result.exit_code == code
    assert "MISSED 6 failed and 0 slow of 6 API requests" in summary
    assert "01:00:05 UTC for 1 s on cp-b: 6 of 6 writes failed; first error: HTTP 500" in summary


@pytest.mark.parametrize(("is_recorded", "stored"), [(True, ["disk"]), (False, [])])
def test_run_stores_its_results_before_any_follow_up(source, monkeypatch, is_recorded, stored):
    request, finish = factory.RunRequest(source.plan, source.inventory, None, {}, 0.5, "", None), Finish(0, "done")
    journal = service.get_journal_path(service.get_state_dir(os.environ), source.plan.run)
    journal.parent.mkdir(parents=True)
    journal.write_bytes(encode_journal(build_passed_run()))
    phases = (PhaseResult("disk", "disk", Verdict.PASS, "as evaluated"),)
    monkeypatch.setattr(service, "prepare_request", lambda *_: (request, source))
    monkeypatch.setattr(service, "_start_logging", lambda _: contextlib.nullcontext())
    monkeypatch.setattr(service, "_execute_with_display", lambda *_, **__: (finish, None))
    monkeypatch.setattr(service, "evaluate_run", lambda *_, **__: (finish, phases, None))
    monkeypatch.setattr(service, "record_verdict", lambda *_: is_recorded)
    service._run_once(RunContext(Path("smoke"), RunOptions(plain=True)), io.StringIO())
    shown = evaluate_phases(read_journal(journal))
    assert [phase.phase for phase in shown if phase.measured == "as evaluated"] == stored
