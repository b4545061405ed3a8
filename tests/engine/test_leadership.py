"""Leader transfers on hosts with a scripted etcdctl."""

import json
import queue
import threading
from dataclasses import dataclass, field

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.leadership import ORDER_S
from stressor.engine.etcdctl import Etcdctl
from stressor.engine.leadership import LOOKING_S, Leadership
from stressor.model import Host
from stressor.remote.base import CommandOutcome, Completed, Remote, TimedOut
from stressor.testing.clock import ManualClock
from stressor.testing.remote import Command, FakeFault, FakeHost, FakeRemote

MEMBERS = ("n1", "n2", "n3")
ID = {"n1": 0xA1, "n2": 0xA2, "n3": 0xFFFFFFFFFFFFFFA3}


class Written:
    def sync(self, timeout_s: float) -> bool:
        return True


class Late:
    def sync(self, timeout_s: float) -> bool:
        return False


class Unhurried(threading.Event):
    def wait(self, timeout: float | None = None) -> bool:
        return self.is_set()


@dataclass(slots=True)
class Etcd:
    """Three members that follow `leader`, except those in `divergent`. `refusal` is the error for a transfer.
    `transfers` records each request with its host. Every command takes one second."""

    leader: str = "n2"
    astray: dict[str, int] = field(default_factory=dict)
    deaf: bool = False
    refusal: str = ""
    asked: list[tuple[str, str]] = field(default_factory=list)
    unfit: dict[str, dict[str, object]] = field(default_factory=dict)
    clock: ManualClock = field(default_factory=ManualClock)
    halted: threading.Event = field(default_factory=Unhurried)
    hosts: dict[str, FakeHost] = field(init=False)

    def __post_init__(self) -> None:
        self.hosts = {name: FakeHost(Host(name, ()), {("env",): self._command(name)}) for name in MEMBERS}

    def _command(self, name: str) -> Command:
        def run(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
            self.clock.advance(1.0)
            return self._move(name, argv[-1]) if "move-leader" in argv else self._status(name)

        return run

    def _status(self, name: str) -> CommandOutcome:
        status = {
            "header": {"member_id": ID[name]},
            "leader": self.astray.get(name, ID[self.leader]),
            **self.unfit.get(name, {}),
        }
        rows = [{"Endpoint": "https://127.0.0.1:2379", "Status": status}]
        return Completed(0, json.dumps(rows).encode(), b"", 0.1)

    def _move(self, name: str, target: str) -> CommandOutcome:
        self.asked.append((name, target))
        if self.refusal:
            return Completed(1, b"", f"warning\nError: {self.refusal}\n".encode(), 0.1)
        if not self.deaf:
            self.leader = next(one for one in MEMBERS if f"{ID[one]:x}" == target)
        return Completed(0, b"{}", b"", 0.1)

    def connect(self, host: Host) -> Remote:
        return FakeRemote(self.hosts[host.name])

    def told(self, to: str, journal: Written | Late | None = None) -> ev.LeaderMoved:
        """Request a transfer at time 0 and return its result."""
        events = queue.SimpleQueue[ev.Event]()
        ctls = {name: Etcdctl(host.host, ("etcdctl",)) for name, host in self.hosts.items()}
        known = (self.clock, events, journal or Written(), ctls, self.connect, self.halted)
        Leadership(*known).move(fx.MoveLeader(to, 0.0))
        event = events.get(timeout=30.0)
        assert isinstance(event, ev.LeaderMoved)
        assert event.to == to
        return event


def test_the_leader_itself_is_asked_and_all_members_have_to_say_so() -> None:
    etcd = Etcd()
    event = etcd.told("n3")
    assert (event.was, event.now, event.problem) == ("n2", "n3", "")
    assert etcd.asked == [("n2", "ffffffffffffffa3")]


def test_nothing_is_asked_for_where_it_leads_already() -> None:
    etcd = Etcd()
    event = etcd.told("n2")
    assert (event.was, event.now, event.problem, etcd.asked) == ("n2", "n2", "", [])


def test_a_refusal_is_told_in_etcds_own_words() -> None:
    etcd = Etcd(refusal="etcdserver: bad leader transferee")
    event = etcd.told("n1")
    assert (event.was, event.now) == ("n2", "n2")
    assert event.problem == "refused: Error: etcdserver: bad leader transferee"


@pytest.mark.parametrize(
    ("status_fields", "reason"),
    [
        ({"isLearner": True}, "it is a learner, and has no vote"),
        ({"errors": ["memberID:161 alarm:CORRUPT "]}, "memberID:161 alarm:CORRUPT"),
    ],
)
def test_a_member_that_should_not_lead_is_not_made_to(said: dict[str, object], why: str) -> None:
    etcd = Etcd(unfit={"n1": said})
    event = etcd.told("n1")
    assert (event.was, event.now, event.problem) == ("n2", "n2", f"it cannot become leader: {why}")
    assert etcd.asked == []
    assert Etcd(unfit={"n1": said}).told("n3").now == "n3"


def test_i4_a_request_that_was_answered_moved_nobody() -> None:
    etcd = Etcd(deaf=True)
    event = etcd.told("n1")
    assert (event.now, event.problem) == ("n2", "it did not become leader")
    assert LOOKING_S < event.at_s < LOOKING_S + 5.0
    assert len(etcd.asked) == 1


@pytest.mark.parametrize(
    ("divergent", "reason"),
    [
        ({"n3": 0}, "the members disagree on the leader"),
        ({"n3": ID["n3"]}, "the members disagree on the leader"),
        (dict.fromkeys(MEMBERS, 0), "the leader is not a known member"),
        (dict.fromkeys(MEMBERS, 7), "the leader is not a known member"),
    ],
)
def test_i4_without_one_leader_by_the_word_of_all_nothing_is_moved(astray: dict[str, int], why: str) -> None:
    etcd = Etcd(astray=astray)
    event = etcd.told("n1")
    assert (event.was, event.now, event.problem, etcd.asked) == (None, None, why, [])


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.LYING])
def test_i4_a_silent_member_may_have_another_leader(fault: FakeFault) -> None:
    etcd = Etcd()
    etcd.hosts["n3"].fault = fault
    event = etcd.told("n1")
    assert (event.was, event.problem) == (None, "etcd on n3 does not answer")
    assert etcd.asked == []


def test_i3_after_a_stop_nothing_is_asked_for() -> None:
    etcd = Etcd()
    etcd.halted.set()
    assert etcd.told("n1").problem == "the run was stopped"
    assert etcd.asked == []


def test_i8_nothing_moves_before_the_journal_is_on_disk() -> None:
    etcd = Etcd()
    assert etcd.told("n1", Late()).problem == "the journal could not be synced to disk"
    assert etcd.asked == []


def test_an_old_order_is_void() -> None:
    """For example, after a laptop was suspended."""
    etcd = Etcd()
    etcd.clock.advance(ORDER_S)
    assert etcd.told("n1").problem == "the request is 13 s old (limit 10 s)"
    assert etcd.asked == []


def test_a_request_without_an_answer_may_have_moved_it() -> None:
    etcd = Etcd()
    answered = etcd.hosts["n2"].commands[("env",)]
    assert callable(answered)

    def hangs(argv: tuple[str, ...], stdin: bytes) -> CommandOutcome:
        outcome = answered(argv, stdin)
        return TimedOut("n2", 8.0) if "move-leader" in argv else outcome

    etcd.hosts["n2"].commands = {("env",): hangs}
    event = etcd.told("n1")
    assert (event.was, event.now, event.problem) == ("n2", "n1", "")
