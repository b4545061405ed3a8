"""The rules that rule out fencing, with imitated connections and probes."""

from types import SimpleNamespace

import pytest

from stressor.access.ssh.base import TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.liveness import Liveness, LivenessResult
from stressor.access.ssh.routing import RouteCandidate
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.outcomes import HostProof, HostState
from stressor.safety.abort import silence
from stressor.safety.abort.fencing import collect_fence_blockers
from stressor.safety.abort.kill import SshKiller
from stressor.safety.abort.race import AbortRace

HOST = Host("n1", (Route("127.0.0.2"),), fence=("true",))
PEER = Host("n2", (Route("127.0.0.3"),))
SILENT = Unreachable("n1", UnreachableReason.SILENT, "")


def fail_to_connect(_host, _route):
    raise RuntimeError("can't start new thread")


class Abort:
    """An abort in which HOST was silent and `peer` answered."""

    def __init__(self, peer=PEER):
        self.killer = SshKiller(fail_to_connect)
        self.killer.dialer.route_cache.record_success(RouteCandidate(peer, peer, 0))
        self.race = AbortRace(tuple, (), float, 60.0)
        self.proofs = {"n1": HostProof("n1", HostState.UNREACHABLE)}
        self.race.direct_proofs.update(self.proofs)
        self.record(SILENT)

    def record(self, outcome, *, via="", logged_in=False, waiting=False):
        progress = SimpleNamespace(logged_in=logged_in, waiting=waiting)
        self.killer.history.add_attempt(RouteCandidate(HOST, HOST, 0, via), progress).outcome = outcome

    def find_blocker(self, print_line=print):
        return collect_fence_blockers([HOST], self.proofs, self.race, self.killer, print_line, {}).get("n1")


@pytest.fixture(autouse=True)
def _imitate_probes(monkeypatch):
    def probe(route, _handshakes):
        return LivenessResult(Liveness.SILENT if route in HOST.routes else Liveness.ANSWERS, "")

    monkeypatch.setattr(silence, "probe_liveness", probe)


@pytest.mark.parametrize("reason", UnreachableReason)
def test_i11_later_silence_does_not_erase_another_failure(reason):
    abort = Abort()
    abort.record(Unreachable("n1", reason, ""))
    abort.record(SILENT)
    assert (abort.find_blocker() is None) == (reason in ("silent", "no_route"))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda abort: abort.record(SILENT, logged_in=True), "it answered"),
        (lambda abort: abort.record(SILENT, waiting=True), "handshake slot"),
        (lambda abort: abort.record(TimedOut("n1", 8.0)), "may have reached"),
        (lambda abort: abort.record(Unreachable("n1", UnreachableReason.SUDO, ""), via="n2"), "sudo"),
        (lambda abort: abort.killer.kill(HOST, "t0000000", "operator", None), "local or protocol error"),
        (lambda abort: abort.race.acknowledged.add("n1"), "guard acknowledged"),
        (lambda abort: abort.race.direct_proofs.clear(), "budget of 60 s"),
        (lambda abort: abort.killer.dialer.route_cache.record_failure(PEER), "no other host"),
    ],
)
def test_i11_any_answer_or_local_failure_prevents_fencing(change, reason):
    abort = Abort()
    assert abort.find_blocker() is None
    change(abort)
    assert reason in abort.find_blocker()


def test_login_during_the_probe_prevents_fencing():
    abort = Abort()
    assert "it answered" in abort.find_blocker(lambda _line: abort.record(None, logged_in=True))


@pytest.mark.parametrize(
    "peer",
    [
        Host("n2", PEER.routes, transport=Transport.LOCAL),
        Host("n2", (Route("127.0.0.3", jumps=(Route("127.0.0.4"),)),)),
        Host("n2", (Route("127.0.0.3", proxy_command=("proxy",)),)),
    ],
    ids=["local", "bastion", "proxy"],
)
def test_host_on_another_network_path_is_no_peer(peer):
    assert "no other host answers" in Abort(peer).find_blocker()


def test_i11_probe_without_a_thread_is_not_silence(monkeypatch):
    def exhaust_threads(_line):
        monkeypatch.setattr(silence, "try_start_thread", lambda _work, _name: False)

    assert "cannot start a thread" in Abort().find_blocker(exhaust_threads)
