"""Each connection failure gets a distinct reason within the deadline, on both SSH backends."""

import contextlib
import shlex
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.base import Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.base.model.hosts import Host, Transport
from tests.contract.remote.test_commands import LATE_S
from tests.support.sshd import Sshd, free_port, make_key, running_sshd

pytestmark = pytest.mark.ssh
DEADLINE_S = 15.0
Open = Callable[[Host], Remote]


def get_reason(outcome: object) -> UnreachableReason:
    assert isinstance(outcome, Unreachable), outcome
    assert outcome.detail
    assert "\n" not in outcome.detail
    return outcome.reason


def collect_reasons(remote: Remote, deadline_s: float = DEADLINE_S) -> set[UnreachableReason]:
    """Return the failure reasons of a command and a channel."""
    ran = remote.run(["true"], deadline_s=deadline_s)
    return {get_reason(ran), get_reason(remote.open_channel(["cat"], deadline_s=deadline_s))}


def test_a_closed_port_is_refused(transport: Transport, sshd: Sshd, open_remote: Open) -> None:
    host = sshd.host(transport, port=free_port())
    assert collect_reasons(open_remote(host)) == {UnreachableReason.REFUSED}


@pytest.fixture
def silent_port() -> Iterator[int]:
    """A port that accepts connections and sends nothing."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


def test_silent_sshd_times_out_at_deadline(
    transport: Transport, sshd: Sshd, open_remote: Open, silent_port: int
) -> None:
    start_s = time.monotonic()
    remote = open_remote(sshd.host(transport, port=silent_port))
    assert collect_reasons(remote, deadline_s=0.5) == {UnreachableReason.SILENT}
    assert get_reason(remote.forward(80, deadline_s=0.5)) == UnreachableReason.SILENT
    assert 1.4 < time.monotonic() - start_s < LATE_S


def test_changed_key_gives_key_changed(transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path) -> None:
    host = sshd.host(transport, host_key=make_key(tmp_path / "other"))
    assert collect_reasons(open_remote(host)) == {UnreachableReason.KEY_CHANGED}


def test_a_key_of_another_type_than_the_pinned_one_is_a_changed_key(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    argv = ["ssh-keygen", "-q", "-t", "ecdsa", "-N", "", "-f", str(tmp_path / "other")]
    subprocess.run(argv, check=True, timeout=20)
    pinned = (tmp_path / "other.pub").read_text()
    assert collect_reasons(open_remote(sshd.host(transport, host_key=pinned))) == {UnreachableReason.KEY_CHANGED}


def compute_fingerprint(public: str) -> str:
    """The fingerprint of a public key, as ssh-keygen prints it."""
    argv = ["ssh-keygen", "-l", "-f", "-"]
    done = subprocess.run(argv, input=public + "\n", capture_output=True, text=True, timeout=20, check=True)
    return done.stdout.split()[1]


@pytest.mark.parametrize("kind", ["ed25519", "rsa", "ecdsa"])
def test_host_is_verified_by_fingerprint(transport: Transport, open_remote: Open, tmp_path: Path, kind: str) -> None:
    """It works for any key type, if the host has only that key."""
    argv = ["ssh-keygen", "-q", "-t", kind, "-N", "", "-f", str(tmp_path / "own")]
    subprocess.run(argv, check=True, timeout=30)
    fingerprint = compute_fingerprint((tmp_path / "own.pub").read_text())
    with running_sshd(tmp_path / "sshd", keys=[tmp_path / "own"]) as sshd:
        pin = f"{compute_fingerprint(make_key(tmp_path / 'other'))} {fingerprint}"
        remote = open_remote(sshd.host(transport, host_key=pin))
        assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)


@pytest.mark.parametrize("behind", [False, True])
def test_fingerprint_of_least_preferred_key_type_matches(
    open_remote: Open, sshd: Sshd, tmp_path: Path, behind: bool
) -> None:
    """paramiko tries each key type in turn. OpenSSH sees only the first."""
    argv = ["ssh-keygen", "-q", "-t", "ecdsa", "-b", "521", "-N", "", "-f", str(tmp_path / "last")]
    subprocess.run(argv, check=True, timeout=30)
    fingerprint = compute_fingerprint((tmp_path / "last.pub").read_text())
    make_key(tmp_path / "first")
    keys = [tmp_path / "first", tmp_path / "last"]
    jumps = (sshd.route(),) if behind else ()
    with running_sshd(tmp_path / "sshd", keys=keys) as host:
        remote = open_remote(host.host(Transport.PARAMIKO, host_key=fingerprint, jumps=jumps))
        assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)


def test_another_fingerprint_is_a_changed_key(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    pin = compute_fingerprint(make_key(tmp_path / "other"))
    assert collect_reasons(open_remote(sshd.host(transport, host_key=pin))) == {UnreachableReason.KEY_CHANGED}


@pytest.mark.parametrize("pin", ["SHA256:short", "SHA256:" + "*" * 43, "MD5:00:11", ""])
def test_invalid_pin_gives_protocol_error(transport: Transport, sshd: Sshd, open_remote: Open, pin: str) -> None:
    assert collect_reasons(open_remote(sshd.host(transport, host_key=pin))) == {UnreachableReason.PROTOCOL}


def test_a_jump_host_is_recognised_by_its_fingerprint_too(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    good, bad = compute_fingerprint(sshd.host_key), compute_fingerprint(make_key(tmp_path / "other"))
    for pin, outcome in ((good, Completed), (bad, Unreachable)):
        jump = sshd.route(host_key=pin)
        remote = open_remote(sshd.host(transport, host_key=good, jumps=(jump,)))
        assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), outcome)


def test_host_without_trusted_key_gives_key_unknown(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    (tmp_path / "known").write_text(f"[127.0.0.2]:{sshd.port} {sshd.host_key}\n")
    for path in (None, str(tmp_path / "known"), str(tmp_path / "missing")):
        host = sshd.host(transport, host_key=None, known_hosts_path=path)
        assert collect_reasons(open_remote(host)) == {UnreachableReason.KEY_UNKNOWN}


@pytest.mark.parametrize("hashed", [False, True])
def test_host_is_verified_by_known_hosts(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path, hashed: bool
) -> None:
    known = tmp_path / "known hosts"
    known.write_text(f"# comment\n[127.0.0.1]:{sshd.port},other {sshd.host_key}\n")
    if hashed:
        subprocess.run(["ssh-keygen", "-q", "-H", "-f", str(known)], check=True, timeout=20)
        assert "127.0.0.1" not in known.read_text()
    remote = open_remote(sshd.host(transport, host_key=None, known_hosts_path=str(known)))
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)


def test_a_revoked_key_is_refused(transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path) -> None:
    known, name = tmp_path / "known", f"[127.0.0.1]:{sshd.port}"
    known.write_text(f"{name} {sshd.host_key}\n@revoked {name} {sshd.host_key}\n")
    host = sshd.host(transport, host_key=None, known_hosts_path=str(known))
    assert collect_reasons(open_remote(host)) == {UnreachableReason.KEY_CHANGED}


def test_wrong_or_missing_key_gives_auth_error(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    make_key(tmp_path / "wrong")
    for key_path in (str(tmp_path / "wrong"), str(tmp_path / "missing"), None):
        host = sshd.host(transport, key_path=key_path)
        assert collect_reasons(open_remote(host)) == {UnreachableReason.AUTH}


def test_key_with_passphrase_fails_without_prompt(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    argv = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "secret", "-f", str(tmp_path / "locked")]
    subprocess.run(argv, check=True, timeout=20)
    host = sshd.host(transport, key_path=str(tmp_path / "locked"))
    assert collect_reasons(open_remote(host)) == {UnreachableReason.AUTH}


def test_dns_name_is_never_resolved(transport: Transport, sshd: Sshd, open_remote: Open) -> None:
    assert collect_reasons(open_remote(sshd.host(transport, address="localhost"))) == {UnreachableReason.PROTOCOL}
    jump = sshd.route(address="localhost")
    assert collect_reasons(open_remote(sshd.host(transport, jumps=(jump,)))) == {UnreachableReason.PROTOCOL}


def test_non_ssh_peer_gives_lost_or_protocol_error(transport: Transport, sshd: Sshd, open_remote: Open) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        remote = open_remote(sshd.host(transport, port=listener.getsockname()[1]))
        listener.settimeout(5)

        def hang_up() -> None:
            for _ in range(2):
                peer, _address = listener.accept()
                peer.sendall(b"220 mail.example ESMTP\r\n")
                peer.close()

        thread = threading.Thread(target=hang_up, daemon=True)
        thread.start()
        assert collect_reasons(remote) <= {UnreachableReason.LOST, UnreachableReason.PROTOCOL}
        thread.join(5)


def test_frozen_host_times_out_at_deadline(private_sshd: Sshd, transport: Transport, open_remote: Open) -> None:
    remote = open_remote(private_sshd.host(transport))
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)
    with private_sshd.frozen(whole=True):
        start_s = time.monotonic()
        outcome = remote.run(["echo", "x"], deadline_s=1.5)
        assert not isinstance(outcome, Completed)
        if isinstance(outcome, Unreachable):
            assert outcome.reason in (UnreachableReason.SILENT, UnreachableReason.LOST)
        assert time.monotonic() - start_s < LATE_S


def test_freeze_during_large_upload_times_out(
    private_sshd: Sshd, transport: Transport, open_remote: Open, tmp_path: Path
) -> None:
    remote = open_remote(private_sshd.host(transport))
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)
    outcomes: list[object] = []

    def put() -> None:
        outcomes.append(remote.run(["sh", "-c", "sleep 30; cat"], stdin=b"x" * 30_000_000, deadline_s=2.5))

    thread = threading.Thread(target=put, daemon=True)
    thread.start()
    time.sleep(1.0)
    with private_sshd.frozen():
        thread.join(LATE_S)
        assert [type(outcome) for outcome in outcomes] == [TimedOut]
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)


def test_lost_connection_is_reopened(private_sshd: Sshd, transport: Transport, open_remote: Open) -> None:
    remote = open_remote(private_sshd.host(transport))
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)
    for process in private_sshd.list_sessions():
        process.signal(signal.SIGKILL)
    time.sleep(0.3)
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)


def test_connection_lost_mid_command_gives_lost(private_sshd: Sshd, transport: Transport, open_remote: Open) -> None:
    remote = open_remote(private_sshd.host(transport))

    def kill() -> None:
        for process in private_sshd.list_sessions():
            process.signal(signal.SIGKILL)

    timer = threading.Timer(1.0, kill)
    timer.start()
    assert get_reason(remote.run(["sleep", "20"], deadline_s=DEADLINE_S)) == UnreachableReason.LOST
    timer.join()


SUDO = """#!/bin/sh
[ "$1" = -n ] || exit 99
[ "$2" = -- ] || exit 98
shift 2
{body}
"""


@pytest.fixture
def with_sudo(tmp_path: Path) -> Iterator[Callable[[str], Sshd]]:
    """An sshd whose sessions find a sudo with the given body first on their PATH."""
    with contextlib.ExitStack() as stack:

        def start(body: str) -> Sshd:
            script = tmp_path / "bin" / "sudo"
            script.parent.mkdir()
            script.write_text(SUDO.format(body=body))
            script.chmod(0o755)
            path = f"SetEnv PATH={script.parent}:/usr/sbin:/usr/bin:/sbin:/bin"
            return stack.enter_context(running_sshd(tmp_path / "sudo", path))

        yield start


def test_sudo_password_prompt_is_detected_in_any_locale(
    transport: Transport, open_remote: Open, with_sudo: Callable[[str], Sshd]
) -> None:
    server = with_sudo("echo 'sudo: Ein Passwort ist notwendig' >&2; exit 1")
    remote = open_remote(replace(server.host(transport), become=True))
    assert collect_reasons(remote) == {UnreachableReason.SUDO}


def test_sudo_warnings_are_removed_from_output(
    transport: Transport, open_remote: Open, with_sudo: Callable[[str], Sshd]
) -> None:
    server = with_sudo("echo 'sudo: unable to resolve host' >&2; MARK=root exec \"$@\"")
    remote = open_remote(replace(server.host(transport), become=True))
    ended = remote.run(["sh", "-c", "echo $MARK; exit 1"], deadline_s=DEADLINE_S)
    assert isinstance(ended, Completed)
    assert (ended.returncode, ended.stdout, ended.stderr) == (1, b"root\n", b"")


def test_login_shell_output_is_removed(transport: Transport, open_remote: Open, tmp_path: Path) -> None:
    home = tmp_path / "home"
    home.mkdir()
    shell = shlex.quote("echo noise; printf 'no end'; echo more >&2")
    forced = f'ForceCommand eval {shell}; eval "$SSH_ORIGINAL_COMMAND"'
    with running_sshd(tmp_path / "noisy", forced) as server:
        remote = open_remote(server.host(transport))
        ended = remote.run(["sh", "-c", "echo own; echo err >&2"], deadline_s=DEADLINE_S)
        assert isinstance(ended, Completed)
        assert (ended.stdout, ended.stderr) == (b"own\n", b"err\n")
        assert ended.noise_bytes == len("noise\nno end")
        peer = remote.open_channel(["sh", "-c", "echo first; cat"], deadline_s=DEADLINE_S)
        assert not isinstance(peer, Unreachable | TimedOut)
        time.sleep(0.3)
        assert peer.receive() == ("first",)
        peer.close()


def test_a_login_without_a_shell_is_not_a_completed_command(
    transport: Transport, open_remote: Open, tmp_path: Path
) -> None:
    nologin = "ForceCommand echo 'This account is currently not available.' >&2; exit 0"
    with running_sshd(tmp_path / "nologin", nologin) as server:
        assert collect_reasons(open_remote(server.host(transport))) == {UnreachableReason.PROTOCOL}


def test_jump_host_is_verified_and_used(
    transport: Transport, sshd: Sshd, private_sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    remote = open_remote(sshd.host(transport, jumps=(private_sshd.route(),)))
    ended = remote.run(["sh", "-c", "echo $SSH_CONNECTION"], deadline_s=DEADLINE_S)
    assert isinstance(ended, Completed)
    assert ended.stdout.split()[3] == str(sshd.port).encode()
    assert private_sshd.list_sessions()
    peer = remote.open_channel(["cat"], deadline_s=DEADLINE_S)
    assert not isinstance(peer, Unreachable | TimedOut)
    peer.close()
    changed = private_sshd.route(host_key=make_key(tmp_path / "other"))
    assert collect_reasons(open_remote(sshd.host(transport, jumps=(changed,)))) == {UnreachableReason.KEY_CHANGED}


def test_jump_host_without_forwarding_gives_forbidden(
    transport: Transport, sshd: Sshd, no_forwarding_sshd: Sshd, open_remote: Open
) -> None:
    host = sshd.host(transport, jumps=(no_forwarding_sshd.route(),))
    assert collect_reasons(open_remote(host)) == {UnreachableReason.FORBIDDEN}
