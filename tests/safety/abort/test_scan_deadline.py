"""The client waits for a host whose scan advances, and for no other. A script imitates the host's output."""

import pytest

from stressor.access.ssh.connect import connect
from stressor.base.model.hosts import Transport
from stressor.base.model.outcomes import HostState
from stressor.safety.abort import kill, scan_deadline
from stressor.safety.abort.kill import SshKiller
from stressor.safety.abort.staging import ProofQueue
from tests.support.sshd import running_sshd

pytestmark = pytest.mark.ssh

PROOF = "! proof 0 state=STOPPED stopped=4 scans=2 took_ms=6000 detail=grep"
SLOW_HOST = 'echo "! kill-sent"; for i in $(seq 12); do echo "$1"; sleep 0.5; done; echo "$2"'
SLOW_LOGIN = 'sleep 2; echo "$1"; sleep 2; echo "! kill-sent"; sleep 1.5; echo "$2"'


@pytest.mark.parametrize(
    ("transport", "is_staged"), [(Transport.PARAMIKO, False), (Transport.OPENSSH, False), (Transport.PARAMIKO, True)]
)
@pytest.mark.parametrize(
    ("line", "limit_s", "state"),
    [
        ("! scanning", 45, HostState.STOPPED),
        ("noise", 45, HostState.UNVERIFIED),
        ("! scanning", 4, HostState.UNVERIFIED),
    ],
    ids=["advancing", "not advancing", "over the limit"],
)
def test_i6_only_progress_extends_the_wait_and_only_up_to_the_limit(
    tmp_path, monkeypatch, transport, is_staged, line, limit_s, state
):
    monkeypatch.setattr(scan_deadline, "KILL_LIMIT_S", limit_s)
    assert kill_imitated_host(tmp_path, monkeypatch, transport, is_staged, SLOW_HOST, line) is state


@pytest.mark.parametrize(
    ("transport", "is_staged"), [(Transport.PARAMIKO, False), (Transport.OPENSSH, False), (Transport.PARAMIKO, True)]
)
@pytest.mark.parametrize(
    ("line", "state"), [("! hello kill r1 boot=1.00", HostState.STOPPED), ("a banner", HostState.UNVERIFIED)]
)
def test_slow_login_leaves_time_for_the_proof(tmp_path, monkeypatch, transport, is_staged, line, state):
    assert kill_imitated_host(tmp_path, monkeypatch, transport, is_staged, SLOW_LOGIN, line) is state


def kill_imitated_host(tmp_path, monkeypatch, transport, is_staged, script, line):
    monkeypatch.setattr(kill, "build_kill_command", lambda *_, **__: ("sh", "-c", script, "sh", line, PROOF))
    monkeypatch.setattr(kill, "KILL_DEADLINE_S", 3.0)
    with running_sshd(tmp_path) as sshd:
        host = sshd.host(transport)
        proof_queue = ProofQueue([host.name], lambda: 0.0, lambda _: None) if is_staged else None
        killer = SshKiller(lambda target, route: connect(target, route=route), proof_queue=proof_queue)
        return killer.kill(host, "r1", "test", 0).state
