"""A completed run repeats a cleanup that its paced pods made too slow, and reports the second result."""

from dataclasses import dataclass, field, replace
from types import SimpleNamespace

import pytest

from stressor.base.common.concurrency import DeadlineExceeded
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run import execution
from stressor.load.run.cleanup.cli import cleanup
from stressor.load.run.cleanup.render import format_cleanup_json
from stressor.load.run.cleanup.service import CleanupResult
from stressor.load.run.pacing.slow_cleanup import CleanupObserver
from stressor.load.run.subcommand import SubcommandResult
from stressor.measure.report.builder import build_report
from tests.support.journals import build_event_item, build_journal, build_passed_run

CLEAN = CleanupResult("c", "r1", {"n1": None}, 1, ())
TERMINATING = replace(CLEAN, leftovers=("Namespace /stressor-r1 terminating",))
FAILED = ev.CleanupDone(68.0, False, "LEFT   Namespace /stressor-r1 terminating")


def answer_with(result):
    return SubcommandResult(int(result.exit_code), format_cleanup_json(result).encode())


@dataclass
class EndedRun:
    """A run after its last effect. `answer` is the result or the error of a second cleanup."""

    answer: object = None
    options: list = field(default_factory=list)
    notes: list = field(default_factory=list)
    lines: list = field(default_factory=list)

    def run_child(self, argv, limit_s, _on_line):
        options = cleanup.make_context("cleanup", list(argv[argv.index("cleanup") + 1 :])).params
        assert limit_s > options["timeout"]
        self.options.append(options)
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

    def finish(self, first_cleanup=FAILED, kind="pod_rate", suspend_only=False, was_stop_requested=False):
        observer = CleanupObserver()
        observer.observe_event(None, ev.Tick(30.0, 0.0), (fx.CleanUp(suspend_only),))
        if first_cleanup:
            observer.observe_event(None, first_cleanup, ())
        request = SimpleNamespace(
            plan=make_plan(make_step(kind=kind)),
            cleanup=observer,
            run_child=self.run_child,
            was_stop_requested=lambda: was_stop_requested,
            screen=SimpleNamespace(write=self.lines.append, flush=lambda: None),
            verbose=False,
        )
        journal = SimpleNamespace(append=lambda kind, at_s, data: self.notes.append((at_s, kind, data)))
        clock = SimpleNamespace(now_s=lambda: 200.0, unix_s=lambda: 1e9)
        probe = SimpleNamespace(delete_unused_namespace=lambda: None)
        recorder = SimpleNamespace(journal=journal, clock=clock, record_fact=None)
        execution._clean_up_after_run(request, recorder, probe, fx.Finish(0, ""))
        return self

    def build_report(self):
        failed = build_event_item(FAILED)
        items = [failed if item[1] == failed[1] else item for item in build_passed_run()]
        return build_report(build_journal([*items, *self.notes]))


@pytest.mark.parametrize("first_cleanup", [FAILED, None], ids=["failed", "never-ended"])
def test_second_cleanup_waits_longer_and_replaces_the_first_result(first_cleanup):
    run = EndedRun(answer_with(CLEAN)).finish(first_cleanup)
    (options,) = run.options
    assert (options["timeout"], options["keep_lock"], options["suspend"]) == (300, True, False)
    assert "api    cleaned: CLEAN  nothing of run r1 is left" in run.lines[-1]
    report = run.build_report()
    assert report.cleanup.ok
    assert report.next_command == "stressor report 7f3a"


@pytest.mark.parametrize(
    ("answer", "detail"),
    [
        (answer_with(TERMINATING), "LEFT   Namespace /stressor-r1 terminating; NEXT   stressor cleanup --run r1"),
        (SubcommandResult(3, b"", "stressor: no such run"), "stressor: no such run"),
        (SubcommandResult(None, b"", interrupted=True), "it ended without a result"),
        (OSError("cannot fork"), "OSError cannot fork"),
        (DeadlineExceeded(), "DeadlineExceeded"),
    ],
)
def test_second_cleanup_that_fails_is_reported_and_keeps_the_verdict(answer, detail):
    report = EndedRun(answer).finish().build_report()
    assert (report.cleanup.ok, report.cleanup.detail) == (False, detail)
    assert (report.exit_code, report.next_command) == (0, "stressor cleanup --run 7f3a")


@pytest.mark.parametrize(
    "case",
    [
        {"first_cleanup": replace(FAILED, ok=True)},
        {"kind": "cpu"},
        {"suspend_only": True},
        {"was_stop_requested": True},
    ],
    ids=["cleaned", "few-objects", "stopped", "ctrl-c-during-cleanup"],
)
def test_other_runs_do_not_wait(case):
    run = EndedRun(answer_with(CLEAN)).finish(**case)
    assert (run.options, run.notes, run.lines) == ([], [], [])
