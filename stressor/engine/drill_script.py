"""Run the abort script and parse its output."""

import re
import selectors
from collections.abc import Callable, Iterator, Sequence

from stressor.abort.shell_script import sanitize_ascii
from stressor.engine.drill_trial import build_unverified_proof
from stressor.errors import ChannelClosed, RemoteError
from stressor.model import HostProof, HostState
from stressor.ssh import process

SCRIPT_POLL_S = 0.25
"""How often the remaining time is checked. It drops to zero on an interrupt."""


def parse_script_output(host: str, output: str) -> HostProof:
    """Return the proof for `host`, or UNVERIFIED if the output has no line for it."""
    proofs = (parse_script_line(host, line) for line in output.splitlines())
    return next(filter(None, proofs), build_unverified_proof(host, "the abort script did not report on this host"))


def parse_script_line(host: str, line: str) -> HostProof | None:
    """Return None if the line is not about `host`."""
    start = f"  {sanitize_ascii(host):<14} "
    state, _, rest = line.removeprefix(start).partition(" ")
    if not line.startswith(start) or state not in tuple(HostState):
        return None
    detail = rest.strip()
    count = re.match(r"(\d+) processes killed", detail)
    return HostProof(host, HostState(state), int(count[1]) if count else 0, detail=detail)


def stream_script_output(argv: Sequence[str], get_remaining_s: Callable[[], float]) -> Iterator[str]:
    """Yield a child's output lines. On timeout, kill it and its descendants, which could hold the pipe open.

    Raises RemoteError if it cannot be started.
    """
    try:
        channel = process.PipeChannel(process.start_child(argv), kill=True)
    except OSError as error:
        raise RemoteError(f"{argv[0]} cannot be started: {error.strerror}") from error
    try:
        with selectors.DefaultSelector() as selector:
            selector.register(channel.fileno(), selectors.EVENT_READ)
            while (wait_s := get_remaining_s()) > 0:
                if selector.select(min(wait_s, SCRIPT_POLL_S)):
                    yield from channel.receive()
    except ChannelClosed:
        return
    finally:
        channel.close()
