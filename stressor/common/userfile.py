"""Limits on the files that users supply: size, time to read, nesting depth and alias expansion.

Every reader of such a file starts here, so a limit is enforced before the content is built in
memory or passed to another program. docs/file-limits.md lists the limits.
"""

import codecs
import errno
import json
import os
import select
import stat
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import IO, TYPE_CHECKING, Any

from stressor.errors import ConfigError

if TYPE_CHECKING:
    import yaml

MAX_BYTES = 16 * 2**20
"""Five times an inventory of 5,000 hosts, each with an RSA key."""
MAX_DATA_BYTES = 256 * 2**20
"""For files that programs write: plan files, playbook results, tables of measurements."""
MAX_DEPTH = 100
"""Levels of nesting. PyYAML's parse time grows with the square of the depth."""
MAX_NODES = 500_000
"""YAML keys, values and collections, with aliases expanded: 5,000 hosts of 49 variables each."""
WRITER_TIMEOUT_S = 1.0
"""How long a named pipe may be without a writer."""
READ_TIMEOUT_S = 60.0
"""For a pipe or device to end. The command in `<(...)` may query a secret store first."""

_CHUNK_BYTES = 2**20
_POLL_MS = 50
_BYTE_ORDER_MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)

Events = Iterable["yaml.Event"]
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
    """Decode as UTF-8, or the encoding that a byte order mark names. Raises UnicodeDecodeError."""
    encodings = (name for mark, name in _BYTE_ORDER_MARKS if content.startswith(mark))
    return content.decode(next(encodings, "utf-8-sig"), errors)


def load_text(path: FilePath, max_bytes: int = MAX_BYTES) -> str:
    """Read and decode a text file. Raises a ConfigError that names the file."""
    try:
        return decode_text(read_bytes(path, max_bytes))
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError((describe_error(path, error),)) from error


def describe_error(path: FilePath, error: OSError | UnicodeDecodeError) -> str:
    """Build the message for an error of `read_bytes`, `read_stream` or `decode_text`."""
    if isinstance(error, UnicodeDecodeError):
        return f"{path}:1: is not {error.encoding.upper()} text (byte {error.start})"
    if error.errno in (errno.EFBIG, errno.EINVAL):
        return f"{path}:1: {error.strerror}"
    return f"{path}:1: cannot be read: {error.strerror}"


def parse_json(text: str | bytes, **options: Any) -> Any:
    """`json.loads` with the depth limit. Raises ValueError."""
    too_deep = f"nested too deeply: the limit is {MAX_DEPTH} levels"
    try:
        data = json.loads(text, **options)
    except RecursionError as error:
        raise ValueError(too_deep) from error
    level = [data] if isinstance(data, dict | list) else []
    for _ in range(MAX_DEPTH):
        level = [
            child
            for parent in level
            for child in (parent.values() if isinstance(parent, dict) else parent)
            if isinstance(child, dict | list)
        ]
        if not level:
            return data
    raise ValueError(too_deep)


@dataclass(slots=True)
class YamlSize:
    """The size of a YAML value with every alias replaced by the value that it refers to."""

    nodes: int = 0
    characters: int = 0
    depth: int = 0


def check_yaml(name: str, text: str, inspect: Callable[[Events], Events] = iter) -> YamlSize:
    """Raise ConfigError if the YAML exceeds a limit. Aliases are counted, never expanded.

    The parser's events pass through `inspect`, which may enforce further limits.
    Text that is not YAML passes with size 0: the caller's own parser reports the syntax error.
    """
    import yaml  # Not at the top: the abort path reads known_hosts through this module.

    # libyaml is much faster, but rejects a few documents that the Python parser accepts.
    for loader in (getattr(yaml, "CSafeLoader", yaml.SafeLoader), yaml.SafeLoader):
        try:
            return _measure_events(name, inspect(yaml.parse(text, Loader=loader)))
        except (yaml.YAMLError, UnicodeError):
            continue
    return YamlSize()


def _measure_events(name: str, events: Events) -> YamlSize:
    import yaml

    nodes = characters = 0
    anchors: dict[str | None, YamlSize | None] = {}
    # For each open collection: its anchor, the totals at its start, and its deepest child.
    parents: list[tuple[str | None, YamlSize]] = [(None, YamlSize())]
    for event in events:
        depth = 0
        if isinstance(event, yaml.ScalarEvent):
            nodes, characters = nodes + 1, characters + len(event.value)
            if event.anchor:
                anchors[event.anchor] = YamlSize(1, len(event.value))
        elif isinstance(event, yaml.CollectionStartEvent):
            parents.append((event.anchor, YamlSize(nodes, characters)))
            anchors[event.anchor] = None
            nodes += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, start = parents.pop()
            depth = start.depth + 1
            anchors[anchor] = YamlSize(nodes - start.nodes, characters - start.characters, depth)
        elif isinstance(event, yaml.AliasEvent):
            size = anchors.get(event.anchor, YamlSize())
            if size is None:
                problem = f"nested too deeply: alias `*{event.anchor}` is inside its own anchor"
                raise _limit_error(name, event, problem)
            nodes, characters, depth = nodes + size.nodes, characters + size.characters, size.depth
        if depth:
            parents[-1][1].depth = max(parents[-1][1].depth, depth)
        total_depth = len(parents) - 1 + depth
        if nodes > MAX_NODES or characters > MAX_BYTES or total_depth > MAX_DEPTH:
            raise _limit_error(name, event, _describe_excess(nodes, characters))
    return YamlSize(nodes, characters, parents[0][1].depth)


def _describe_excess(nodes: int, characters: int) -> str:
    if nodes > MAX_NODES:
        return (
            f"has {nodes:,} values up to here, with aliases expanded; the limit is {MAX_NODES:,}: "
            "remove values or nested aliases"
        )
    if characters > MAX_BYTES:
        return f"is larger than {MAX_BYTES >> 20} MiB with aliases expanded: use fewer aliases"
    return f"nested too deeply to be read: the limit is {MAX_DEPTH} levels"


def _limit_error(name: str, event: "yaml.Event", problem: str) -> ConfigError:
    line = event.start_mark.line + 1 if event.start_mark else 1
    return ConfigError((f"{name}:{line}: {problem}",))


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
