"""Converts an argv to an SSH command string, and the session's output back to an outcome.

A fixed wrapper prints BEGIN on stdout and stderr and then execs the command. Output before BEGIN comes from shell
startup files or sudo and is discarded. A missing BEGIN shows that the command never started, whatever the locale.
"""

import shlex
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from stressor.access.ssh.base import CommandOutcome, Completed, SshError, TimedOut, UnreachableReason
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import ChannelClosed
from stressor.base.model.hosts import Host

OUTPUT_LIMIT_BYTES = 8 * 1024 * 1024
"""Limit per output stream. Further output is read and discarded so that the command can finish."""

BEGIN = b"stressor-begin\n"
BEGIN_SCRIPT = "printf 'stressor-begin\\n'; printf 'stressor-begin\\n' >&2; exec \"$@\""
_NOISE_LIMIT_BYTES = 64 * 1024

_PUT_SCRIPT = """\
case "$1" in /*) ;; *) echo "not an absolute path: $1" >&2; exit 2 ;; esac
if [ -d "$1" ]; then echo "is a directory: $1" >&2; exit 2; fi
umask 077
temp="$1.stressor-$$"
trap 'rm -f -- "$temp"' EXIT
set -C
cat > "$temp" || exit 1
size=$(wc -c < "$temp") || exit 1
if [ "$size" -ne "$3" ]; then echo "got $size of $3 bytes" >&2; exit 1; fi
chmod -- "$2" "$temp" && mv -f -- "$temp" "$1"
"""


@dataclass(frozen=True, slots=True)
class ProcessResult:
    """The output of a child process or an SSH session. `returncode` is None if it ran past the deadline."""

    returncode: int | None
    stdout: bytes
    stderr: bytes


@runtime_checkable
class OutputReporting(Protocol):
    """A backend that shows a command's output to its deadline while the command runs."""

    def run_until(self, argv: Sequence[str], deadline: Deadline, stdin: bytes = b"") -> CommandOutcome:
        """Like Remote.run, with a deadline that may move."""
        ...


class FileTransferMixin(ABC):
    """Implements `put` and `get` in terms of `run`."""

    @abstractmethod
    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        """See Remote.run."""

    def put(self, data: bytes, path: str, *, mode: int, deadline_s: float) -> CommandOutcome:
        """See Remote.put. The host checks the size, because a dropped connection looks like a normal end of input."""
        argv = ("sh", "-c", _PUT_SCRIPT, "sh", path, format(mode, "o"), str(len(data)))
        return self.run(argv, deadline_s=deadline_s, stdin=data)

    def get(self, path: str, *, deadline_s: float) -> CommandOutcome:
        """See Remote.get."""
        return self.run(("cat", "--", path), deadline_s=deadline_s)


def wrap_with_sudo(host: Host, argv: Sequence[str]) -> tuple[str, ...]:
    """Prefix `argv` with non-interactive sudo if the host requires it."""
    if not argv:
        raise ValueError("argv must not be empty")
    return ("sudo", "-n", "--", *argv) if host.become else tuple(argv)


def wrap_with_begin_marker(host: Host, argv: Sequence[str]) -> tuple[str, ...]:
    """Wrap `argv` in the script that prints BEGIN."""
    if not argv:
        raise ValueError("argv must not be empty")
    return wrap_with_sudo(host, ("sh", "-c", BEGIN_SCRIPT, "sh", *argv))


def format_remote_command(host: Host, argv: Sequence[str]) -> str:
    """Return the quoted string for the remote login shell."""
    return shlex.join(wrap_with_begin_marker(host, argv))


def extract_command_output(raw: bytes) -> bytes | None:
    """Return the output after BEGIN, up to the limit, or None if the command never started."""
    _, marker, output = raw.partition(BEGIN)
    return output[:OUTPUT_LIMIT_BYTES] if marker else None


def build_outcome(host: Host, result: ProcessResult, took_s: float) -> CommandOutcome:
    """Build the outcome of a session that exited or timed out."""
    stdout = extract_command_output(result.stdout)
    if result.returncode is None:
        host_line = _get_login_line(result.stdout, result.stderr) if stdout is None else ""
        return TimedOut(host.name, took_s, stdout or b"", host_line)
    if stdout is None:
        return explain_start_failure(host, result.returncode, result.stderr, result.stdout).to_unreachable(host)
    command_err = extract_command_output(result.stderr)
    stderr = result.stderr[:OUTPUT_LIMIT_BYTES] if command_err is None else command_err
    return Completed(result.returncode, stdout, stderr, took_s, noise_bytes=result.stdout.index(BEGIN))


def explain_start_failure(host: Host, returncode: int, err: bytes, out: bytes = b"") -> SshError:
    """Explain why a session exited before the command started: sudo, or else the login shell."""
    line = _get_login_line(out, err)
    if host.become:
        return SshError(UnreachableReason.SUDO, line or f"sudo -n exited {returncode}", host_line=line)
    problem = f"the login shell exited {returncode} before the command started"
    return SshError(UnreachableReason.PROTOCOL, f"{problem}: {line}" if line else problem, host_line=line)


def _get_login_line(out: bytes, err: bytes) -> str:
    """sshd and sudo give their reasons on stderr. nologin and the forced command of a cloud image use stdout."""
    return get_last_line(err) or get_last_line(out)


def explain_stream_end(stderr: bytes) -> ChannelClosed:
    """Explain why a CommandStream has ended."""
    return ChannelClosed(get_last_line(stderr.rpartition(BEGIN)[2]) or "the command or its connection ended early")


def get_last_line(text: bytes) -> str:
    """Return the last non-empty line."""
    lines = [line.strip() for line in text.decode("utf-8", "replace").splitlines()]
    return next((line for line in reversed(lines) if line), "")


class OutputBuffer(bytearray):
    """A size-limited buffer for one output stream."""

    def add(self, data: bytes) -> None:
        """Append as much as fits. Login shell output has a separate allowance."""
        self.extend(data[: OUTPUT_LIMIT_BYTES + _NOISE_LIMIT_BYTES - len(self)])
