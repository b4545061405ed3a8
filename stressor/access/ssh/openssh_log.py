"""Classifies OpenSSH's log by pattern, because ssh reports why it failed nowhere else."""

import re

from stressor.access.ssh.base import SshError, UnreachableReason

_ERROR_PATTERNS: tuple[tuple[re.Pattern[str], UnreachableReason], ...] = tuple(
    (re.compile(pattern), reason)
    for pattern, reason in (
        (
            r"HOST IDENTIFICATION HAS CHANGED|REVOKED HOST KEY|marked as revoked|Certificate invalid",
            UnreachableReason.KEY_CHANGED,
        ),
        (r"No \S+ host key is known for|Host key verification failed", UnreachableReason.KEY_UNKNOWN),
        (r"administratively prohibited|forwarding disabled", UnreachableReason.FORBIDDEN),
        (r"Permission denied|Too many authentication failures|no such identity|Load key", UnreachableReason.AUTH),
        (r"Connection refused", UnreachableReason.REFUSED),
        (r"No route to host|Network is unreachable|Host is down", UnreachableReason.NO_ROUTE),
        (r"timed out|Timeout, server", UnreachableReason.SILENT),
        (r"no matching|Bad configuration|unknown key type|Invalid|protocol", UnreachableReason.PROTOCOL),
        (
            r"[Cc]onnection (to \S+ )?(closed|reset)|Broken pipe|closed by|read from master failed"
            r"|send disconnect|kex_exchange_identification|Session open refused",
            UnreachableReason.LOST,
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
            return SshError(reason, error_line, refused_address=_find_refusing_address(lines))
    return None


def _find_refusing_address(lines: list[str]) -> str | None:
    for line in lines:
        if refusal := re.search(r"(?:@(\S+): )?Permission denied \(|Too many authentication failures", line):
            return refusal[1] or ""
    return None


def classify_log_error(log: str) -> SshError:
    """Like `find_log_error`, but default to PROTOCOL with the last line."""
    lines = [line.strip() for line in log.splitlines() if not _INFO_LINE.match(line)]
    error_line = next((line for line in reversed(lines) if line), "ssh exited without an error message")
    return find_log_error(log) or SshError(UnreachableReason.PROTOCOL, error_line)


def find_proxy_message(log: str) -> str:
    """Return the last line that a proxy command printed. ssh ends its own lines with CR LF."""
    lines = [line.strip() for line in log.split("\n") if line.strip() and not line.endswith("\r")]
    return "".join(char if char.isprintable() else "?" for char in "".join(lines[-1:])[:200])


def reclassify_unknown_key(error: SshError) -> SshError:
    # Hosts without a trusted key are refused before ssh starts. So if ssh finds no key of the presented type, the key
    # has changed.
    if error.reason is UnreachableReason.KEY_UNKNOWN:
        return SshError(UnreachableReason.KEY_CHANGED, error.detail)
    return error
