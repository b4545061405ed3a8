"""The etcd quorum check after a run, driven by events of the real controller."""

import json
import queue
import sys
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.common.clock import BootClock
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.outcomes import HostState, StopReason
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Sample
from stressor.engine.controller import events as ev
from stressor.engine.controller.effects import Finish
from stressor.engine.controller.events import EventQueue
from stressor.engine.controller.quorum import HAS_LEADER_SIGNAL, WAL_FSYNC_SIGNAL
from stressor.engine.journal.reader import JournalHeader, read_journal
from stressor.engine.journal.writer import JournalWriter
from stressor.lab.simulation.scenarios import HOSTS, make_plan
from stressor.load.run import execution
from stressor.load.run import factory as run_factory
from stressor.load.run.child_output import RecoverOutput
from stressor.load.run.post_run import EtcdHealthObserver, PostRunRecovery, build_recover_command, summarize_recovery
from stressor.load.run.subcommand import SubcommandResult, run_subcommand
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import RecoveryFact
from stressor.safety.etcd.cli.recover import recover as verb
from tests.support.child_process import run_isolated
from tests.support.controller_scenario import ControllerScenario

PLANE = frozenset({Role.CONTROL_PLANE})
MEMBERS = tuple(Host(name, (Route("127.0.0.1", 1),), PLANE) for name in HOSTS)
INVENTORY = Inventory("c", MEMBERS, recover_unattended=True)
PLAN = make_plan(periods_s={"fsync_p99_s": 1.0, "load_1m": 1.0, HAS_LEADER_SIGNAL: 2.0, WAL_FSYNC_SIGNAL: 2.0})
RECOVERED = {
    "verdict": "recovered",
    "exit_code": 0,
    "next_command": "",
    "members": {"cp": "healthy"},
    "performed": [{"plan": {"rung": "R2", "hosts": ["n1", "n2"]}, "whole": True}],
    "text": "VERDICT  recovered\n",
}


@dataclass(slots=True)
class ObservedStory(ControllerScenario):
    """A controller run whose events also reach a RunObserver."""

    observer: EtcdHealthObserver = field(default_factory=EtcdHealthObserver)

    def send_events(self, *events: ev.Event) -> ObservedStory:
        for event in events:
            ControllerScenario.send_events(self, event)
            self.observer.record_event(event, self.last_effects)
        return self

    def report_leaders(self, value: float | None, *, at_s: float | None = None) -> ObservedStory:
        """Send each member's has_leader sample and a completed write."""
        at_s = self.at_s if at_s is None else at_s
        for host in HOSTS:
            for signal, sample_value in ((HAS_LEADER_SIGNAL, value), (WAL_FSYNC_SIGNAL, 0.002)):
                self.send_events(ev.SampleTaken(self.at_s, Sample(at_s, signal, host, sample_value)))
        return self

    def finish_run(self, state: HostState = HostState.CLEAN) -> Finish:
        """Send the proofs and the cleanup, and return the final effect."""
        self.report_proofs("cp", "n1").report_proofs("n2", state=state)
        while not (self.last_effects and isinstance(self.last_effects[-1], Finish)):
            self.tick()
            self.send_events(ev.CleanupDone(self.at_s, True, ""))
        return self.last_effects[-1]


def run_until_breach(plan: Plan = PLAN) -> ObservedStory:
    scenario = ObservedStory(plan)
    scenario.advance_to_loading()
    scenario.send_sample(0.5)
    return scenario


@dataclass(slots=True)
class RecoveryHarness:
    """Fakes the run's journal, its screen and the child process."""

    result: SubcommandResult = field(default_factory=lambda: SubcommandResult(0, json.dumps(RECOVERED).encode()))
    started: list[tuple[str, ...]] = field(default_factory=list)
    notes: list[tuple[str, dict[str, Any]]] = field(default_factory=list)
    screen: list[str] = field(default_factory=list)

    def run_child(self, argv: tuple[str, ...], limit_s: float, on_line: Callable[[str], None]) -> SubcommandResult:
        del limit_s
        self.started.append(argv)
        on_line("R2  revive members: n1, n2")
        return self.result

    def check_quorum(self, scenario: ObservedStory, finish: Finish, **changes: object) -> RecoveryFact | None:
        note = lambda kind, data: self.notes.append((kind, dict(data)))  # noqa: E731
        plain = PostRunRecovery(
            scenario.plan,
            INVENTORY,
            lambda: scenario.at_s,
            note,
            self.screen.append,
            self.screen.append,
            run_child=self.run_child,
        )
        return replace(plain, **changes).check_quorum(finish, scenario.observer)  # type: ignore[arg-type]


def test_lost_quorum_is_only_diagnosed_by_default() -> None:
    scenario, harness = run_until_breach().report_leaders(0.0), RecoveryHarness()
    document = {**RECOVERED, "verdict": "plan for R2, nothing was done", "performed": []}
    document["next_command"] = "stressor recover --cluster c --confirm c"
    harness.result = SubcommandResult(0, json.dumps(document).encode())
    finish = scenario.finish_run()
    assert finish.exit_code == 99
    fact = harness.check_quorum(scenario.report_leaders(0.0), finish)
    assert fact is not None
    assert (fact.quorum, fact.budget_s) == ("lost", None)
    assert fact.next_command == "stressor recover --cluster c --confirm c"
    (argv,) = harness.started
    assert "--confirm" not in argv
    assert "VERDICT  recovered" in harness.screen[-1]


def test_quorum_is_left_to_the_provider_in_workers_only_mode() -> None:
    scenario, harness = run_until_breach(replace(PLAN, workers_only=True)), RecoveryHarness()
    assert harness.check_quorum(scenario, scenario.finish_run()) is None
    assert (harness.started, harness.notes) == ([], [])
    assert "the provider runs this cluster's etcd" in harness.screen[0]


def test_allowed_recovery_runs_and_is_journaled() -> None:
    scenario, harness = run_until_breach(replace(PLAN, recover_s=600.0)), RecoveryHarness()
    finish = scenario.finish_run()
    fact = harness.check_quorum(scenario.report_leaders(0.0), finish)
    assert fact is not None
    assert (fact.verdict, fact.exit_code, fact.levels) == ("recovered", 0, ("R2 n1, n2: done",))
    assert fact.next_command == ""
    assert "--confirm" in harness.started[0]
    kinds = [kind for kind, _ in harness.notes]
    assert kinds == ["note.RecoveryBegun", "note.RecoveryTold", "note.RecoveryEnded"]
    assert harness.notes[0][1]["budget_s"] == 600.0
    assert harness.notes[1][1] == {"text": "R2  revive members: n1, n2"}


def test_cluster_without_unattended_recovery_is_only_diagnosed() -> None:
    scenario, harness = run_until_breach(replace(PLAN, recover_s=600.0)), RecoveryHarness()
    finish = scenario.finish_run()
    harness.check_quorum(scenario.report_leaders(0.0), finish, inventory=Inventory("c", MEMBERS))
    assert "--confirm" not in harness.started[0]


def test_i4_unknown_quorum_is_diagnosed() -> None:
    scenario, harness = run_until_breach(), RecoveryHarness()
    finish = scenario.finish_run()
    fact = harness.check_quorum(scenario, finish)
    assert fact is not None
    assert fact.quorum == "unknown"
    assert harness.started
    assert "quorum unknown: cp, n1, n2 not responding" in harness.screen


def test_no_action_with_quorum_or_without_stop() -> None:
    scenario, harness = run_until_breach(), RecoveryHarness()
    finish = scenario.finish_run()
    assert harness.check_quorum(scenario.report_leaders(1.0), finish) is None
    refused = ObservedStory(PLAN)
    assert harness.check_quorum(refused, Finish(3, "nothing was started")) is None
    assert (harness.started, harness.notes) == ([], [])


@pytest.mark.parametrize("reason", ["Ctrl-C", "afterwards", "abort", "disk", "alive"])
def test_recovery_is_left_to_the_operator(reason: str) -> None:
    """When load may be alive, an operator is present, or the local disk hangs."""
    scenario, harness = run_until_breach(replace(PLAN, recover_s=600.0)), RecoveryHarness()
    if reason == "Ctrl-C":
        scenario = ObservedStory(PLAN)
        scenario.advance_to_loading()
        scenario.send_events(ev.StopRequested(scenario.at_s, StopReason.OPERATOR, "Ctrl-C"))
    finish = scenario.finish_run(HostState.UNREACHABLE if reason == "alive" else HostState.CLEAN)
    late = {"afterwards": StopReason.OPERATOR, "abort": StopReason.ABORTED_ELSEWHERE}
    if reason in late:
        scenario.observer.record_event(ev.StopRequested(scenario.at_s, late[reason], ""), ())
    assert finish.exit_code == {"Ctrl-C": 130, "alive": 98}.get(reason, 99)
    fact = harness.check_quorum(scenario.report_leaders(0.0), finish, disk_hangs=reason == "disk")
    assert fact is not None
    assert harness.started == []
    assert fact.verdict.startswith("not checked: ")
    assert fact.next_command == "stressor diagnose --cluster c"
    assert fact.budget_s is None


@pytest.mark.parametrize("error", [OSError("no process"), RuntimeError("no thread"), KeyError(1)])
def test_child_failure_is_reported_and_not_raised(error: Exception) -> None:
    def fail(*_: object) -> SubcommandResult:
        raise error

    scenario, harness = run_until_breach(), RecoveryHarness()
    finish = scenario.finish_run()
    fact = harness.check_quorum(scenario, finish, run_child=fail)
    assert fact is not None
    assert type(error).__name__ in fact.verdict
    assert fact.next_command == "stressor recover --cluster c"


def test_i7_recovery_never_goes_beyond_r4() -> None:
    """The real command parses the arguments. R5 needs --yes, and R6 needs --majority-gone."""
    for budget_s, hold_s in ((None, 300.0), (180.0, 60.0), (600.0, 200.0), (3600.0, 300.0)):
        argv = build_recover_command("c", budget_s)
        assert argv[:4] == (sys.executable, "-m", "stressor", "recover")
        given = verb.make_context("recover", list(argv[4:])).params
        assert (given["cluster"], given["confirm"]) == ("c", None if budget_s is None else "c")
        beyond = [given[name] for name in ("yes", "majority_gone", "without")]
        assert not any(beyond)
        assert given["hold"] == hold_s
        assert budget_s is None or given["budget"] + given["hold"] == budget_s


@pytest.mark.parametrize(
    ("result", "verdict"),
    [
        (SubcommandResult(5, b"", "stressor: another recovery of c runs"), "stressor: another recovery of c runs"),
        (SubcommandResult(130, b"", "run the command again", interrupted=True), "interrupted"),
        (SubcommandResult(None, b'{"verdict": "re'), "no output"),
    ],
)
def test_last_line_is_the_verdict_without_json_output(result: SubcommandResult, verdict: str) -> None:
    record = summarize_recovery(result, RecoverOutput())
    assert (record["verdict"], record["exit_code"]) == (verdict, result.exit_code)
    assert "next_command" not in record


@pytest.mark.slow
def test_real_recover_command_output_is_parsed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With unreachable hosts, the diagnosis ends with a reason and a next command."""
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, MEMBERS[:1]))
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    scenario, harness = run_until_breach(), RecoveryHarness()
    finish = scenario.finish_run()
    fact = harness.check_quorum(scenario, finish, run_child=run_subcommand)
    assert fact is not None
    assert (fact.exit_code, fact.verdict) == (3, "refused, nothing was done")
    assert fact.members == ("cp: unknown",)
    assert fact.next_command.endswith("stressor diagnose --cluster c")
    assert "cp is unreachable: key_unknown" in harness.screen[-1]


@pytest.mark.slow
def test_run_does_not_import_recovery_modules(tmp_path: Path) -> None:
    code = """
import sys
import stressor.load.run.cli
import importlib
names = ["stressor.safety.etcd." + name for name in ("recover.service", "recover.executor", "diagnose.rules")]
print([name for name in names if name in sys.modules])
for name in names:
    importlib.import_module(name)
"""
    done = run_isolated(sys.executable, "-c", code, state=tmp_path)
    assert (done.returncode, done.stdout) == (0, "[]\n"), done.stderr


class RecordingScreen:
    def __init__(self) -> None:
        self.text = ""

    def write(self, text: str, /) -> None:
        self.text += text

    def flush(self) -> None:
        """Nothing is buffered."""


@pytest.mark.slow
def test_late_ctrl_c_skips_recovery_and_closes_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, MEMBERS))
    entry = lifeline.RunEntry("r1", 1.0, 2.0, "/j", "stressor-r1", None, HOSTS)
    path = lifeline.record_run(tmp_path, "c", entry)
    scenario, screen, clock = run_until_breach(replace(PLAN, recover_s=600.0)), RecordingScreen(), BootClock.start()
    finish = scenario.finish_run()
    events: EventQueue = queue.SimpleQueue()
    events.put(ev.StopRequested(1.0, StopReason.OPERATOR, "Ctrl-C"))
    api: Any = None
    request = run_factory.RunRequest(
        scenario.plan, INVENTORY, api, {}, 0.5, "", screen, events=events, observer=scenario.observer
    )
    header = JournalHeader("r1", "c", "s", clock.unix_s(), clock.anchor_s, "ops", "desk", (), "", 1)
    journal = JournalWriter(tmp_path / "journal.jsonl", header, clock=clock.now_s)
    fact = execution._check_etcd_after_run(request, clock, journal, finish)
    assert journal.close(5.0)
    assert fact is not None
    assert fact.verdict == "not checked: an operator stopped the run"
    assert lifeline.read_lifeline(path).open_runs == ()
    assert build_report(read_journal(tmp_path / "journal.jsonl")).recovery == fact
