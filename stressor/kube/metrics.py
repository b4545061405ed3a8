"""GET /metrics of one API server, line by line: its page may be many megabytes long, and nobody has
to hold it whole. Server and login are verified and used as for /readyz."""

from collections.abc import Generator

from stressor.errors import KubeError
from stressor.kube.readyz import Credentials, answering

_PATH = "/metrics"
_PIECE_BYTES = 64 * 1024
_LINE_BYTES = 64 * 1024
"""A line longer than this is none of an exposition."""
_NOT_ALLOWED = frozenset({401, 403})


def metrics(endpoint_url: str, credentials: Credentials, deadline_s: float) -> Generator[bytes, None, None]:
    """Each line of the page, without its end, while it arrives. It is asked for uncompressed: to
    pack it would cost the server more than to send it.

    Raises KubeError when the whole page did not come within `deadline_s`, whatever of it was
    yielded before, and when the server answered anything but 200.
    """
    with answering(endpoint_url, _PATH, credentials, deadline_s) as response:
        if response.status != 200:
            why = ": this login may not read it" if response.status in _NOT_ALLOWED else ""
            raise KubeError(f"{_PATH} answered {response.status}{why}")
        rest = b""
        while piece := response.read(_PIECE_BYTES):
            *lines, rest = (rest + piece).split(b"\n")
            yield from lines
            if len(rest) > _LINE_BYTES:
                raise ValueError("a line without an end")
        if rest or response.length:
            raise ValueError("the page ended early")
