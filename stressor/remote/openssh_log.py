"""OpenSSH reports why it failed only in its log, so the log is classified by pattern."""

import re

from stressor.remote.base import UnreachableReason as Reason
from stressor.remote.fault import Fault

_MEANINGS: tuple[tuple[re.Pattern[str], Reason], ...] = tuple(
    (re.compile(pattern), reason)
    for pattern, reason in (
        (r"HOST IDENTIFICATION HAS CHANGED|REVOKED HOST KEY|marked as revoked", Reason.KEY_CHANGED),
        (r"No \S+ host key is known for|Host key verification failed", Reason.KEY_UNKNOWN),
        (r"administratively prohibited|forwarding disabled", Reason.FORBIDDEN),
        (
            r"Permission denied|Too many authentication failures|no such identity|Load key",
            Reason.AUTH,
        ),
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

_NARRATION = re.compile(r"debug\d:|OpenSSH_|Authenticated to|Transferred:|Bytes per second|@@@|Warning: Permanently")


def authenticated(log: str, address: str) -> bool:
    return f"Authenticated to {address} " in log


def fault_in(log: str) -> Fault | None:
    """Return the error for the first pattern that matches a log line, or None."""
    lines = [line.strip() for line in log.splitlines() if not _NARRATION.match(line)]
    for pattern, reason in _MEANINGS:
        said = next((line for line in lines if pattern.search(line)), None)
        if said is not None:
            return Fault(reason, said)
    return None


def fault_or_protocol(log: str) -> Fault:
    """Like `find_log_error`, but default to PROTOCOL with the last line."""
    lines = [line.strip() for line in log.splitlines() if not _NARRATION.match(line)]
    said = next((line for line in reversed(lines) if line), "ssh exited without an error message")
    return fault_in(log) or Fault(Reason.PROTOCOL, said)
