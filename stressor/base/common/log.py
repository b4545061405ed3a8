"""Structured logging (logfmt) to stderr and to a file.

The journal is the record of a run; no decision depends on the log. A log that cannot be written stops nothing: lines
are dropped and the count is reported. `open_log` imports structlog lazily, because emergency commands do not log and
must start fast.
"""

import contextlib
import os
import queue
import sys
import threading
from collections.abc import Iterator, MutableMapping
from enum import StrEnum
from functools import partialmethod
from pathlib import Path
from typing import Protocol

from stressor.base.errors import ConfigError

MAX_QUEUED_LINES = 10_000
"""Lines queued for the file (a few megabytes). If the disk stalls, further lines are dropped."""
CLOSE_TIMEOUT_S = 2.0
"""How long a command waits at exit for queued lines to be written."""
_KEY_ORDER = ("timestamp", "level", "event", "run", "phase", "node")


class LogLevel(StrEnum):
    """Log levels, lowest first."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class Logger(Protocol):
    """The logger interface. No method raises.

    `bind` returns a logger that adds the values to every line. `run`, `phase` and `node` come first.
    """

    def bind(self, **values: object) -> Logger: ...

    def debug(self, event: str, **values: object) -> object: ...

    def info(self, event: str, **values: object) -> object: ...

    def warning(self, event: str, **values: object) -> object: ...

    def error(self, event: str, **values: object) -> object: ...


class TextStream(Protocol):
    """A text stream such as stderr."""

    def write(self, text: str, /) -> object: ...

    def flush(self) -> object: ...


class NullLogger:
    """A logger that discards everything."""

    def bind(self, **values: object) -> NullLogger:
        return self

    def debug(self, event: str, **values: object) -> None: ...

    def info(self, event: str, **values: object) -> None: ...

    def warning(self, event: str, **values: object) -> None: ...

    def error(self, event: str, **values: object) -> None: ...


@contextlib.contextmanager
def open_log(level: LogLevel, file: Path | None = None, stderr: TextStream | None = None) -> Iterator[Logger]:
    """Provide a logger for the duration of the block.

    `stderr`, if given, gets `level` and above. `file` gets the same and always INFO and above; it is appended to, or
    created with mode 0600. Raises ConfigError if the file cannot be opened, and nothing afterwards.
    """
    import structlog

    sinks: list[tuple[int, _StreamSink | _FileSink]] = []
    if stderr is not None:
        sinks.append((_get_level_number(level), _StreamSink(stderr)))
    file_sink = None if file is None else _FileSink(_open_log_file(file))
    if file_sink is not None:
        sinks.append((min(_get_level_number(level), _get_level_number(LogLevel.INFO)), file_sink))
    # Without sinks the level is CRITICAL, which no method logs at.
    lowest_level = min((number for number, _ in sinks), default=50)
    processors = structlog.processors
    try:
        yield structlog.wrap_logger(
            _Tee(tuple(sinks)),
            processors=[
                processors.add_log_level,
                processors.TimeStamper(fmt="iso", utc=True),
                _sanitize_values,
                processors.LogfmtRenderer(key_order=_KEY_ORDER, drop_missing=True, bool_as_flag=False),
            ],
            wrapper_class=structlog.make_filtering_bound_logger(lowest_level),
            context_class=dict,
        )
    finally:
        if file_sink is not None and file is not None:
            _close_log_file(file_sink, file)


def _get_level_number(level: LogLevel) -> int:
    return 10 * (tuple(LogLevel).index(level) + 1)


def _open_log_file(path: Path) -> int:
    """Open without blocking, so that a pipe without a reader is an error instead of a hang."""
    flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC | os.O_NONBLOCK
    try:
        return os.open(path, flags, 0o600)
    except OSError as error:
        raise ConfigError((f"{path}: cannot open the log file: {error.strerror}",)) from error


def _close_log_file(file_sink: _FileSink, path: Path) -> None:
    lost = file_sink.close(CLOSE_TIMEOUT_S)
    if lost and sys.stderr is not None:
        with contextlib.suppress(OSError):
            print(f"stressor: {path}: {lost} log lines were lost", file=sys.stderr)


def _sanitize_values(_logger: object, _method: str, values: MutableMapping[str, object]) -> dict[str, object]:
    """Reduce each value to one printable line: host and tool output is untrusted. None is `?`."""
    return {name: _format_value(value) for name, value in values.items()}


def _format_value(value: object) -> str | int | bool:
    if isinstance(value, int | bool):
        return value
    if value is None:
        return "?"
    if isinstance(value, float):
        return f"{value:.6g}"
    if isinstance(value, tuple | list):
        return ",".join(str(_format_value(item)) for item in value)
    return "".join(c if c.isprintable() else ascii(c)[1:-1] for c in str(value).replace("\n", " "))


class _StreamSink:
    """Writes lines to a terminal until a write fails."""

    def __init__(self, stream: TextStream) -> None:
        self._stream, self._failed = stream, False

    def put(self, line: str) -> None:
        if not self._failed:
            try:
                self._stream.write(line + "\n")
                self._stream.flush()
            except OSError, ValueError:
                self._failed = True


class _FileSink:
    """Writes lines from a background thread, so that callers never wait for the disk."""

    def __init__(self, fd: int) -> None:
        self._fd, self._lost, self._truncated = fd, 0, False
        self._lines: queue.Queue[str | None] = queue.Queue(MAX_QUEUED_LINES)
        self._thread = threading.Thread(target=self._write_queued_lines, name="log", daemon=True)
        self._thread.start()

    def put(self, line: str) -> None:
        try:
            self._lines.put_nowait(line)
        except queue.Full:
            self._lost += 1

    def close(self, wait_s: float) -> int:
        """Flush for at most `wait_s` and return the number of lost lines."""
        with contextlib.suppress(queue.Full):
            self._lines.put(None, timeout=wait_s)
        self._thread.join(wait_s)
        if self._thread.is_alive():
            return self._lost + self._lines.qsize()
        os.close(self._fd)
        return self._lost

    def _write_queued_lines(self) -> None:
        while (line := self._lines.get()) is not None:
            try:
                self._append_line(line)
            except OSError:
                self._lost += 1

    def _append_line(self, line: str) -> None:
        """Append a line. If a full disk truncated the previous line, terminate that one first."""
        data = ("\n" if self._truncated else "").encode() + line.encode() + b"\n"
        while data:
            written = os.write(self._fd, data)
            data = data[written:]
            self._truncated = bool(data)


class _Tee:
    """The structlog backend: passes rendered lines to every sink whose level they reach."""

    def __init__(self, sinks: tuple[tuple[int, _StreamSink | _FileSink], ...]) -> None:
        self._sinks = sinks

    def _dispatch_line(self, level: LogLevel, line: str) -> None:
        for min_level, sink in self._sinks:
            if _get_level_number(level) >= min_level:
                sink.put(line)

    debug = partialmethod(_dispatch_line, LogLevel.DEBUG)
    info = partialmethod(_dispatch_line, LogLevel.INFO)
    warning = partialmethod(_dispatch_line, LogLevel.WARNING)
    error = partialmethod(_dispatch_line, LogLevel.ERROR)
