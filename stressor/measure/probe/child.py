"""The probe's process. It reads its configuration from stdin, and ends when the run closes the channel or dies.

It has its own interpreter and SSH logins, so the controller's work cannot delay a timed request.
"""

import contextlib
import gc
import os
import signal
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import groupby

from stressor.access.kube.connection import ApiServerCredentials, ApiTarget
from stressor.access.kube.dialers import Dialer, TunnelDeniedError, dial_directly, dial_through_proxy, dial_through_ssh
from stressor.access.kube.model import Credential
from stressor.access.ssh.base import Remote, Stream
from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.errors import RemoteError
from stressor.base.model.signals import ProbeWindow
from stressor.measure.probe import messages, spec
from stressor.measure.probe.engine import ProbeEngine, ProbeServer, ProbeSettings
from stressor.measure.probe.messages import Grant, ProbeConfig, ProbeRoute

LOGIN_S = 14.0
_SWITCH_INTERVAL_S = 0.0002
"""How long a thread with a due request or a response waits for the interpreter. The default is 5 ms."""


class _ForwardedCredential:
    """The credential that the run sent last. The run refreshes it, so no request waits for a plugin."""

    def __init__(self, credential: Credential, channel: socket.socket) -> None:
        self.current, self._channel = credential, channel

    def get_credential(self, wait_s: float) -> Credential:
        return self.current

    def replace_rejected(self, rejected: Credential, wait_s: float) -> Credential | None:
        if rejected == self.current:
            messages.send_message(self._channel, messages.CredentialRejected())
        return None


class _TunnelDialer:
    """After a denied login, every failure counts as denied until a tunnel opens.

    Requests then queue behind the next login and time out, which would look like a hanging API server.
    """

    def __init__(self, remote: Remote, address: str) -> None:
        self._remote, self._address = remote, address
        self._denial = ""

    def dial(self, host: str, port: int, timeout_s: float) -> Stream:
        try:
            stream = dial_through_ssh(self._remote, self._address, host, port, timeout_s)
        except TunnelDeniedError as error:
            self._denial = str(error)
            raise
        except (OSError, RemoteError) as error:
            if denial := self._denial:
                raise TunnelDeniedError(denial) from error
            raise
        self._denial = ""
        return stream


def serve_run(config: ProbeConfig, channel: socket.socket) -> None:
    """Probe as the run grants it, until the channel closes."""
    source = _ForwardedCredential(config.credential, channel)
    credentials = ApiServerCredentials(
        source, config.authority, config.server_name, config.name_is_fixed, config.headers
    )

    with contextlib.ExitStack() as stack:
        remotes = {r.server: connect_with_fallback(r.tunnel_host) for r in config.routes if r.tunnel_host is not None}
        for remote in remotes.values():
            stack.callback(remote.close)
        targets = (ApiTarget(r.url, credentials, _select_dialer(r, remotes.get(r.server))) for r in config.routes)
        servers = [
            ProbeServer(route.server, target, config.namespace, spec.list_object_names(index))
            for index, (route, target) in enumerate(zip(config.routes, targets, strict=True))
        ]
        settings = ProbeSettings(config.rate_per_s, timeout_s=max(config.limits_s), limits_s=config.limits_s)
        engine = ProbeEngine(servers, settings)
        stack.callback(engine.stop)
        work = partial(_run_engine, engine, tuple(remotes.values()), channel)
        threading.Thread(target=work, name="probe-schedule", daemon=True).start()
        while (message := messages.receive_message(channel)) is not None:
            if isinstance(message, Grant):
                engine.grant = message
            elif isinstance(message, Credential):
                source.current = message


def _select_dialer(route: ProbeRoute, remote: Remote | None) -> Dialer:
    if remote is not None:
        return _TunnelDialer(remote, route.tunnel_address).dial
    return dial_directly if route.proxy_url is None else partial(dial_through_proxy, route.proxy_url)


def _run_engine(engine: ProbeEngine, remotes: tuple[Remote, ...], channel: socket.socket) -> None:
    def report(windows: tuple[ProbeWindow, ...]) -> None:
        # One message for each second: after a stall, all of them together could exceed a message's size.
        for _, second in groupby(windows, key=lambda window: window.from_s):
            messages.send_message(channel, list(second))

    try:
        with ThreadPoolExecutor(spec.MAX_SERVERS) as pool:
            # A failed login shows in the requests.
            list(pool.map(lambda remote: remote.run(("true",), deadline_s=LOGIN_S), remotes))
        engine.warm_up()
        # Without this, a full collection would scan all imported modules during a request.
        gc.freeze()
        messages.send_message(channel, messages.Ready())
        engine.run(report)
    finally:
        channel.shutdown(socket.SHUT_WR)


def main() -> None:
    # The run decides what a signal to its process group means, and then closes the channel.
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    config = messages.decode_config(sys.stdin.buffer.read())
    channel = socket.socket(fileno=int(sys.argv[1]))
    channel.set_inheritable(False)
    serve_run(config, channel)
    # Do not wait for a thread that is still logging in.
    os._exit(0)


if __name__ == "__main__":
    main()
