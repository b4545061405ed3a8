"""Logins with certificates, hardware keys, unusual algorithms and stalling servers."""

import base64
import contextlib
import os
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from stressor.model import Host, Transport
from stressor.remote.base import Completed, Outcome, Remote, Unreachable, UnreachableReason
from stressor.remote.openssh_config import (
    CONNECT_TIMEOUT_S,
    KEX_ALGORITHMS,
    TARGET,
    config_text,
    open_config_text,
)
from tests.sshd import Sshd, make_key, running_sshd

pytestmark = pytest.mark.ssh
DEADLINE_S = 30.0
Open = Callable[[Host], Remote]
BY_CERTIFICATE = "AuthorizedKeysFile none"


def asked(remote: Remote, deadline_s: float = DEADLINE_S) -> Outcome:
    return remote.run(["echo", "in"], deadline_s=deadline_s)


def reason(outcome: Outcome) -> UnreachableReason:
    assert isinstance(outcome, Unreachable), outcome
    return outcome.reason


def signed(folder: Path, *options: str) -> Path:
    """A user key with a certificate for root beside it, and `ca` that signed it."""
    for name in ("ca", "user"):
        make_key(folder / name)
    argv = ["ssh-keygen", "-q", "-s", "ca", "-I", "test", "-n", "root", *options, "user.pub"]
    subprocess.run(argv, check=True, timeout=20, cwd=folder, stdin=subprocess.DEVNULL)
    return folder / "user"


def test_a_user_certificate_logs_in(transport: Transport, opened: Open, tmp_path: Path) -> None:
    key = signed(tmp_path)
    trusts = f"TrustedUserCAKeys {tmp_path / 'ca.pub'}"
    with running_sshd(tmp_path / "sshd", trusts, BY_CERTIFICATE) as sshd:
        outcome = asked(opened(sshd.host(transport, key_path=str(key))))
        assert isinstance(outcome, Completed), outcome
        assert outcome.stdout == b"in\n"
        # A plain key is rejected, so the certificate was what logged in.
        assert reason(asked(opened(sshd.host(transport)))) is UnreachableReason.AUTH


def test_a_certificate_passes_a_jump_host_too(transport: Transport, sshd: Sshd, opened: Open, tmp_path: Path) -> None:
    key = signed(tmp_path)
    trusts = f"TrustedUserCAKeys {tmp_path / 'ca.pub'}"
    with running_sshd(tmp_path / "sshd", trusts, BY_CERTIFICATE) as gate:
        jump = gate.route(key_path=str(key))
        assert isinstance(asked(opened(sshd.host(transport, jumps=(jump,)))), Completed)


def test_a_chain_of_jump_hosts_is_passed_and_each_of_them_verified(
    transport: Transport, sshd: Sshd, own_sshd: Sshd, opened: Open, tmp_path: Path
) -> None:
    with running_sshd(tmp_path / "last") as last:
        chain = (sshd.route(), own_sshd.route())
        assert isinstance(asked(opened(last.host(transport, jumps=chain))), Completed)
        assert own_sshd.sessions()
        for at in range(2):
            wrong = tuple(
                replace(jump, host_key=last.host_key) if place == at else jump for place, jump in enumerate(chain)
            )
            outcome = asked(opened(last.host(transport, jumps=wrong)))
            assert reason(outcome) is UnreachableReason.KEY_CHANGED


def test_a_certificate_that_has_ended_is_a_refused_login(transport: Transport, opened: Open, tmp_path: Path) -> None:
    key = signed(tmp_path, "-V", "20200101:20200102")
    trusts = f"TrustedUserCAKeys {tmp_path / 'ca.pub'}"
    with running_sshd(tmp_path / "sshd", trusts, BY_CERTIFICATE) as sshd:
        outcome = asked(opened(sshd.host(transport, key_path=str(key))))
        assert reason(outcome) is UnreachableReason.AUTH


@pytest.mark.parametrize(
    "option",
    [
        "Ciphers chacha20-poly1305@openssh.com",
        "KexAlgorithms sntrup761x25519-sha512@openssh.com",
    ],
)
def test_what_paramiko_does_not_know_is_its_own_reason_and_openssh_can(
    opened: Open, tmp_path: Path, option: str
) -> None:
    with running_sshd(tmp_path / "sshd", option) as sshd:
        by_paramiko = asked(opened(sshd.host(Transport.PARAMIKO)))
        assert reason(by_paramiko) is UnreachableReason.PROTOCOL
        assert isinstance(asked(opened(sshd.host(Transport.OPENSSH))), Completed)


def text(*parts: bytes) -> bytes:
    """SSH strings, RFC 4251, section 5."""
    return b"".join(struct.pack(">I", len(part)) + part for part in parts)


def hardware_key(path: Path) -> Path:
    """Write a FIDO key handle as ssh-keygen does (OpenSSH PROTOCOL.key and PROTOCOL.u2f). It has no hardware."""
    kind, public, application = b"sk-ssh-ed25519@openssh.com", bytes(range(32)), b"ssh:"
    private = struct.pack(">II", 7, 7) + text(kind, public, application) + b"\x00"
    private += text(b"handle", b"", b"comment")
    private += bytes(range(1, 9 - len(private) % 8)) if len(private) % 8 else b""
    blob = text(kind, public, application)
    whole = b"openssh-key-v1\0" + text(b"none", b"none", b"") + struct.pack(">I", 1)
    whole += text(blob, private)
    body = base64.encodebytes(whole).decode()
    path.write_text(f"-----BEGIN OPENSSH PRIVATE KEY-----\n{body}-----END OPENSSH PRIVATE KEY-----\n")
    path.chmod(0o600)
    return path


def test_the_file_of_a_hardware_key_is_one(tmp_path: Path) -> None:
    argv = ["ssh-keygen", "-y", "-f", str(hardware_key(tmp_path / "sk"))]
    done = subprocess.run(argv, capture_output=True, timeout=20, check=True)
    assert done.stdout.startswith(b"sk-ssh-ed25519@openssh.com ")


def test_a_hardware_key_without_its_hardware_asks_nobody(
    transport: Transport, sshd: Sshd, opened: Open, tmp_path: Path
) -> None:
    key = hardware_key(tmp_path / "sk")
    outcome = asked(opened(sshd.host(transport, key_path=str(key))))
    assert reason(outcome) is UnreachableReason.AUTH


def test_a_host_that_wants_a_password_asks_nobody(transport: Transport, opened: Open, tmp_path: Path) -> None:
    options = ("PasswordAuthentication yes", "AuthenticationMethods password")
    with running_sshd(tmp_path / "sshd", *options) as sshd:
        assert reason(asked(opened(sshd.host(transport)))) is UnreachableReason.AUTH


@contextlib.contextmanager
def talking(words: Sequence[bytes], pause_s: float) -> Iterator[int]:
    """Accept every connection and repeat `chunks` forever, with a pause after each."""
    done = threading.Event()

    def talk(peer: socket.socket) -> None:
        with peer, contextlib.suppress(OSError):
            while True:
                for word in words:
                    peer.sendall(word)
                    if done.wait(pause_s):
                        return

    def serve() -> None:
        with contextlib.suppress(OSError):
            while True:
                peer, _ = door.accept()
                threading.Thread(target=talk, args=(peer,), daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as door:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield door.getsockname()[1]
        finally:
            done.set()
            door.shutdown(socket.SHUT_RDWR)
            thread.join(10)


@pytest.mark.parametrize(
    ("words", "pause_s"),
    [
        ([b"SSH-2.0-hung\r\n"], 3600.0),
        ([b"SSH-2.0-", b"x"], 0.1),
        ([b"this host is watched\r\n"], 0.1),
    ],
    ids=["hangs after its first line", "drips", "talks for ever"],
)
def test_an_sshd_that_stalls_is_given_up_at_the_deadline(
    transport: Transport, sshd: Sshd, opened: Open, words: list[bytes], pause_s: float
) -> None:
    """Like a tarpit, or a socket-activated sshd whose service does not start."""
    with talking(words, pause_s) as port:
        remote = opened(sshd.host(transport, port=port))
        began_s = time.monotonic()
        outcomes = (
            asked(remote, 0.5),
            remote.open_channel(["cat"], deadline_s=0.5),
            remote.forward(80, deadline_s=0.5),
        )
        took_s = time.monotonic() - began_s
    assert not any(isinstance(outcome, Completed) for outcome in outcomes)
    assert took_s < 15.0


@pytest.mark.parametrize("written", ["here", "for another machine"])
def test_an_abandoned_ssh_ends_by_itself(sshd: Sshd, tmp_path: Path, written: str) -> None:
    """Its parent may exit while it waits for a silent sshd."""
    route = sshd.route()
    abroad = written == "for another machine"
    text = open_config_text((route,)) if abroad else config_text((route,), tmp_path)
    (tmp_path / "config").write_text(text)
    argv = ["ssh", "-G", "-F", str(tmp_path / "config"), TARGET]
    said = subprocess.run(argv, capture_output=True, text=True, timeout=20, check=True).stdout
    assert f"connecttimeout {CONNECT_TIMEOUT_S}" in said.splitlines()
    (kex,) = [line for line in said.splitlines() if line.startswith("kexalgorithms ")]
    names = kex.split()[1].split(",")
    assert names[: len(KEX_ALGORITHMS)] == list(KEX_ALGORITHMS)
    assert abroad or len(names) > len(KEX_ALGORITHMS)


def test_a_long_greeting_is_no_stall(transport: Transport, opened: Open, tmp_path: Path) -> None:
    (tmp_path / "issue").write_text("Authorised use only.\n" * 40)
    with running_sshd(tmp_path / "sshd", f"Banner {tmp_path / 'issue'}") as sshd:
        assert isinstance(asked(opened(sshd.host(transport))), Completed)


LEFT = """\
import os, signal, sys
from pathlib import Path
from stressor.model import Host, Route, Transport
from stressor.remote.connect import connect
port, key, host_key = sys.argv[1:]
route = Route("127.0.0.1", int(port), "root", key, host_key)
said = connect(Host("h", (route,), transport=Transport.OPENSSH)).run(["true"], deadline_s=30.0)
print(type(said).__name__, flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


def test_a_connection_ends_with_whoever_made_it(tmp_path: Path) -> None:
    """An abort abandons losing routes and a run may be killed, so nothing closes these connections."""
    # A control socket's path has 107 characters at most.
    with running_sshd(tmp_path / "sshd") as sshd, TemporaryDirectory(dir="/tmp") as folder:
        done = subprocess.run(
            (sys.executable, "-c", LEFT, str(sshd.port), sshd.key_path, sshd.host_key),
            env={**os.environ, "TMPDIR": folder},
            capture_output=True,
            text=True,
            timeout=50,
            check=False,
        )
        assert done.stdout == "Completed\n", done.stderr
        end_s = time.monotonic() + 20.0
        while (sshd.sessions() or os.listdir(folder)) and time.monotonic() < end_s:
            time.sleep(0.05)
        assert sshd.sessions() == ()
        assert os.listdir(folder) == []
