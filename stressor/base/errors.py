"""Exception classes and exit codes.

Adapters convert third-party exceptions to these, with the cause chained, so callers never depend on a library.
"""

from collections.abc import Mapping
from enum import IntEnum


class ExitCode(IntEnum):
    """Exit codes, shared by all commands."""

    PASS = 0
    INTERNAL = 1
    USAGE = 2
    REFUSED = 3
    UNVERIFIED_HOSTS = 4
    LOCK_HELD = 5
    INCONCLUSIVE = 6
    FAILED = 7
    REGRESSION = 8
    NOT_PROVEN_DEAD = 98
    BREACH = 99
    BUDGET = 124
    INTERRUPTED = 130
    TERMINATED = 143


EXIT_CODE_DESCRIPTIONS: Mapping[ExitCode, str] = frozendict(
    {
        ExitCode.PASS: "passed, READY, or every host is proven clean",
        ExitCode.INTERNAL: "unexpected error, or a bug",
        ExitCode.USAGE: "invalid options or files; nothing was changed",
        ExitCode.REFUSED: "a precondition is not met; nothing was started",
        ExitCode.UNVERIFIED_HOSTS: "a host is unreachable, unverified or unhealthy",
        ExitCode.LOCK_HELD: "another run holds the cluster or a host",
        ExitCode.INCONCLUSIVE: "nothing failed, but a result is unknown; CANNOT TELL",
        ExitCode.FAILED: "a check failed, NOT READY, or etcd is unhealthy",
        ExitCode.REGRESSION: "a regression was found",
        ExitCode.NOT_PROVEN_DEAD: "load may still be running: page on-call, run `stressor abort`",
        ExitCode.BREACH: "load was stopped, and every host is proven clean",
        ExitCode.BUDGET: "the command's time budget expired",
        ExitCode.INTERRUPTED: "Ctrl-C; no load was started, or it is proven stopped",
        ExitCode.TERMINATED: "SIGTERM; no load was started, or it is proven stopped",
    }
)


class StressorError(Exception):
    """Base class of expected errors. The command exits with `exit_code`."""

    exit_code = ExitCode.INTERNAL


class ConfigError(StressorError):
    """Invalid files or options. Each line has the form `file:line: problem and remedy`."""

    exit_code = ExitCode.USAGE

    def __init__(self, problems: tuple[str, ...]) -> None:
        super().__init__("\n".join(problems))
        self.problems = problems


class RefusalError(StressorError):
    """Base class of refusals. `code` identifies the condition in JSON output and, unlike the message, is stable.

    `fields` are added to the JSON output.
    """

    def __init__(self, message: str, *, code: str, fields: dict[str, object] | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.fields = fields or {}


class Refused(RefusalError):
    """A precondition is not met, and nothing was started."""

    exit_code = ExitCode.REFUSED


class NoSnapshot(StressorError):
    """An etcd snapshot could not be taken, or failed its verification."""

    exit_code = ExitCode.FAILED


class LockHeld(RefusalError):
    """Another run holds the cluster or a host. The message names the run and how to abort it."""

    exit_code = ExitCode.LOCK_HELD


class NotProvenDead(StressorError):
    """The controller has stopped and load may still be running. The message gives the command to run."""

    exit_code = ExitCode.NOT_PROVEN_DEAD


class RemoteError(StressorError):
    """A channel or stream to a host failed. The message names the host, operation and deadline."""


class ChannelClosed(RemoteError):
    """Either end closed the channel."""


class KubeError(StressorError):
    """A Kubernetes API request failed or timed out. The message names the verb, object and deadline."""


class ProfileError(StressorError):
    """A file is not a readable CPU profile."""

    exit_code = ExitCode.USAGE


class JournalError(StressorError):
    """The journal could not be written or read."""


class HistoryError(StressorError):
    """The history database could not be written or read."""


COMPLETED_CODES = (ExitCode.PASS, ExitCode.INCONCLUSIVE, ExitCode.FAILED)
"""Exit codes of a completed run. Any other code is passed on unchanged."""
SIGNAL_EXIT_BASE = 128
"""Shells add this to the number of the signal that ended a process."""
NOT_STARTED_CODES = (ExitCode.USAGE, ExitCode.REFUSED, ExitCode.LOCK_HELD)
"""Exit codes of a run that never started load, although it may have an ID and a journal."""
