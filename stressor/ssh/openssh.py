"""The Remote backend that uses the system's OpenSSH client.

One ControlMaster connection per host carries `run`, `put`, `get` and `forward`. It uses ServerAlive, because a
multiplexed client otherwise waits forever for a frozen peer. Each long-running channel has a separate `ssh` process.
"""

import contextlib
import os
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from stressor.common.concurrency import Deadline
from stressor.common.framing import format_host_port
from stressor.model import Host, Route
from stressor.ssh.base import (
    LOOPBACK,
    MAX_SESSIONS,
    Channel,
    CommandOutcome,
    SocketStream,
    SshError,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
    hold_lock,
    list_hops,
    require_ip_addresses,
)
from stressor.ssh.command import (
    FileTransferMixin,
    build_outcome,
    explain_start_failure,
    format_remote_command,
)
from stressor.ssh.handshake_limit import HandshakeLimited, grant_slot_immediately
from stressor.ssh.host_keys import TrustedKeys, require_trusted_keys
from stressor.ssh.openssh_config import (
    KNOWN_HOSTS_SCRIPT,
    TARGET_ALIAS,
    format_fingerprint_config,
    format_known_hosts,
    format_ssh_config,
    get_fingerprint_file_name,
)
from stressor.ssh.process import (
    ChildProcess,
    ChildStartup,
    PipeChannel,
    await_begin,
    kill_child,
    run_child,
    start_child,
)

# OpenSSH reports why it failed only in its log, so the log is classified by pattern.

_ERROR_PATTERNS: tuple[tuple[re.Pattern[str], UnreachableReason], ...] = tuple(
    (re.compile(pattern), reason)
    for pattern, reason in (
        (r"HOST IDENTIFICATION HAS CHANGED|REVOKED HOST KEY|marked as revoked", UnreachableReason.KEY_CHANGED),
        (r"No \S+ host key is known for|Host key verification failed", UnreachableReason.KEY_UNKNOWN),
        (r"administratively prohibited|forwarding disabled", UnreachableReason.FORBIDDEN),
        (r"Permission denied|Too many authentication failures|no such identity|Load key", UnreachableReason.AUTH),
        (r"Connection refused", UnreachableReason.REFUSED),
        (r"No route to host|Network is unreachable|Host is down", UnreachableReason.NO_ROUTE),
        (r"timed out|Timeout, server", UnreachableReason.SILENT),
        (r"no matching|Bad configuration|unknown key type|Invalid|protocol", UnreachableReason.PROTOCOL),
        (
            r"[Cc]onnection (to \S+ )?(closed|reset)|Broken pipe|closed by|read from master failed"
            r"|send disconnect|kex_exchange_identification|Session open refused",
            UnreachableReason.LOST,
        ),
    )
)

_INFO_LINE = re.compile(r"debug\d:|OpenSSH_|Authenticated to|Transferred:|Bytes per second|@@@|Warning: Permanently")


def is_authenticated(log: str, address: str) -> bool:
    return f"Authenticated to {address} " in log


def find_log_error(log: str) -> SshError | None:
    """Return the error for the first pattern that matches a log line, or None."""
    lines = [line.strip() for line in log.splitlines() if not _INFO_LINE.match(line)]
    for pattern, reason in _ERROR_PATTERNS:
        error_line = next((line for line in lines if pattern.search(line)), None)
        if error_line is not None:
            return SshError(reason, error_line)
    return None


def classify_log_error(log: str) -> SshError:
    """Like `find_log_error`, but default to PROTOCOL with the last line."""
    lines = [line.strip() for line in log.splitlines() if not _INFO_LINE.match(line)]
    error_line = next((line for line in reversed(lines) if line), "ssh exited without an error message")
    return find_log_error(log) or SshError(UnreachableReason.PROTOCOL, error_line)


_MASTER_SCRIPT = """\
folder=$1
shift
exec 3<&0 </dev/null
{ read -r word <&3 || { rm -rf -- "$folder"; kill -KILL 0; }; } &
exec "$@" 3<&-
"""
"""Execs the master and leaves a watcher on stdin. If stdin closes without a line, stressor has died, and the watcher
removes the directory and kills the connection."""

_TMPFS = "/dev/shm"
_SSH_FAILED = 255
_POLL_S = 0.005
_SETTLE_S = 0.2


def find_tmpfs_dir() -> str | None:
    """Return /dev/shm if it is usable and TMPDIR is unset, because /tmp may be on a hung disk."""
    usable = "TMPDIR" not in os.environ and os.access(_TMPFS, os.W_OK | os.X_OK)
    return _TMPFS if usable else None


class SshWorkDir:
    """The temporary directory of one route: config, known_hosts, control socket and logs."""

    def __init__(self, route: Route) -> None:
        chain = list_hops(route)
        require_ip_addresses(hop.address for hop in chain)
        self.trusts: tuple[TrustedKeys, ...] = tuple(require_trusted_keys(hop) for hop in chain)
        self.path = Path(tempfile.mkdtemp(prefix="stressor-ssh-", dir=find_tmpfs_dir()))
        fingerprint_config = format_fingerprint_config(self.trusts, self.path)
        self._write("config", fingerprint_config + format_ssh_config(chain, self.path))
        self._write("known_hosts", format_known_hosts(self.trusts))
        self._write("known.sh", KNOWN_HOSTS_SCRIPT)
        for index, trust in enumerate(self.trusts):
            self._write(get_fingerprint_file_name(index), "".join(f"{pin}\n" for pin in trust.pinned_fingerprints))

    def create_log(self) -> Path:
        """Create an empty log file for one ssh process."""
        descriptor, name = tempfile.mkstemp(prefix="log-", dir=self.path)
        os.close(descriptor)
        return Path(name)

    def remove(self) -> None:
        shutil.rmtree(self.path, ignore_errors=True)

    def _write(self, name: str, text: str) -> None:
        descriptor = os.open(self.path / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)


class ControlMaster:
    """The ControlMaster process of one host."""

    def __init__(self, work_dir: SshWorkDir) -> None:
        self._work_dir = work_dir
        self.socket = Path(tempfile.mktemp(prefix="mux-", dir=work_dir.path))  # noqa: S306 (private directory)
        self.log = work_dir.create_log()
        self.child = _spawn_master(work_dir, self.socket, self.log)

    def is_alive(self) -> bool:
        return self.child.poll() is None

    def wait_until_ready(self, deadline: Deadline) -> None:
        """Wait until the master accepts sessions. Raises SshError."""
        _wait_until(lambda: self.socket.exists() or not self.is_alive(), deadline)
        if not self.is_alive():
            raise _reclassify_unknown_key(classify_log_error(self.log.read_text(errors="replace")))
        if not self.socket.exists():
            raise SshError(UnreachableReason.SILENT, "login timed out")

    def close(self) -> None:
        """Terminate the master without waiting for the peer."""
        if self.child.stdin is not None and not self.child.stdin.closed:
            with contextlib.suppress(OSError):
                self.child.stdin.write(b"closed\n")
        kill_child(self.child)


class OpenSshRemote(FileTransferMixin, HandshakeLimited):
    """A Remote that runs `ssh`. Thread-safe."""

    def __init__(self, host: Host, route: Route) -> None:
        self.host, self._route = host, route
        self.handshake_slot = grant_slot_immediately
        self._lock = threading.Lock()
        self._sessions = threading.BoundedSemaphore(MAX_SESSIONS)
        self._work_dir: SshWorkDir | None = None
        self._master: ControlMaster | None = None

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """See Remote.run. A command killed by a signal gives return code 255, as with ssh."""
        deadline = Deadline.after(deadline_s)
        command = format_remote_command(self.host, argv)
        try:
            with hold_lock(self._sessions, deadline.remaining_s(), f"{MAX_SESSIONS} sessions are still busy"):
                return self._run_in_session(command, stdin, deadline)
        except SshError as error:
            return error.to_unreachable(self.host)

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel. Returns once the process has started."""
        deadline = Deadline.after(deadline_s)
        command = format_remote_command(self.host, argv)
        try:
            return self._open_channel(command, deadline)
        except SshError as error:
            return error.to_unreachable(self.host)

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward."""
        deadline = Deadline.after(deadline_s)
        try:
            return self._open_forward(format_host_port(address, port), self._get_master(deadline), deadline)
        except SshError as error:
            return error.to_unreachable(self.host)

    def close(self) -> None:
        """End the connection and remove the temporary folder."""
        with self._lock:
            master, self._master = self._master, None
            work_dir, self._work_dir = self._work_dir, None
        if master is not None:
            master.close()
        if work_dir is not None:
            work_dir.remove()

    def _run_in_session(self, command: str, stdin: bytes, deadline: Deadline) -> CommandOutcome:
        master, work_dir = self._get_master(deadline), self._get_work_dir()
        log = work_dir.create_log()
        try:
            with _convert_start_errors():
                result = run_child([*_build_ssh_command(work_dir, log, master.socket), command], stdin, deadline)
            log_text = log.read_text(errors="replace")
        finally:
            log.unlink(missing_ok=True)
        if result.returncode == _SSH_FAILED:
            _require_connection(master, log_text)
        return build_outcome(self.host, result, deadline.elapsed_s())

    def _open_channel(self, command: str, deadline: Deadline) -> Channel | TimedOut:
        work_dir = self._get_work_dir()
        log = work_dir.create_log()
        with contextlib.ExitStack() as stack:
            self._acquire_slot(stack, self._route, deadline)
            with _convert_start_errors():
                child = start_child([*_build_ssh_command(work_dir, log, None), command])
            startup = await_begin(child, deadline)
        if startup.begun:
            return PipeChannel(child, kill=True)
        kill_child(child)
        text = log.read_text(errors="replace")
        if startup.exited:
            raise self._explain_channel_failure(child, startup, text)
        if is_authenticated(text, self._route.address):
            return TimedOut(self.host.name, deadline.elapsed_s())
        raise SshError(UnreachableReason.SILENT, "login timed out")

    def _explain_channel_failure(self, child: ChildProcess, startup: ChildStartup, log: str) -> SshError:
        if child.returncode != _SSH_FAILED:
            return explain_start_failure(self.host, child.returncode or 0, startup.stderr)
        return _reclassify_unknown_key(classify_log_error(log + startup.stderr.decode("utf-8", "replace")))

    def _open_forward(self, target: str, master: ControlMaster, deadline: Deadline) -> Stream:
        work_dir = self._get_work_dir()
        log, before = work_dir.create_log(), master.log.stat().st_size
        local_end, child = _spawn_forward(_build_ssh_command(work_dir, log, master.socket, "-v", "-W", target))
        stream = SocketStream(local_end, lambda: _release_forward(child, log))
        # The master replies once the host has opened or refused the port. The client logs that only with `-v`.
        opened = _wait_until(lambda: _is_forward_open(log) or child.poll() is not None, deadline)
        if _is_forward_open(log):
            return stream
        stream.close()
        if not opened:
            raise SshError(UnreachableReason.SILENT, f"{target} was not opened in time")
        raise _explain_forward_failure(target, master.log.read_bytes()[before:])

    def _get_master(self, deadline: Deadline) -> ControlMaster:
        with hold_lock(self._lock, deadline.remaining_s(), "another call is still logging in"):
            return self._ensure_master(deadline)

    def _ensure_master(self, deadline: Deadline) -> ControlMaster:
        master = self._master
        if master is not None and master.is_alive():
            return master
        self._master = None
        if master is not None:
            master.close()
        work_dir = self._ensure_work_dir()
        with contextlib.ExitStack() as stack:
            self._acquire_slot(stack, self._route, deadline)
            self._master = _start_master(work_dir, deadline)
        return self._master

    def _get_work_dir(self) -> SshWorkDir:
        with self._lock:
            return self._ensure_work_dir()

    def _ensure_work_dir(self) -> SshWorkDir:
        if self._work_dir is None:
            self._work_dir = SshWorkDir(self._route)
        return self._work_dir


def _build_ssh_command(work_dir: SshWorkDir, log: Path, mux: Path | None, *options: str) -> list[str]:
    control = "none" if mux is None else str(mux)
    return [
        "ssh", "-F", str(work_dir.path / "config"), "-E", str(log), "-S", control, "-T",
        *options, TARGET_ALIAS,
    ]  # fmt: skip


def _start_master(work_dir: SshWorkDir, deadline: Deadline) -> ControlMaster:
    master = ControlMaster(work_dir)
    try:
        master.wait_until_ready(deadline)
    except SshError:
        master.close()
        raise
    return master


def _spawn_master(work_dir: SshWorkDir, mux: Path, log: Path) -> ChildProcess:
    ssh = _build_ssh_command(work_dir, log, mux, "-M", "-N")
    argv = ["sh", "-c", _MASTER_SCRIPT, "stressor-master", str(work_dir.path), *ssh]
    with log.open("ab") as stderr:
        return _spawn_ssh(argv, subprocess.PIPE, subprocess.DEVNULL, stderr.fileno())


def _spawn_forward(argv: list[str]) -> tuple[socket.socket, ChildProcess]:
    local_end, child_end = socket.socketpair()
    with child_end:
        try:
            return local_end, _spawn_ssh(argv, child_end.fileno(), child_end.fileno(), subprocess.DEVNULL)
        except SshError:
            local_end.close()
            raise


def _spawn_ssh(argv: list[str], stdin: int, stdout: int, stderr: int) -> ChildProcess:
    with _convert_start_errors():
        return subprocess.Popen(argv, stdin=stdin, stdout=stdout, stderr=stderr, start_new_session=True, bufsize=0)


@contextlib.contextmanager
def _convert_start_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        detail = f"cannot start ssh: {error.strerror}"
        raise SshError(UnreachableReason.PROTOCOL, detail) from error


def _require_connection(master: ControlMaster, log: str) -> None:
    """Raise SshError if exit status 255 came from ssh: it logged an error, or its master exits shortly after."""
    error = find_log_error(log)
    if error is not None:
        raise _reclassify_unknown_key(error)
    if _wait_until(lambda: not master.is_alive(), Deadline.after(_SETTLE_S)):
        raise SshError(UnreachableReason.LOST, "the connection was lost while the command ran")


def _is_forward_open(log: Path) -> bool:
    return "master session id" in log.read_text(errors="replace")


def _release_forward(child: ChildProcess, log: Path) -> None:
    kill_child(child)
    log.unlink(missing_ok=True)


def _explain_forward_failure(target: str, log: bytes) -> SshError:
    error = classify_log_error(log.decode("utf-8", "replace"))
    if error.reason is UnreachableReason.PROTOCOL and b"connect failed" in log:
        return SshError(UnreachableReason.REFUSED, error.detail)
    return SshError(error.reason, f"{target}: {error.detail}")


def _reclassify_unknown_key(error: SshError) -> SshError:
    # Hosts without a trusted key are refused before ssh starts. So if ssh finds no key of the presented type, the key
    # has changed.
    if error.reason is UnreachableReason.KEY_UNKNOWN:
        return SshError(UnreachableReason.KEY_CHANGED, error.detail)
    return error


def _wait_until(condition: Callable[[], bool], deadline: Deadline) -> bool:
    """Poll `condition`. Return False if the deadline passes first."""
    while not condition():
        if deadline.is_expired():
            return False
        time.sleep(_POLL_S)
    return True
