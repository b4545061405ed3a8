"""The etcd quorum check after a run, driven by events of the real controller."""

import json
import queue
import sys
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from stressor import lifeline
from stressor.cli import wiring
from stressor.cli.aftercare import Aftercare, Witness, argv_of, outcome
from stressor.cli.errand import Said, follow
from stressor.cli.recover import recover as verb
from stressor.core import events as ev
from stressor.core.effects import Finish
from stressor.core.quorum import LEADER, WRITES
from stressor.engine.clock import BootClock
from stressor.engine.loop import EventQueue
from stressor.journal import Header, JournalWriter
from stressor.journal import read as read_journal
from stressor.lifeline import Lifeline
from stressor.model import Host, HostState, Inventory, Plan, Role, Route, Sample, StopReason
from stressor.report.facts import RecoveryFact
from stressor.report.fold import fold
from stressor.testing.story import HOSTS, Story, a_plan
from tests.cli.child import run

PLANE = frozenset({Role.CONTROL_PLANE})
MEMBERS = tuple(Host(name, (Route("127.0.0.1", 1),), PLANE) for name in HOSTS)
SITE = Inventory("c", MEMBERS, recover_unattended=True)
PLAN = a_plan(periods_s={"fsync_p99_s": 1.0, "load_1m": 1.0, LEADER: 2.0, WRITES: 2.0})
RECOVERED = {
    "verdict": "recovered",
    "exit_code": 0,
    "next_command": "",
    "members": {"cp": "healthy"},
    "performed": [{"plan": {"rung": "R2", "hosts": ["n1", "n2"]}, "whole": True}],
    "text": "VERDICT  recovered\n",
}


@dataclass(slots=True)
class Seen(Story):
    """A controller run whose events also reach a RunObserver."""

    witness: Witness = field(default_factory=Witness)

    def tell(self, *events: ev.Event) -> "Seen":
        for event in events:
            Story.tell(self, event)
            self.witness.see(event, self.last)
        return self

    def leaders(self, value: float | None, *, at_s: float | None = None) -> "Seen":
        """Send each member's has_leader sample and a completed write."""
        at_s = self.at_s if at_s is None else at_s
        for host in HOSTS:
            for signal, said in ((LEADER, value), (WRITES, 0.002)):
                self.tell(ev.SampleTaken(self.at_s, Sample(at_s, signal, host, said)))
        return self

    def end(self, state: HostState = HostState.CLEAN) -> Finish:
        """Send the proofs and the cleanup, and return the final effect."""
        self.proven("cp", "n1").proven("n2", state=state)
        while not (self.last and isinstance(self.last[-1], Finish)):
            self.tick()
            self.tell(ev.CleanupDone(self.at_s, True, ""))
        return self.last[-1]


def breached(plan: Plan = PLAN) -> Seen:
    story = Seen(plan)
    story.to_loading()
    story.sample(0.5)
    return story


@dataclass(slots=True)
class Desk:
    """Fakes the run's journal, its screen and the child process."""

    said: Said = field(default_factory=lambda: Said(0, json.dumps(RECOVERED).encode()))
    started: list[tuple[str, ...]] = field(default_factory=list)
    notes: list[tuple[str, dict[str, Any]]] = field(default_factory=list)
    screen: list[str] = field(default_factory=list)

    def follow(self, argv: tuple[str, ...], limit_s: float, hear: Callable[[str], None]) -> Said:
        del limit_s
        self.started.append(argv)
        hear("R2  revive members: n1, n2")
        return self.said

    def attend(self, story: Seen, finish: Finish, **changes: object) -> RecoveryFact | None:
        note = lambda kind, data: self.notes.append((kind, dict(data)))  # noqa: E731
        plain = Aftercare(
            story.plan,
            SITE,
            lambda: story.at_s,
            note,
            self.screen.append,
            self.screen.append,
            follow=self.follow,
        )
        return replace(plain, **changes).attend(finish, story.witness)  # type: ignore[arg-type]


def test_a_breach_without_a_quorum_looks_and_changes_nothing() -> None:
    story, desk = breached().leaders(0.0), Desk()
    shown = {**RECOVERED, "verdict": "plan for R2, nothing was done", "performed": []}
    shown["next_command"] = "stressor recover --cluster c --confirm c"
    desk.said = Said(0, json.dumps(shown).encode())
    finish = story.end()
    assert finish.exit_code == 99
    fact = desk.attend(story.leaders(0.0), finish)
    assert fact is not None
    assert (fact.quorum, fact.budget_s) == ("lost", None)
    assert fact.next_command == "stressor recover --cluster c --confirm c"
    (argv,) = desk.started
    assert "--confirm" not in argv
    assert "VERDICT  recovered" in desk.screen[-1]


def test_allowed_to_it_recovers_and_journals_start_rungs_and_outcome() -> None:
    story, desk = breached(replace(PLAN, recover_s=600.0)), Desk()
    finish = story.end()
    fact = desk.attend(story.leaders(0.0), finish)
    assert fact is not None
    assert (fact.verdict, fact.exit_code, fact.rungs) == ("recovered", 0, ("R2 n1, n2: done",))
    assert fact.next_command == ""
    assert "--confirm" in desk.started[0]
    kinds = [kind for kind, _ in desk.notes]
    assert kinds == ["note.RecoveryBegun", "note.RecoveryTold", "note.RecoveryEnded"]
    assert desk.notes[0][1]["budget_s"] == 600.0
    assert desk.notes[1][1] == {"text": "R2  revive members: n1, n2"}


def test_a_cluster_that_is_not_marked_is_only_looked_at() -> None:
    story, desk = breached(replace(PLAN, recover_s=600.0)), Desk()
    finish = story.end()
    desk.attend(story.leaders(0.0), finish, inventory=Inventory("c", MEMBERS))
    assert "--confirm" not in desk.started[0]


def test_i4_a_quorum_that_nobody_can_tell_is_looked_at() -> None:
    story, desk = breached(), Desk()
    finish = story.end()
    fact = desk.attend(story, finish)
    assert fact is not None
    assert fact.quorum == "unknown"
    assert desk.started
    assert "quorum unknown: cp, n1, n2 not responding" in desk.screen


def test_with_a_quorum_or_without_a_stop_there_is_nothing_to_do() -> None:
    story, desk = breached(), Desk()
    finish = story.end()
    assert desk.attend(story.leaders(1.0), finish) is None
    refused = Seen(PLAN)
    assert desk.attend(refused, Finish(3, "nothing was started")) is None
    assert (desk.started, desk.notes) == ([], [])


@pytest.mark.parametrize("reason", ["Ctrl-C", "afterwards", "abort", "disk", "alive"])
def test_it_is_left_to_people(reason: str) -> None:
    """When load may be alive, an operator is present, or the local disk hangs."""
    story, desk = breached(replace(PLAN, recover_s=600.0)), Desk()
    if reason == "Ctrl-C":
        story = Seen(PLAN)
        story.to_loading()
        story.tell(ev.StopRequested(story.at_s, StopReason.OPERATOR, "Ctrl-C"))
    finish = story.end(HostState.UNREACHABLE if reason == "alive" else HostState.CLEAN)
    late = {"afterwards": StopReason.OPERATOR, "abort": StopReason.ABORTED_ELSEWHERE}
    if reason in late:
        story.witness.see(ev.StopRequested(story.at_s, late[reason], ""), ())
    assert finish.exit_code == {"Ctrl-C": 130, "alive": 98}.get(reason, 99)
    fact = desk.attend(story.leaders(0.0), finish, disk_hangs=reason == "disk")
    assert fact is not None
    assert desk.started == []
    assert fact.verdict.startswith("not checked: ")
    assert fact.next_command == "stressor diagnose --cluster c"
    assert fact.budget_s is None


@pytest.mark.parametrize("error", [OSError("no process"), RuntimeError("no thread"), KeyError(1)])
def test_whatever_fails_is_said_and_raises_nothing(error: Exception) -> None:
    def fail(*_: object) -> Said:
        raise error

    story, desk = breached(), Desk()
    finish = story.end()
    fact = desk.attend(story, finish, follow=fail)
    assert fact is not None
    assert type(error).__name__ in fact.verdict
    assert fact.next_command == "stressor recover --cluster c"


def test_i7_it_never_asks_for_more_than_r4() -> None:
    """The real command parses the arguments. R5 needs --yes, and R6 needs --majority-gone."""
    for budget_s, hold_s in ((None, 300.0), (180.0, 60.0), (600.0, 200.0), (3600.0, 300.0)):
        argv = argv_of("c", budget_s)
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
        (
            Said(5, b"", "stressor: another recovery of c runs"),
            "stressor: another recovery of c runs",
        ),
        (Said(130, b"", "run the command again", interrupted=True), "interrupted"),
        (Said(None, b'{"verdict": "re'), "no output"),
    ],
)
def test_without_an_answer_its_last_words_are_kept(said: Said, verdict: str) -> None:
    kept = outcome(said, {})
    assert (kept["verdict"], kept["exit_code"]) == (verdict, said.exit_code)
    assert "next_command" not in kept


@pytest.mark.slow
def test_the_verb_itself_answers_in_this_way(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With unreachable hosts, the diagnosis ends with a reason and a next command."""
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, MEMBERS[:1]))
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    story, desk = breached(), Desk()
    finish = story.end()
    fact = desk.attend(story, finish, follow=follow)
    assert fact is not None
    assert (fact.exit_code, fact.verdict) == (3, "refused, nothing was done")
    assert fact.members == ("cp: unknown",)
    assert fact.next_command.endswith("stressor diagnose --cluster c")
    assert "cannot be asked" in desk.screen[-1]


@pytest.mark.slow
def test_a_run_imports_nothing_of_a_recovery(tmp_path: Path) -> None:
    code = """
import sys
import stressor.cli.run
names = ("cli.recover", "engine.recover", "engine.recover_crew", "engine.diagnose", "core.recovery")
print([name for name in names if f"stressor.{name}" in sys.modules])
"""
    assert run(sys.executable, "-c", code, state=tmp_path).stdout == "[]\n"


class Paper:
    def __init__(self) -> None:
        self.text = ""

    def write(self, text: str, /) -> None:
        self.text += text

    def flush(self) -> None:
        """Nothing is buffered."""


@pytest.mark.slow
def test_a_ctrl_c_after_the_last_decision_is_heard_and_the_run_noted_as_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, MEMBERS))
    entry = lifeline.RunEntry("r1", 1.0, 2.0, "/j", "stressor-r1", None, HOSTS)
    path = lifeline.record_run(tmp_path, "c", entry)
    story, paper, clock = breached(replace(PLAN, recover_s=600.0)), Paper(), BootClock.start()
    finish = story.end()
    events: EventQueue = queue.SimpleQueue()
    events.put(ev.StopRequested(1.0, StopReason.OPERATOR, "Ctrl-C"))
    nobody: Any = None
    request = wiring.Request(story.plan, SITE, nobody, {}, 0.5, "", paper)
    header = Header("r1", "c", "s", clock.unix_s(), clock.anchor_s, "ops", "desk", (), "", 1)
    journal = JournalWriter(tmp_path / "journal.jsonl", header, clock=clock.now_s)
    fact = wiring._look_after(request, clock, journal, events, story.witness, finish)
    assert journal.close(5.0)
    assert fact is not None
    assert fact.verdict == "not checked: an operator stopped the run"
    assert lifeline.read_lifeline(path).open_runs == ()
    assert fold(read_journal(tmp_path / "journal.jsonl")).recovery == fact
