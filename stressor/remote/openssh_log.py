"""OpenSSH reports why it failed only in its log, so the log is classified by pattern."""

import re

from stressor.remote.base import UnreachableReason as Reason
from stressor.remote.fault import SshError

_ERROR_PATTERNS: tuple[tuple[re.Pattern[str], Reason], ...] = tuple(
    (re.compile(pattern), reason)
    for pattern, reason in (
        (r"HOST IDENTIFICATION HAS CHANGED|REVOKED HOST KEY|marked as revoked", Reason.KEY_CHANGED),
        (r"No \S+ host key is known for|Host key verification failed", Reason.KEY_UNKNOWN),
        (r"administratively prohibited|forwarding disabled", Reason.FORBIDDEN),
        (r"Permission denied|Too many authentication failures|no such identity|Load key", Reason.AUTH),
        (r"Connection refused", Reason.REFUSED),
        (r"No route to host|Network is unreachable|Host is down", Reason.NO_ROUTE),
        (r"timed out|Timeout, server", Reason.SILENT),
        (r"no matching|Bad configuration|unknown key type|Invalid|protocol", Reason.PROTOCOL),
        (
            r"[Cc]onnection (to \S+ )?(closed|reset)|Broken pipe|closed by|read from master failed"
            r"|send disconnect|kex_exchange_identification|Session open refused",
            Reason.LOST,
        ),
    )
)

_INFO_LINE = re.compile(r"debug\d:|OpenSSH_|Authenticated to|Transferred:|Bytes per second|@@@|Warning: Permanently")


def is_authenticated(log: str, address: str) -> bool:
    return f"Authenticated to {address} " in log


def find_log_error(log: str) -> SshError | None:
    """Return the error for the first pattern that matches a log line, or None."""
    lines = [line.strip() for line in log.splitlines() if not _INFO_LINE.match(line)]
    for pattern, reason in _ERROR_PATTERNS:
        error_line = next((line for line in lines if pattern.search(line)), None)
        if error_line is not None:
            return SshError(reason, error_line)
    return None


def classify_log_error(log: str) -> SshError:
    """Like `find_log_error`, but default to PROTOCOL with the last line."""
    lines = [line.strip() for line in log.splitlines() if not _INFO_LINE.match(line)]
    error_line = next((line for line in reversed(lines) if line), "ssh exited without an error message")
    return find_log_error(log) or SshError(Reason.PROTOCOL, error_line)
