from stressor.errors import ChannelClosed

UNSENT_LIMIT_BYTES = 64 * 1024
"""A peer with more unread data than this is considered gone."""

LINE_LIMIT_BYTES = 1024 * 1024
"""Longer than any valid protocol line."""


def encode_line(line: str) -> bytes:
    """Append a newline and encode. Raises ValueError if `line` contains a line break."""
    if "\n" in line or "\r" in line:
        raise ValueError("a line must not contain a line break")
    return line.encode() + b"\n"


def require_buffer_space(unsent: int, more: int) -> None:
    """Raise ChannelClosed if `more` bytes would overflow the send buffer."""
    if unsent + more > UNSENT_LIMIT_BYTES:
        raise ChannelClosed(f"send buffer full: {unsent} unread + {more} new bytes (limit {UNSENT_LIMIT_BYTES})")


class LineBuffer:
    """Assembles complete lines from pieces. Text is UTF-8, with bad bytes replaced."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> tuple[str, ...]:
        """Return the lines completed by `data`. Raises ChannelClosed if a line exceeds the limit."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        if len(self._rest) > LINE_LIMIT_BYTES:
            raise ChannelClosed(f"line exceeds {LINE_LIMIT_BYTES} bytes")
        return tuple(line.decode("utf-8", "replace").removesuffix("\r") for line in lines)
