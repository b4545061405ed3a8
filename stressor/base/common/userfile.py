"""Limits on the files that users supply: size and time to read. `parse_limits` limits their structure.

Every reader of such a file starts here, so a limit is enforced before the content is built in
memory or passed to another program. docs/reference/inventory.md lists the limits.
"""

import errno
import os
import select
import stat
import time
from typing import IO

from stressor.base.errors import ConfigError

MAX_BYTES = 16 * 2**20
"""Five times an inventory of 5,000 hosts, each with an RSA key."""
MAX_DATA_BYTES = 256 * 2**20
"""For files that programs write: plan files, playbook results, tables of measurements."""
WRITER_TIMEOUT_S = 1.0
"""How long a named pipe may be without a writer."""
READ_TIMEOUT_S = 60.0
"""For a pipe or device to end. The command in `<(...)` may query a secret store first."""

_CHUNK_BYTES = 2**20
_POLL_MS = 50
FilePath = str | os.PathLike[str]


def read_bytes(path: FilePath, max_bytes: int = MAX_BYTES, *, timeout_s: float = READ_TIMEOUT_S) -> bytes:
    """Read a file, pipe or device. Raises OSError, also for an exceeded limit."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
    try:
        status = os.fstat(descriptor)
        if stat.S_ISREG(status.st_mode) and status.st_size > max_bytes:
            raise _size_error(max_bytes)
        return _read_to_end(descriptor, stat.S_ISFIFO(status.st_mode), max_bytes, timeout_s)
    except OSError as error:
        error.filename = os.fspath(path)
        raise
    finally:
        os.close(descriptor)


def check_regular_file(path: FilePath) -> None:
    """For a file that a library opens itself, or that is read more than once. Raises OSError
    unless it is /dev/null or a regular file within the size limit."""
    status = os.stat(path)
    if not stat.S_ISREG(status.st_mode) and not os.path.samestat(status, os.stat(os.devnull)):
        raise OSError(errno.EINVAL, "is not a regular file: save the content to a file")
    if status.st_size > MAX_BYTES:
        raise _size_error(MAX_BYTES)


def read_stream(stream: IO[bytes], max_bytes: int = MAX_BYTES) -> bytes:
    """Read a stream such as standard input, however slow its writer. Raises OSError."""
    content = bytearray()
    while chunk := stream.read(_CHUNK_BYTES):
        content += chunk
        if len(content) > max_bytes:
            raise _size_error(max_bytes)
    return bytes(content)


def decode_text(content: bytes, errors: str = "strict") -> str:
    """Decode as UTF-8, with or without a byte order mark. Raises UnicodeDecodeError."""
    return content.decode("utf-8-sig", errors)


def load_text(path: FilePath) -> str:
    """Read and decode a text file. Raises a ConfigError that names the file."""
    try:
        return decode_text(read_bytes(path))
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError((describe_error(path, error),)) from error


def describe_error(path: FilePath, error: OSError | UnicodeDecodeError) -> str:
    """Build the message for an error of `read_bytes`, `read_stream` or `decode_text`."""
    if isinstance(error, UnicodeDecodeError):
        # The lines end with the invalid byte, so the length of the last one is its column.
        lines = error.object[: error.start + 1].splitlines()
        column = len(decode_text(lines[-1], "replace"))
        problem = f"the byte 0x{error.object[error.start]:02X} in column {column} is not UTF-8"
        return f"{path}:{len(lines)}: {problem}: save the file as UTF-8, not as UTF-16 or Windows-1252"
    if error.errno in (errno.EFBIG, errno.EINVAL):
        return f"{path}:1: {error.strerror}"
    return f"{path}:1: cannot be read: {error.strerror}"


def _size_error(max_bytes: int) -> OSError:
    limit = f"{max_bytes >> 20} MiB" if max_bytes >= 2**20 else f"{max_bytes} bytes"
    return OSError(errno.EFBIG, f"is larger than {limit}")


def _read_to_end(descriptor: int, is_pipe: bool, max_bytes: int, timeout_s: float) -> bytes:
    started_s = time.monotonic()
    poller = select.poll()
    poller.register(descriptor, select.POLLIN)
    content = bytearray()
    while True:
        try:
            chunk = os.read(descriptor, _CHUNK_BYTES)
        except BlockingIOError:
            chunk = None
        if chunk:
            content += chunk
            if len(content) > max_bytes:
                raise _size_error(max_bytes)
        elif chunk is None:
            poller.poll(_POLL_MS)
        elif content or not is_pipe:
            return bytes(content)
        # A pipe also reads as empty before its first writer. Only a writer that left sets POLLHUP.
        elif events := poller.poll(_POLL_MS):
            if events[0][1] == select.POLLHUP:
                return b""
        elif time.monotonic() - started_s > WRITER_TIMEOUT_S:
            raise OSError(errno.ETIMEDOUT, "it is a named pipe that no process writes to")
        if (is_pipe or chunk is None) and time.monotonic() - started_s > timeout_s:
            raise OSError(errno.ETIMEDOUT, f"the pipe or device did not end within {timeout_s:g} s")
