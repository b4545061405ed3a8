"""Leader transfers on hosts with a scripted etcdctl."""

import json
import queue
import threading
from dataclasses import dataclass, field

import pytest

from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.leader_transfer import TRANSFER_EXPIRY_S
from stressor.model import Host
from stressor.run.leader_transfer import CONFIRM_TIMEOUT_S, EtcdLeaderMover
from stressor.ssh.base import CommandOutcome, Completed, Remote, TimedOut
from stressor.workloads.control_plane.etcdctl_driver import Etcdctl
from tests.support.fake_clock import ManualClock
from tests.support.fake_ssh import CommandHandler, FakeFault, FakeHost, FakeRemote

MEMBERS = ("n1", "n2", "n3")
ID = {"n1": 0xA1, "n2": 0xA2, "n3": 0xFFFFFFFFFFFFFFA3}


class HealthyJournal:
    def sync(self, timeout_s: float) -> bool:
        return True


class HungJournal:
    def sync(self, timeout_s: float) -> bool:
        return False


class NonBlockingEvent(threading.Event):
    def wait(self, timeout: float | None = None) -> bool:
        return self.is_set()


@dataclass(slots=True)
class FakeEtcd:
    """Three members that follow `leader`, except those in `divergent`. `refusal` is the error for a transfer.
    `transfers` records each request with its host. Every command takes one second."""

    leader: str = "n2"
    divergent: dict[str, int] = field(default_factory=dict)
    ignores_transfer: bool = False
    refusal: str = ""
    transfers: list[tuple[str, str]] = field(default_factory=list)
    status_overrides: dict[str, dict[str, object]] = field(default_factory=dict)
    clock: ManualClock = field(default_factory=ManualClock)
    halted: threading.Event = field(default_factory=NonBlockingEvent)
    hosts: dict[str, FakeHost] = field(init=False)

    def __post_init__(self) -> None:
        self.hosts = {name: FakeHost(Host(name, ()), {("env",): self._build_handler(name)}) for name in MEMBERS}

    def _build_handler(self, name: str) -> CommandHandler:
        def run(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
            self.clock.advance(1.0)
            return self._answer_move(name, argv[-1]) if "move-leader" in argv else self._answer_status(name)

        return run

    def _answer_status(self, name: str) -> CommandOutcome:
        status = {
            "header": {"member_id": ID[name]},
            "leader": self.divergent.get(name, ID[self.leader]),
            **self.status_overrides.get(name, {}),
        }
        rows = [{"Endpoint": "https://127.0.0.1:2379", "Status": status}]
        return Completed(0, json.dumps(rows).encode(), b"", 0.1)

    def _answer_move(self, name: str, target: str) -> CommandOutcome:
        self.transfers.append((name, target))
        if self.refusal:
            return Completed(1, b"", f"warning\nError: {self.refusal}\n".encode(), 0.1)
        if not self.ignores_transfer:
            self.leader = next(item for item in MEMBERS if f"{ID[item]:x}" == target)
        return Completed(0, b"{}", b"", 0.1)

    def connect(self, host: Host) -> Remote:
        return FakeRemote(self.hosts[host.name])

    def transfer_to(self, to: str, journal: HealthyJournal | HungJournal | None = None) -> ev.LeaderMoved:
        """Request a transfer at time 0 and return its result."""
        events = queue.SimpleQueue[ev.Event]()
        ctls = {name: Etcdctl(host.host, ("etcdctl",)) for name, host in self.hosts.items()}
        args = (self.clock, events, journal or HealthyJournal(), ctls, self.connect, self.halted)
        EtcdLeaderMover(*args).transfer_leader(fx.MoveLeader(to, 0.0))
        event = events.get(timeout=30.0)
        assert isinstance(event, ev.LeaderMoved)
        assert event.to == to
        return event


def test_transfer_is_sent_to_the_leader_and_confirmed_by_all() -> None:
    etcd = FakeEtcd()
    event = etcd.transfer_to("n3")
    assert (event.previous, event.current, event.problem) == ("n2", "n3", "")
    assert etcd.transfers == [("n2", "ffffffffffffffa3")]


def test_no_transfer_is_sent_if_the_target_already_leads() -> None:
    etcd = FakeEtcd()
    event = etcd.transfer_to("n2")
    assert (event.previous, event.current, event.problem, etcd.transfers) == ("n2", "n2", "", [])


def test_refusal_includes_the_etcd_error() -> None:
    etcd = FakeEtcd(refusal="etcdserver: bad leader transferee")
    event = etcd.transfer_to("n1")
    assert (event.previous, event.current) == ("n2", "n2")
    assert event.problem == "refused: Error: etcdserver: bad leader transferee"


@pytest.mark.parametrize(
    ("status_fields", "reason"),
    [
        ({"isLearner": True}, "it is a non-voting learner"),
        ({"errors": ["memberID:161 alarm:CORRUPT "]}, "memberID:161 alarm:CORRUPT"),
    ],
)
def test_learner_or_alarmed_member_is_not_made_leader(status_fields: dict[str, object], reason: str) -> None:
    etcd = FakeEtcd(status_overrides={"n1": status_fields})
    event = etcd.transfer_to("n1")
    assert (event.previous, event.current, event.problem) == ("n2", "n2", f"it cannot become leader: {reason}")
    assert etcd.transfers == []
    assert FakeEtcd(status_overrides={"n1": status_fields}).transfer_to("n3").current == "n3"


def test_i4_accepted_request_without_leader_change_fails() -> None:
    etcd = FakeEtcd(ignores_transfer=True)
    event = etcd.transfer_to("n1")
    assert (event.current, event.problem) == ("n2", "it did not become leader")
    assert CONFIRM_TIMEOUT_S < event.at_s < CONFIRM_TIMEOUT_S + 5.0
    assert len(etcd.transfers) == 1


@pytest.mark.parametrize(
    ("divergent", "reason"),
    [
        ({"n3": 0}, "the members disagree on the leader"),
        ({"n3": ID["n3"]}, "the members disagree on the leader"),
        (dict.fromkeys(MEMBERS, 0), "the leader is not a known member"),
        (dict.fromkeys(MEMBERS, 7), "the leader is not a known member"),
    ],
)
def test_i4_no_transfer_without_an_agreed_leader(divergent: dict[str, int], reason: str) -> None:
    etcd = FakeEtcd(divergent=divergent)
    event = etcd.transfer_to("n1")
    assert (event.previous, event.current, event.problem, etcd.transfers) == (None, None, reason, [])


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.LYING])
def test_i4_no_transfer_if_a_member_is_silent(fault: FakeFault) -> None:
    etcd = FakeEtcd()
    etcd.hosts["n3"].fault = fault
    event = etcd.transfer_to("n1")
    assert (event.previous, event.problem) == (None, "etcd on n3 does not answer")
    assert etcd.transfers == []


def test_i3_no_transfer_after_a_stop() -> None:
    etcd = FakeEtcd()
    etcd.halted.set()
    assert etcd.transfer_to("n1").problem == "the run was stopped"
    assert etcd.transfers == []


def test_i8_nothing_moves_before_the_journal_is_on_disk() -> None:
    etcd = FakeEtcd()
    assert etcd.transfer_to("n1", HungJournal()).problem == "the journal could not be synced to disk"
    assert etcd.transfers == []


def test_expired_request_is_dropped() -> None:
    """For example, after a laptop was suspended."""
    etcd = FakeEtcd()
    etcd.clock.advance(TRANSFER_EXPIRY_S)
    assert etcd.transfer_to("n1").problem == "the request is 13 s old (limit 10 s)"
    assert etcd.transfers == []


def test_timed_out_request_can_still_succeed() -> None:
    etcd = FakeEtcd()
    answered = etcd.hosts["n2"].commands[("env",)]
    assert callable(answered)

    def hangs(argv: tuple[str, ...], stdin: bytes) -> CommandOutcome:
        outcome = answered(argv, stdin)
        return TimedOut("n2", 8.0) if "move-leader" in argv else outcome

    etcd.hosts["n2"].commands = {("env",): hangs}
    event = etcd.transfer_to("n1")
    assert (event.previous, event.current, event.problem) == ("n2", "n1", "")
