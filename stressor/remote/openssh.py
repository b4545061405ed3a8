"""The Remote backend that uses the system's OpenSSH client.

One ControlMaster connection per host carries `run`, `put`, `get` and `forward`. It uses ServerAlive, because a
multiplexed client otherwise waits forever for a frozen peer. Each long-running channel has a separate `ssh` process.
"""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

from stressor.framing import host_port
from stressor.model import Host, Route
from stressor.remote.base import (
    LOOPBACK,
    Channel,
    Outcome,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.remote.child import (
    Begun,
    Child,
    Ended,
    PipeChannel,
    await_begin,
    end,
    run_child,
    start,
    wait_until,
)
from stressor.remote.command import (
    FilesByRun,
    command_line,
    completed,
    not_begun,
    own_output,
)
from stressor.remote.deadline import Deadline
from stressor.remote.fault import Fault, hops, require_literals
from stressor.remote.gate import Gated, at_once
from stressor.remote.openssh_config import (
    KNOWN_SCRIPT,
    TARGET,
    config_text,
    known_hosts_text,
    prints_name,
    prints_text,
)
from stressor.remote.openssh_log import authenticated, fault_in, fault_or_protocol
from stressor.remote.streams import SocketStream
from stressor.remote.trust import Trust, required_trust

T = TypeVar("T")

_MASTER = """\
folder=$1
shift
exec 3<&0 </dev/null
{ read -r word <&3 || { rm -rf -- "$folder"; kill -KILL 0; }; } &
exec "$@" 3<&-
"""
"""Execs the master and leaves a watcher on stdin. If stdin closes without a line, stressor has died, and the watcher
removes the directory and kills the connection."""

_MEMORY = "/dev/shm"
_SSH_FAILED = 255
_LOOK_S = 0.005
_SETTLE_S = 0.2
_SESSIONS = 8
"""Concurrent sessions per connection. sshd's MaxSessions defaults to 10."""


def in_memory() -> str | None:
    """Return /dev/shm if it is usable and TMPDIR is unset, because /tmp may be on a hung disk."""
    usable = "TMPDIR" not in os.environ and os.access(_MEMORY, os.W_OK | os.X_OK)
    return _MEMORY if usable else None


class Folder:
    """The temporary directory of one route: config, known_hosts, control socket and logs."""

    def __init__(self, route: Route) -> None:
        chain = hops(route)
        require_literals(hop.address for hop in chain)
        self.trusts: tuple[Trust, ...] = tuple(required_trust(hop) for hop in chain)
        self.path = Path(tempfile.mkdtemp(prefix="stressor-ssh-", dir=in_memory()))
        prints = prints_text(self.trusts, self.path)
        self._write("config", prints + config_text(chain, self.path))
        self._write("known_hosts", known_hosts_text(self.trusts))
        self._write("known.sh", KNOWN_SCRIPT)
        for index, trust in enumerate(self.trusts):
            self._write(prints_name(index), "".join(f"{one}\n" for one in trust.prints))

    def log(self) -> Path:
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


class Master:
    """The ControlMaster process of one host."""

    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        self.socket = Path(tempfile.mktemp(prefix="mux-", dir=folder.path))  # noqa: S306 (private directory)
        self.log = folder.log()
        self.child = _spawn_master(folder, self.socket, self.log)

    def alive(self) -> bool:
        return self.child.poll() is None

    def up(self, deadline: Deadline) -> None:
        """Wait until the master accepts sessions. Raises SshError."""
        wait_until(lambda: self.socket.exists() or not self.alive(), deadline, _look_again)
        if not self.alive():
            raise _honest(fault_or_protocol(self.log.read_text(errors="replace")))
        if not self.socket.exists():
            raise Fault(UnreachableReason.SILENT, "login timed out")

    def close(self) -> None:
        """Terminate the master without waiting for the peer."""
        if self.child.stdin is not None and not self.child.stdin.closed:
            with contextlib.suppress(OSError):
                self.child.stdin.write(b"closed\n")
        end(self.child)


class OpenSshRemote(FilesByRun, Gated):
    """A Remote that runs `ssh`. Thread-safe."""

    def __init__(self, host: Host, route: Route) -> None:
        self._host, self._route = host, route
        self.turn = at_once
        self._lock = threading.Lock()
        self._sessions = threading.BoundedSemaphore(_SESSIONS)
        self._folder: Folder | None = None
        self._master: Master | None = None

    @property
    def host(self) -> Host:
        return self._host

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> Outcome:
        """See Remote.run. A command killed by a signal gives return code 255, as with ssh."""
        deadline = Deadline.after(deadline_s)
        command = command_line(self._host, argv)
        try:
            with self._session(deadline):
                return self._run(command, stdin, deadline)
        except Fault as fault:
            return fault.at(self._host)

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        """See Remote.open_channel. Returns once the process has started."""
        deadline = Deadline.after(deadline_s)
        command = command_line(self._host, argv)
        try:
            return self._open_channel(command, deadline)
        except Fault as fault:
            return fault.at(self._host)

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward."""
        deadline = Deadline.after(deadline_s)
        try:
            return self._forward(host_port(address, port), self._up(deadline), deadline)
        except Fault as fault:
            return fault.at(self._host)

    def close(self) -> None:
        """End the connection and remove the temporary folder."""
        with self._lock:
            master, self._master = self._master, None
            folder, self._folder = self._folder, None
        if master is not None:
            master.close()
        if folder is not None:
            folder.remove()

    def _run(self, command: str, stdin: bytes, deadline: Deadline) -> Outcome:
        master, folder = self._up(deadline), self._opened()
        log = folder.log()
        try:
            ended = _run_ssh([*_ssh(folder, log, master.socket), command], stdin, deadline)
            return self._outcome(ended, master, log.read_text(errors="replace"), deadline)
        finally:
            log.unlink(missing_ok=True)

    def _outcome(self, ended: Ended, master: Master, log: str, deadline: Deadline) -> Outcome:
        if ended.returncode is None:
            own = own_output(ended.stdout) or b""
            return TimedOut(self._host.name, deadline.took_s(), own)
        if ended.returncode == _SSH_FAILED:
            _require_connection(master, log)
        took_s = deadline.took_s()
        return completed(self._host, ended.returncode, ended.stdout, ended.stderr, took_s)

    def _open_channel(self, command: str, deadline: Deadline) -> Channel | TimedOut:
        folder = self._opened()
        log = folder.log()
        with contextlib.ExitStack() as stack:
            self._take_turn(stack, self._route, deadline)
            child = _start_ssh([*_ssh(folder, log, None), command])
            first = await_begin(child, deadline)
        if first.begun:
            return PipeChannel(child, kill=True)
        end(child)
        text = log.read_text(errors="replace")
        if first.exited:
            raise self._why_not(child, first, text)
        if authenticated(text, self._route.address):
            return TimedOut(self._host.name, deadline.took_s())
        raise Fault(UnreachableReason.SILENT, "login timed out")

    def _why_not(self, child: Child, first: Begun, log: str) -> Fault:
        if child.returncode != _SSH_FAILED:
            return not_begun(self._host, child.returncode or 0, first.stderr)
        return _honest(fault_or_protocol(log + first.stderr.decode("utf-8", "replace")))

    def _forward(self, target: str, master: Master, deadline: Deadline) -> Stream:
        folder = self._opened()
        log, before = folder.log(), master.log.stat().st_size
        argv = [*_ssh(folder, log, master.socket, "-v", "-W", target)]
        ours, child = _spawn_forward(argv)
        stream = SocketStream(ours, lambda: _release(child, log))
        # The master replies once the host has opened or refused the port. The client logs that only with `-v`.
        opened = wait_until(lambda: _says_opened(log) or child.poll() is not None, deadline, _look_again)
        if _says_opened(log):
            return stream
        stream.close()
        if not opened:
            raise Fault(UnreachableReason.SILENT, f"{target} was not opened in time")
        raise _refused_forward(target, master.log.read_bytes()[before:])

    def _up(self, deadline: Deadline) -> Master:
        if not self._lock.acquire(timeout=deadline.remaining_s()):
            raise Fault(UnreachableReason.SILENT, "another call is still logging in")
        try:
            return self._connected(deadline)
        finally:
            self._lock.release()

    def _connected(self, deadline: Deadline) -> Master:
        master = self._master
        if master is not None and master.alive():
            return master
        self._master = None
        if master is not None:
            master.close()
        folder = self._require_folder()
        with contextlib.ExitStack() as stack:
            self._take_turn(stack, self._route, deadline)
            self._master = _raised(folder, deadline)
        return self._master

    def _opened(self) -> Folder:
        with self._lock:
            return self._require_folder()

    def _require_folder(self) -> Folder:
        if self._folder is None:
            self._folder = Folder(self._route)
        return self._folder

    @contextlib.contextmanager
    def _session(self, deadline: Deadline) -> Iterator[None]:
        if not self._sessions.acquire(timeout=deadline.remaining_s()):
            raise Fault(UnreachableReason.SILENT, f"{_SESSIONS} sessions are still busy")
        try:
            yield
        finally:
            self._sessions.release()


def _ssh(folder: Folder, log: Path, mux: Path | None, *options: str) -> list[str]:
    control = "none" if mux is None else str(mux)
    return [
        "ssh", "-F", str(folder.path / "config"), "-E", str(log), "-S", control, "-T",
        *options, TARGET,
    ]  # fmt: skip


def _raised(folder: Folder, deadline: Deadline) -> Master:
    fresh = Master(folder)
    try:
        fresh.up(deadline)
    except Fault:
        fresh.close()
        raise
    return fresh


def _spawn_master(folder: Folder, mux: Path, log: Path) -> Child:
    ssh = _ssh(folder, log, mux, "-M", "-N")
    argv = ["sh", "-c", _MASTER, "stressor-master", str(folder.path), *ssh]
    with log.open("ab") as stderr:
        return _popen(argv, subprocess.PIPE, subprocess.DEVNULL, stderr.fileno())


def _spawn_forward(argv: list[str]) -> tuple[socket.socket, Child]:
    ours, theirs = socket.socketpair()
    with theirs:
        try:
            return ours, _popen(argv, theirs.fileno(), theirs.fileno(), subprocess.DEVNULL)
        except Fault:
            ours.close()
            raise


def _popen(argv: list[str], stdin: int, stdout: int, stderr: int) -> Child:
    def spawn() -> Child:
        return subprocess.Popen(argv, stdin=stdin, stdout=stdout, stderr=stderr, start_new_session=True, bufsize=0)

    return _needs_ssh(spawn)


def _start_ssh(argv: list[str]) -> Child:
    return _needs_ssh(lambda: start(argv))


def _run_ssh(argv: list[str], stdin: bytes, deadline: Deadline) -> Ended:
    return _needs_ssh(lambda: run_child(argv, stdin, deadline))


def _needs_ssh(work: Callable[[], T]) -> T:
    try:
        return work()
    except OSError as error:
        detail = f"cannot start ssh: {error.strerror}"
        raise Fault(UnreachableReason.PROTOCOL, detail) from error


def _require_connection(master: Master, log: str) -> None:
    """Raise SshError if exit status 255 came from ssh: it logged an error, or its master exits shortly after."""
    fault = fault_in(log)
    if fault is not None:
        raise _honest(fault)
    if wait_until(lambda: not master.alive(), Deadline.after(_SETTLE_S), _look_again):
        raise Fault(UnreachableReason.LOST, "the connection was lost while the command ran")


def _says_opened(log: Path) -> bool:
    return "master session id" in log.read_text(errors="replace")


def _release(child: Child, log: Path) -> None:
    end(child)
    log.unlink(missing_ok=True)


def _refused_forward(target: str, log: bytes) -> Fault:
    fault = fault_or_protocol(log.decode("utf-8", "replace"))
    if fault.reason is UnreachableReason.PROTOCOL and b"connect failed" in log:
        return Fault(UnreachableReason.REFUSED, fault.detail)
    return Fault(fault.reason, f"{target}: {fault.detail}")


def _honest(fault: Fault) -> Fault:
    # Hosts without a trusted key are refused before ssh starts. So if ssh finds no key of the presented type, the key
    # has changed.
    if fault.reason is UnreachableReason.KEY_UNKNOWN:
        return Fault(UnreachableReason.KEY_CHANGED, fault.detail)
    return fault


def _look_again() -> None:
    time.sleep(_LOOK_S)
