import socket
from collections.abc import Callable

from stressor.errors import ChannelClosed, RemoteError


class SocketStream:
    """A Stream over a socket. Raises TimeoutError on timeout and RemoteError on other failures."""

    def __init__(self, raw: socket.socket, release: Callable[[], object]) -> None:
        self._raw = raw
        self._release = release
        self._closed = False

    def settimeout(self, timeout: float | None) -> None:
        self._raw.settimeout(timeout)

    def sendall(self, data: bytes) -> None:
        try:
            self._raw.sendall(data)
        except TimeoutError:
            raise
        except OSError as error:
            raise self._convert_error(error) from error

    def recv(self, size: int) -> bytes:
        try:
            return self._raw.recv(size)
        except TimeoutError:
            raise
        except OSError as error:
            raise self._convert_error(error) from error

    def close(self) -> None:
        """Close the socket and release the underlying transport."""
        if not self._closed:
            self._closed = True
            self._raw.close()
            self._release()

    def _convert_error(self, error: OSError) -> RemoteError:
        if self._closed:
            return ChannelClosed("the stream was closed locally")
        return RemoteError(f"the stream failed: {error.strerror or error}")
