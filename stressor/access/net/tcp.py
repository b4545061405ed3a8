"""Connect to a name that has several addresses, some of which may be silent. It starts no thread."""

import os
import selectors
import socket
from contextlib import ExitStack, suppress

from stressor.base.common.concurrency import Deadline

ATTEMPT_DELAY_S = 0.2
"""The head start of each address over the next, as in curl (see RFC 8305)."""


def connect_to_any_address(host: str, port: int, deadline: Deadline) -> socket.socket:
    """Return the first connection that succeeds. Raises TimeoutError, or the OSError of the last address to fail.

    The name lookup ignores the deadline.
    """
    addresses = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    # Even the last address gets half of the time.
    delay_s = min(ATTEMPT_DELAY_S, deadline.remaining_s() / 2 / len(addresses))
    failure = OSError()
    with ExitStack() as attempts, selectors.DefaultSelector() as pending:
        while addresses or pending.get_map():
            if deadline.is_expired():
                raise TimeoutError("timed out")
            if addresses:
                family, kind, protocol, _, address = addresses.pop(0)
                try:
                    attempt = attempts.enter_context(socket.socket(family, kind, protocol))
                    attempt.setblocking(False)
                    with suppress(BlockingIOError):
                        attempt.connect(address)
                except OSError as error:
                    failure = error
                    continue
                pending.register(attempt, selectors.EVENT_WRITE, attempt)
            for key, _events in pending.select(delay_s if addresses else deadline.remaining_s()):
                ready: socket.socket = pending.unregister(key.fileobj).data
                code = ready.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                if code == 0:
                    # The copy outlives the attempts, which are all closed.
                    ready.settimeout(max(0.001, deadline.remaining_s()))
                    return ready.dup()
                failure = OSError(code, os.strerror(code))
    raise failure
