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

from stressor.access.ssh.base import CommandOutcome, Completed, Remote, Unreachable, UnreachableReason
from stressor.access.ssh.openssh_config import (
    CONNECT_TIMEOUT_S,
    KEX_ALGORITHMS,
    TARGET_ALIAS,
    format_portable_config,
    format_ssh_config,
)
from stressor.base.model.hosts import Host, Transport
from tests.support.sshd import Sshd, make_key, running_sshd

pytestmark = pytest.mark.ssh
DEADLINE_S = 30.0
Open = Callable[[Host], Remote]
BY_CERTIFICATE = "AuthorizedKeysFile none"


def run_echo(remote: Remote, deadline_s: float = DEADLINE_S) -> CommandOutcome:
    return remote.run(["echo", "in"], deadline_s=deadline_s)


def get_reason(outcome: CommandOutcome) -> UnreachableReason:
    assert isinstance(outcome, Unreachable), outcome
    return outcome.reason


def make_signed_key(folder: Path, *options: str) -> Path:
    """A user key with a certificate for root beside it, and `ca` that signed it."""
    for name in ("ca", "user"):
        make_key(folder / name)
    argv = ["ssh-keygen", "-q", "-s", "ca", "-I", "test", "-n", "root", *options, "user.pub"]
    subprocess.run(argv, check=True, timeout=20, cwd=folder, stdin=subprocess.DEVNULL)
    return folder / "user"


def test_a_user_certificate_logs_in(transport: Transport, open_remote: Open, tmp_path: Path) -> None:
    key = make_signed_key(tmp_path)
    trusts = f"TrustedUserCAKeys {tmp_path / 'ca.pub'}"
    with running_sshd(tmp_path / "sshd", trusts, BY_CERTIFICATE) as sshd:
        outcome = run_echo(open_remote(sshd.host(transport, key_path=str(key))))
        assert isinstance(outcome, Completed), outcome
        assert outcome.stdout == b"in\n"
        # A plain key is rejected, so the certificate was what logged in.
        assert get_reason(run_echo(open_remote(sshd.host(transport)))) is UnreachableReason.AUTH


def test_a_certificate_passes_a_jump_host_too(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    key = make_signed_key(tmp_path)
    trusts = f"TrustedUserCAKeys {tmp_path / 'ca.pub'}"
    with running_sshd(tmp_path / "sshd", trusts, BY_CERTIFICATE) as jump_sshd:
        jump = jump_sshd.route(key_path=str(key))
        assert isinstance(run_echo(open_remote(sshd.host(transport, jumps=(jump,)))), Completed)


def test_each_jump_host_in_chain_is_verified(
    transport: Transport, sshd: Sshd, private_sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    with running_sshd(tmp_path / "last") as last:
        chain = (sshd.route(), private_sshd.route())
        assert isinstance(run_echo(open_remote(last.host(transport, jumps=chain))), Completed)
        assert private_sshd.list_sessions()
        for wrong_index in range(2):
            wrong = tuple(
                replace(jump, host_key=last.host_key) if index == wrong_index else jump
                for index, jump in enumerate(chain)
            )
            outcome = run_echo(open_remote(last.host(transport, jumps=wrong)))
            assert get_reason(outcome) is UnreachableReason.KEY_CHANGED


def test_expired_certificate_gives_auth_error(transport: Transport, open_remote: Open, tmp_path: Path) -> None:
    key = make_signed_key(tmp_path, "-V", "20200101:20200102")
    trusts = f"TrustedUserCAKeys {tmp_path / 'ca.pub'}"
    with running_sshd(tmp_path / "sshd", trusts, BY_CERTIFICATE) as sshd:
        outcome = run_echo(open_remote(sshd.host(transport, key_path=str(key))))
        assert get_reason(outcome) is UnreachableReason.AUTH


@pytest.mark.parametrize(
    "option", ["Ciphers chacha20-poly1305@openssh.com", "KexAlgorithms sntrup761x25519-sha512@openssh.com"]
)
def test_algorithm_unknown_to_paramiko_works_with_openssh(open_remote: Open, tmp_path: Path, option: str) -> None:
    with running_sshd(tmp_path / "sshd", option) as sshd:
        by_paramiko = run_echo(open_remote(sshd.host(Transport.PARAMIKO)))
        assert get_reason(by_paramiko) is UnreachableReason.PROTOCOL
        assert isinstance(run_echo(open_remote(sshd.host(Transport.OPENSSH))), Completed)


def encode_strings(*parts: bytes) -> bytes:
    """SSH strings, RFC 4251, section 5."""
    return b"".join(struct.pack(">I", len(part)) + part for part in parts)


def write_hardware_key(path: Path) -> Path:
    """Write a FIDO key handle as ssh-keygen does (OpenSSH PROTOCOL.key and PROTOCOL.u2f). It has no hardware."""
    kind, public, application = b"sk-ssh-ed25519@openssh.com", bytes(range(32)), b"ssh:"
    private = struct.pack(">II", 7, 7) + encode_strings(kind, public, application) + b"\x00"
    private += encode_strings(b"handle", b"", b"comment")
    private += bytes(range(1, 9 - len(private) % 8)) if len(private) % 8 else b""
    blob = encode_strings(kind, public, application)
    whole = b"openssh-key-v1\0" + encode_strings(b"none", b"none", b"") + struct.pack(">I", 1)
    whole += encode_strings(blob, private)
    body = base64.encodebytes(whole).decode()
    path.write_text(f"-----BEGIN OPENSSH PRIVATE KEY-----\n{body}-----END OPENSSH PRIVATE KEY-----\n")
    path.chmod(0o600)
    return path


def test_hardware_key_fixture_is_valid(tmp_path: Path) -> None:
    argv = ["ssh-keygen", "-y", "-f", str(write_hardware_key(tmp_path / "sk"))]
    done = subprocess.run(argv, capture_output=True, timeout=20, check=True)
    assert done.stdout.startswith(b"sk-ssh-ed25519@openssh.com ")


def test_hardware_key_without_hardware_fails_without_prompt(
    transport: Transport, sshd: Sshd, open_remote: Open, tmp_path: Path
) -> None:
    key = write_hardware_key(tmp_path / "sk")
    outcome = run_echo(open_remote(sshd.host(transport, key_path=str(key))))
    assert get_reason(outcome) is UnreachableReason.AUTH


def test_password_only_host_fails_without_prompt(transport: Transport, open_remote: Open, tmp_path: Path) -> None:
    options = ("PasswordAuthentication yes", "AuthenticationMethods password")
    with running_sshd(tmp_path / "sshd", *options) as sshd:
        assert get_reason(run_echo(open_remote(sshd.host(transport)))) is UnreachableReason.AUTH


@contextlib.contextmanager
def serve_forever_banner(chunks: Sequence[bytes], pause_s: float) -> Iterator[int]:
    """Accept every connection and repeat `chunks` forever, with a pause after each."""
    done = threading.Event()

    def talk(peer: socket.socket) -> None:
        with peer, contextlib.suppress(OSError):
            while True:
                for chunk in chunks:
                    peer.sendall(chunk)
                    if done.wait(pause_s):
                        return

    def serve() -> None:
        with contextlib.suppress(OSError):
            while True:
                peer, _ = listener.accept()
                threading.Thread(target=talk, args=(peer,), daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            done.set()
            listener.shutdown(socket.SHUT_RDWR)
            thread.join(10)


@pytest.mark.parametrize(
    ("chunks", "pause_s"),
    [([b"SSH-2.0-hung\r\n"], 3600.0), ([b"SSH-2.0-", b"x"], 0.1), ([b"this host is watched\r\n"], 0.1)],
    ids=["hangs after its first line", "drips", "talks for ever"],
)
def test_stalling_sshd_times_out_at_deadline(
    transport: Transport, sshd: Sshd, open_remote: Open, chunks: list[bytes], pause_s: float
) -> None:
    """Like a tarpit, or a socket-activated sshd whose service does not start."""
    with serve_forever_banner(chunks, pause_s) as port:
        remote = open_remote(sshd.host(transport, port=port))
        began_s = time.monotonic()
        outcomes = (
            run_echo(remote, 0.5),
            remote.open_channel(["cat"], deadline_s=0.5),
            remote.forward(80, deadline_s=0.5),
        )
        took_s = time.monotonic() - began_s
    assert not any(isinstance(outcome, Completed) for outcome in outcomes)
    assert took_s < 15.0


@pytest.mark.parametrize("written", ["here", "for another machine"])
def test_config_sets_connect_timeout_and_fast_kex(sshd: Sshd, tmp_path: Path, written: str) -> None:
    """Its parent may exit while it waits for a silent sshd."""
    route = sshd.route()
    is_portable = written == "for another machine"
    text = format_portable_config((route,)) if is_portable else format_ssh_config((route,), tmp_path)
    (tmp_path / "config").write_text(text)
    argv = ["ssh", "-G", "-F", str(tmp_path / "config"), TARGET_ALIAS]
    output = subprocess.run(argv, capture_output=True, text=True, timeout=20, check=True).stdout
    assert f"connecttimeout {CONNECT_TIMEOUT_S}" in output.splitlines()
    (kex,) = [line for line in output.splitlines() if line.startswith("kexalgorithms ")]
    names = kex.split()[1].split(",")
    assert names[: len(KEX_ALGORITHMS)] == list(KEX_ALGORITHMS)
    assert is_portable or len(names) > len(KEX_ALGORITHMS)


def test_long_banner_does_not_stall_login(transport: Transport, open_remote: Open, tmp_path: Path) -> None:
    (tmp_path / "issue").write_text("Authorised use only.\n" * 40)
    with running_sshd(tmp_path / "sshd", f"Banner {tmp_path / 'issue'}") as sshd:
        assert isinstance(run_echo(open_remote(sshd.host(transport))), Completed)


KILLED_CLIENT = """\
import os, signal, sys
from pathlib import Path
from stressor.base.model.hosts import Host
from stressor.base.model.hosts import Route
from stressor.base.model.hosts import Transport
from stressor.access.ssh.connect import connect
port, key, host_key = sys.argv[1:]
route = Route("127.0.0.1", int(port), "root", key, host_key)
said = connect(Host("h", (route,), transport=Transport.OPENSSH)).run(["true"], deadline_s=30.0)
print(type(said).__name__, flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


def test_connection_ends_when_parent_is_killed(tmp_path: Path) -> None:
    """An abort abandons losing routes and a run may be killed, so nothing closes these connections."""
    # A control socket's path has 107 characters at most.
    with running_sshd(tmp_path / "sshd") as sshd, TemporaryDirectory(dir="/tmp") as folder:
        done = subprocess.run(
            (sys.executable, "-c", KILLED_CLIENT, str(sshd.port), sshd.key_path, sshd.host_key),
            env={**os.environ, "TMPDIR": folder},
            capture_output=True,
            text=True,
            timeout=50,
            check=False,
        )
        assert done.stdout == "Completed\n", done.stderr
        end_s = time.monotonic() + 20.0
        while (sshd.list_sessions() or os.listdir(folder)) and time.monotonic() < end_s:
            time.sleep(0.05)
        assert sshd.list_sessions() == ()
        assert os.listdir(folder) == []
