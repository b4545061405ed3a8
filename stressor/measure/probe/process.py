"""Start the probe's process, pass grants and credentials to it, and receive its histograms."""

import contextlib
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence

from stressor.access.kube.connection import ApiServerCredentials
from stressor.access.kube.credentials import EXPIRY_MARGIN_S, RENEWAL_LIMIT_S
from stressor.access.kube.model import CredentialError
from stressor.base.common.fs import create_memory_file
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.base.model.signals import ProbeWindow
from stressor.measure.probe import messages
from stressor.measure.probe.messages import Grant, ProbeConfig, ProbeRoute
from stressor.measure.probe.spec import OBJECTS_PER_SERVER

READY_LIMIT_S = 20.0
"""An SSH login and a TLS handshake. A slower process joins the run later."""
EXIT_LIMIT_S = 2.0
CREDENTIAL_PERIOD_S = EXPIRY_MARGIN_S
"""One poll then waits across each expiry, and forwards the new credential as soon as it arrives."""
_ERROR_TAIL_BYTES = 300


class ProbeProcess:
    """The run's handle of the probe. Times are CLOCK_BOOTTIME. `grant` and `stop` never block.

    The callbacks run in a thread. `on_problem` gets a message for the operator. The constructor raises OSError,
    RuntimeError (no thread) or CredentialError.
    """

    def __init__(
        self,
        routes: Sequence[ProbeRoute],
        credentials: ApiServerCredentials,
        namespace: str,
        rate_per_s: float,
        on_windows: Callable[[tuple[ProbeWindow, ...]], None],
        on_problem: Callable[[str], None],
        *,
        limits_s: tuple[float, ...] = (DEFAULT_OBJECTIVE.within_s,),
    ) -> None:
        self._source, self._on_windows, self._on_problem = credentials.source, on_windows, on_problem
        self._credential = self._source.get_credential(READY_LIMIT_S)
        self._ready, self._stopped = threading.Event(), threading.Event()
        self._failed_servers = set[str]()
        trust = (credentials.authority, credentials.server_name, credentials.name_is_fixed, credentials.headers)
        config = ProbeConfig(tuple(routes), namespace, rate_per_s, self._credential, *trust, limits_s)
        with contextlib.ExitStack() as on_failure:
            self._channel, child_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
            on_failure.callback(self._channel.close)
            with child_end:
                self._stderr_fd = create_memory_file("probe-errors")
                on_failure.callback(os.close, self._stderr_fd)
                self._child = _start_child(config, child_end, self._stderr_fd)
            on_failure.callback(self._end_child)
            threading.Thread(target=self._forward_credentials, name="probe-credentials", daemon=True).start()
            self._reader = threading.Thread(target=self._read_messages, name="probe-reader", daemon=True)
            self._reader.start()
            on_failure.pop_all()

    @property
    def pid(self) -> int:
        return self._child.pid

    def wait_until_ready(self) -> None:
        """Wait until the connections are open, the process has ended or READY_LIMIT_S has passed."""
        self._ready.wait(READY_LIMIT_S)

    def grant(
        self,
        until_s: float,
        *,
        may_write: bool,
        object_count: int = OBJECTS_PER_SERVER,
        rate_per_s: float | None = None,
    ) -> None:
        if not self._stopped.is_set():
            messages.send_message(self._channel, Grant(until_s, may_write, object_count, rate_per_s))

    def stop(self) -> None:
        """End the probe for good (I3). It sees the same end of the channel as when this process is killed."""
        self._stopped.set()
        with contextlib.suppress(OSError):
            self._channel.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._end_child()
        self._reader.join(EXIT_LIMIT_S)
        self._channel.close()
        os.close(self._stderr_fd)

    def _end_child(self) -> None:
        self.stop()
        try:
            self._child.wait(EXIT_LIMIT_S)
        except subprocess.TimeoutExpired:
            self._child.kill()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._child.wait(EXIT_LIMIT_S)

    def _read_messages(self) -> None:
        while (message := messages.receive_message(self._channel)) is not None:
            match message:
                case list():
                    self._on_windows(tuple(message))
                    self._report_first_failures(message)
                case messages.Ready():
                    self._ready.set()
                case messages.CredentialRejected():
                    with contextlib.suppress(CredentialError):
                        self._source.replace_rejected(self._credential, 0.0)
                case _:
                    pass
        if not self._stopped.is_set():
            self._end_child()
            self._on_problem(
                f"the process ended early ({self._describe_exit()}); a soak stops, other phases lack its data"
            )
        self._ready.set()

    def _describe_exit(self) -> str:
        offset = max(0, os.fstat(self._stderr_fd).st_size - _ERROR_TAIL_BYTES)
        lines = os.pread(self._stderr_fd, _ERROR_TAIL_BYTES, offset).decode(errors="replace").splitlines()
        return ": ".join((f"exit code {self._child.returncode}", *lines[-1:]))

    def _report_first_failures(self, windows: Sequence[ProbeWindow]) -> None:
        for window in windows:
            if window.first_error and window.server not in self._failed_servers:
                self._failed_servers.add(window.server)
                self._on_problem(f"first failed request to {window.server}: {window.first_error}")

    def _forward_credentials(self) -> None:
        is_reported = False
        while not self._stopped.wait(CREDENTIAL_PERIOD_S):
            try:
                credential = self._source.get_credential(RENEWAL_LIMIT_S)
            except CredentialError as error:
                # The servers now reject the old credential. Without this note, that looks like their fault.
                if not is_reported and not self._stopped.is_set():
                    self._on_problem(f"its credential expired, so its requests will fail: {error}; log in again")
                is_reported = True
                continue
            if credential != self._credential and messages.send_message(self._channel, credential):
                self._credential, is_reported = credential, False


def _start_child(config: ProbeConfig, channel: socket.socket, stderr_fd: int) -> subprocess.Popen[bytes]:
    with open(create_memory_file("probe-config"), "r+b") as stdin:
        stdin.write(messages.encode_config(config))
        stdin.seek(0)
        # -P: modules in the working directory must not be imported by a process that holds credentials.
        argv = (sys.executable, "-P", "-m", "stressor.measure.probe.child", str(channel.fileno()))
        return subprocess.Popen(
            argv, stdin=stdin, stdout=subprocess.DEVNULL, stderr=stderr_fd, pass_fds=(channel.fileno(),)
        )
