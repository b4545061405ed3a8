"""The Remote backend that uses the system's OpenSSH client.

One ControlMaster connection per host carries `run`, `put`, `get` and `forward`. It uses ServerAlive, because a
multiplexed client otherwise waits forever for a frozen peer. Each long-running channel has a separate `ssh` process.
"""

import contextlib
import os
import socket
import subprocess
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path

from stressor.access.ssh.backend_choice import has_expiring_access
from stressor.access.ssh.base import (
    LOOPBACK,
    MAX_SESSIONS,
    Channel,
    CommandOutcome,
    CommandStream,
    SocketStream,
    SshError,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
    hold_lock,
)
from stressor.access.ssh.command import (
    FileTransferMixin,
    build_outcome,
    explain_start_failure,
    format_remote_command,
)
from stressor.access.ssh.credentials import build_ssh_env, prepare_login
from stressor.access.ssh.handshake_limit import HandshakeLimited, grant_slot_immediately
from stressor.access.ssh.openssh_log import classify_log_error, find_log_error, is_authenticated, reclassify_unknown_key
from stressor.access.ssh.openssh_master import (
    ControlMaster,
    SharedMaster,
    SshWorkDir,
    build_ssh_command,
    convert_start_errors,
    find_shared_master,
    spawn_ssh,
    wait_until,
)
from stressor.access.ssh.process import (
    ChildProcess,
    ChildStartup,
    PipeChannel,
    PipeStream,
    await_begin,
    kill_child,
    run_child,
    start_child,
)
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import format_host_port
from stressor.base.model.hosts import Host, Route

Master = ControlMaster | SharedMaster

_SSH_FAILED = 255
_SETTLE_S = 0.2
STANDBY_RESERVE_S = 3.0
"""The part of a deadline kept for the standby connection, in case a proxy command or agent waits for a person."""


class OpenSshRemote(FileTransferMixin, HandshakeLimited):
    """A Remote that runs `ssh`. Thread-safe. `keepalive_count` replaces the default ServerAliveCountMax."""

    def __init__(self, host: Host, route: Route, keepalive_count: int | None = None) -> None:
        self.host, self._route = host, route
        self._keepalive_count = keepalive_count
        self.handshake_slot = grant_slot_immediately
        self._lock = threading.Lock()
        self._sessions = threading.BoundedSemaphore(MAX_SESSIONS)
        self._work_dir: SshWorkDir | None = None
        self._master: Master | None = None

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """See Remote.run. A command killed by a signal gives return code 255, as with ssh."""
        return self.run_until(argv, Deadline.after(deadline_s), stdin)

    def run_until(self, argv: Sequence[str], deadline: Deadline, stdin: bytes = b"") -> CommandOutcome:
        """See OutputReporting."""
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

    def open_stream(self, argv: Sequence[str], *, silence_s: float) -> CommandStream | Unreachable | TimedOut:
        """See Remote.open_stream."""
        command, deadline = format_remote_command(self.host, argv), Deadline.after(silence_s)
        try:
            master, work_dir = self._get_master(deadline), self._get_work_dir()
            log = work_dir.create_log()
            with convert_start_errors():
                child = start_child([*build_ssh_command(work_dir, log, master.socket), command], master.env)
        except SshError as error:
            return error.to_unreachable(self.host)
        startup = await_begin(child, deadline)
        if startup.begun:
            return PipeStream(child, startup.stderr, silence_s)
        kill_child(child)
        if not startup.exited:
            return TimedOut(self.host.name, deadline.elapsed_s())
        return self._explain_channel_failure(child, startup, log.read_text(errors="replace")).to_unreachable(self.host)

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        """See Remote.forward."""
        deadline = Deadline.after(deadline_s)
        try:
            return self._open_forward(format_host_port(address, port), self._get_master(deadline), deadline)
        except SshError as error:
            return error.to_unreachable(self.host)

    def share_master(self, deadline_s: float) -> SharedMaster:
        """Log in, and return the connection for others to use until `close`. Raises SshError."""
        master = self._get_master(Deadline.after(deadline_s))
        return SharedMaster(master.socket, master.log)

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
            with convert_start_errors():
                result = run_child(
                    [*build_ssh_command(work_dir, log, master.socket), command], stdin, deadline, master.env
                )
            log_text = log.read_text(errors="replace")
        finally:
            log.unlink(missing_ok=True)
        if result.returncode == _SSH_FAILED:
            _require_connection(master, log_text)
        return build_outcome(self.host, result, deadline.elapsed_s())

    def _open_channel(self, command: str, deadline: Deadline) -> Channel | TimedOut:
        work_dir = self._get_work_dir()
        with contextlib.ExitStack() as stack:
            self._acquire_slot(stack, self._route, deadline)
            if not has_expiring_access(self._route):
                return self._start_channel(work_dir, None, command, deadline)
            # A dedicated master, whose watcher ends a stuck proxy command or ssh when stressor dies. It is never the
            # standby connection: a guard must not be armed if an abort could not log in (I1).
            master = ControlMaster(work_dir, prepare_login(self._route, os.environ, deadline.remaining_s()))
            cleanup = stack.enter_context(contextlib.ExitStack())
            cleanup.callback(master.close)
            master.wait_until_ready(deadline)
            channel = self._start_channel(work_dir, master, command, deadline)
            if not isinstance(channel, TimedOut):
                cleanup.pop_all()
            return channel

    def _start_channel(
        self, work_dir: SshWorkDir, master: ControlMaster | None, command: str, deadline: Deadline
    ) -> Channel | TimedOut:
        log = work_dir.create_log()
        mux, env = (None, build_ssh_env(os.environ)) if master is None else (master.socket, master.env)
        with convert_start_errors():
            child = start_child([*build_ssh_command(work_dir, log, mux), command], env)
        startup = await_begin(child, deadline)
        if startup.begun:
            return PipeChannel(child, kill=True, release=None if master is None else master.close)
        kill_child(child)
        text = log.read_text(errors="replace")
        if startup.exited:
            raise self._explain_channel_failure(child, startup, text)
        if master is not None or is_authenticated(text, self._route.address):
            return TimedOut(self.host.name, deadline.elapsed_s())
        raise SshError(UnreachableReason.SILENT, "login timed out")

    def _explain_channel_failure(self, child: ChildProcess, startup: ChildStartup, log: str) -> SshError:
        if child.returncode != _SSH_FAILED:
            return explain_start_failure(self.host, child.returncode or 0, startup.stderr)
        return reclassify_unknown_key(classify_log_error(log + startup.stderr.decode("utf-8", "replace")))

    def _open_forward(self, target: str, master: Master, deadline: Deadline) -> Stream:
        work_dir = self._get_work_dir()
        log, before = work_dir.create_log(), master.log.stat().st_size
        local_end, child = _spawn_forward(
            build_ssh_command(work_dir, log, master.socket, "-v", "-W", target), master.env
        )
        stream = SocketStream(local_end, lambda: _release_forward(child, log))
        # The master replies once the host has opened or refused the port. The client logs that only with `-v`.
        opened = wait_until(lambda: _is_forward_open(log) or child.poll() is not None, deadline)
        if _is_forward_open(log):
            return stream
        stream.close()
        if not opened:
            raise SshError(UnreachableReason.SILENT, f"{target} was not opened in time")
        raise _explain_forward_failure(target, master.log.read_bytes()[before:])

    def _get_master(self, deadline: Deadline) -> Master:
        with hold_lock(self._lock, deadline.remaining_s(), "another call is still logging in"):
            return self._ensure_master(deadline)

    def _ensure_master(self, deadline: Deadline) -> Master:
        """Return the open connection, else a new one, else the run's standby connection."""
        if self._master is not None and self._master.is_ready():
            return self._master
        login_s = deadline.remaining_s() - STANDBY_RESERVE_S
        has_reserve = login_s > STANDBY_RESERVE_S and find_shared_master(self._route, os.environ) is not None
        try:
            return self._log_in(Deadline.after(login_s) if has_reserve else deadline)
        except SshError as error:
            is_untrusted = error.reason in (UnreachableReason.KEY_CHANGED, UnreachableReason.KEY_UNKNOWN)
            standby = None if is_untrusted or deadline.is_expired() else find_shared_master(self._route, os.environ)
            if standby is None:
                raise
        self._close_master()
        self._master = standby
        return standby

    def _log_in(self, deadline: Deadline) -> ControlMaster:
        """Start a login, or keep waiting for one that outlasted an earlier call.

        A login through a proxy can take longer than a scrape may wait. Restarting it each time would never connect.
        """
        work_dir, master = self._ensure_work_dir(), self._master
        with contextlib.ExitStack() as stack:
            if not (isinstance(master, ControlMaster) and (master.is_logging_in() or master.is_ready())):
                self._close_master()
                self._acquire_slot(stack, self._route, deadline)
                login = prepare_login(self._route, os.environ, deadline.remaining_s())
                master = self._master = ControlMaster(work_dir, login)
            try:
                master.wait_until_ready(deadline)
            except SshError:
                if not (master.is_logging_in() or master.is_ready()):
                    self._close_master()
                raise
        return master

    def _close_master(self) -> None:
        master, self._master = self._master, None
        if master is not None:
            master.close()

    def _get_work_dir(self) -> SshWorkDir:
        with self._lock:
            return self._ensure_work_dir()

    def _ensure_work_dir(self) -> SshWorkDir:
        if self._work_dir is None:
            self._work_dir = SshWorkDir(self._route, self._keepalive_count)
        return self._work_dir


def _spawn_forward(argv: list[str], env: Mapping[str, str]) -> tuple[socket.socket, ChildProcess]:
    local_end, child_end = socket.socketpair()
    with child_end:
        try:
            return local_end, spawn_ssh(argv, child_end.fileno(), child_end.fileno(), subprocess.DEVNULL, env)
        except SshError:
            local_end.close()
            raise


def _require_connection(master: Master, log: str) -> None:
    """Raise SshError if exit status 255 came from ssh: it logged an error, or its master exits shortly after."""
    error = find_log_error(log)
    if error is not None:
        raise reclassify_unknown_key(error)
    if wait_until(lambda: not master.is_ready(), Deadline.after(_SETTLE_S)):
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
