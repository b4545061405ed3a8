"""The error tree and the exit codes: the bottom of the house, imported by everything.

Third-party exceptions are mapped to these at the seam where they arise, with the cause chained, so
that nothing above an adapter has to know which library was in use.
"""

from collections.abc import Mapping
from enum import IntEnum
from types import MappingProxyType


class ExitCode(IntEnum):
    """What a verb answers to its caller. One table for every verb (docs/exit-codes.md)."""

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


MEANINGS: Mapping[ExitCode, str] = MappingProxyType(
    {
        ExitCode.PASS: "passed, or every host is proven clean",
        ExitCode.INTERNAL: "an error without a code of its own, or a bug",
        ExitCode.USAGE: "a mistake in options or files; nothing was touched",
        ExitCode.REFUSED: "a precondition is not met; nothing was started",
        ExitCode.UNVERIFIED_HOSTS: "some host is unreachable, unverified or not well",
        ExitCode.LOCK_HELD: "another run holds the cluster or a host",
        ExitCode.INCONCLUSIVE: "nothing failed, and something is not known",
        ExitCode.FAILED: "a verdict failed, without a breach; etcd is sick",
        ExitCode.REGRESSION: "a metric has become worse, in more than one run",
        ExitCode.NOT_PROVEN_DEAD: "load may be alive: page a human, run `stressor abort`",
        ExitCode.BREACH: "load was stopped, and every host is proven clean",
        ExitCode.BUDGET: "the verb's own time ran out",
        ExitCode.INTERRUPTED: "Ctrl-C; a run has started nothing, or proven it dead",
        ExitCode.TERMINATED: "SIGTERM; the same",
    }
)


class StressorError(Exception):
    """Any failure that stressor names itself; `exit_code` is what a verb ends with on it."""

    exit_code = ExitCode.INTERNAL


class ConfigError(StressorError):
    """One or more mistakes in files or options, each line as `file:line: what, and the remedy`."""

    exit_code = ExitCode.USAGE

    def __init__(self, mistakes: tuple[str, ...]) -> None:
        super().__init__("\n".join(mistakes))
        self.mistakes = mistakes


class Refused(StressorError):
    """A precondition of load is not met; nothing was started."""

    exit_code = ExitCode.REFUSED


class NoSnapshot(StressorError):
    """There is no snapshot under the name that was asked for; the message says what went wrong."""

    exit_code = ExitCode.FAILED


class LockHeld(StressorError):
    """Another run holds the cluster or a host; the message names it and how to abort it."""

    exit_code = ExitCode.LOCK_HELD


class NotProvenDead(StressorError):
    """Nobody decides any more, and load may live; the message says what to type."""

    exit_code = ExitCode.NOT_PROVEN_DEAD


class RemoteError(StressorError):
    """A channel or stream to a host broke; the message names host, operation and deadline."""


class ChannelClosed(RemoteError):
    """The peer closed a channel, or it was closed here: nothing more can be sent or received."""


class KubeError(StressorError):
    """The Kubernetes API refused or did not answer in time; names verb, object and deadline."""


class ProfileError(StressorError):
    """A file is no CPU profile that can be read; the message says why, and what would do."""

    exit_code = ExitCode.USAGE


class JournalError(StressorError):
    """The journal could not be written or read."""


class HistoryError(StressorError):
    """The store of earlier runs could not be written or read; the message names it."""
