"""Extract exit reasons and rejected clients from the tail of an etcd member's log."""

import re
from collections import Counter
from collections.abc import Sequence

from stressor.etcd.model import MemberFacts

REMOVED = re.compile(
    r"permanently removed from the cluster|data-dir used by this member must be removed"
    r"|this (?:node|member) has been removed from the cluster",
    re.IGNORECASE,
)
WRONG_CLUSTER = re.compile(
    r"has already been bootstrapped|member count is unequal|error validating peerURLs", re.IGNORECASE
)
DAMAGED_DATA = re.compile(
    r"crc mismatch|wal: (?:file not found|max entry size limit exceeded|snapshot not found)"
    r"|failed to (?:find database snapshot file|recover v3 backend from snapshot)"
    r"|freepages: failed to get all reachable pages|invalid freelist page|page \d+ already freed"
    r"|invalid database|found data inconsistency with peers",
    re.IGNORECASE,
)
BAD_CONFIGURATION = re.compile(
    r"flag provided but not defined|failed to verify flags|error verifying flags"
    r"|conflicting environment variable",
    re.IGNORECASE,
)
DISK_FULL = re.compile(r"no space left on device|disk quota exceeded", re.IGNORECASE)

FATAL = re.compile(r"\b(?:fatal|panic)\b| C \| ", re.IGNORECASE)
_ERROR = re.compile(r"\b(?:error|failed|cannot|killed|denied)\b| E \| ", re.IGNORECASE)
_SHUTDOWN = re.compile(r"received (?:\w+ )?signal", re.IGNORECASE)
_SYSTEMD = re.compile(r"\.service: |^Failed to start ")
_READY = "ready to serve client requests"
_REJECTED = re.compile(
    r'rejected connection.*?(?:remote-addr\W+?|from ")(\[[^\]]+\]|[\w.-]+):\d+'
    r".*?((?:x509|tls): .*)"
)


def find_line(member: MemberFacts, pattern: re.Pattern[str]) -> str | None:
    """Return the last line that matches and was logged after the member last became ready."""
    return _find_last(_get_lines_since_ready(member), pattern)


def find_exit_reason(member: MemberFacts) -> str | None:
    """Return the line that best explains why the member is not running; else its last line."""
    lines = _get_lines_since_ready(member)
    etcd_lines = [line for line in lines if not _SYSTEMD.search(line)]
    known = (REMOVED, WRONG_CLUSTER, DAMAGED_DATA, BAD_CONFIGURATION, DISK_FULL)
    for pattern in (*known, FATAL, _SHUTDOWN, _ERROR):
        if line := _find_last(etcd_lines, pattern):
            return line
    return _find_last(lines, _ERROR) or next(reversed(member.log_tail or ()), None)


def count_rejected_clients(member: MemberFacts) -> Counter[tuple[str, str]]:
    """Count connections rejected for a certificate, by client address and reason.

    Connections that close before the handshake, such as TCP health checks, are not counted.
    """
    matches = (_REJECTED.search(line) for line in member.log_tail or ())
    return Counter(
        (match[1].strip("[]"), _classify_rejection(match[2]))
        for match in matches
        if match is not None and "certificate" in match[2]
    )


def _classify_rejection(error: str) -> str:
    if "expired" in error:
        return "certificate not valid yet" if " is before " in error else "expired certificate"
    if "unknown authority" in error:
        return "certificate from an unknown authority"
    return "no certificate" if "provide a certificate" in error else "bad certificate"


def _get_lines_since_ready(member: MemberFacts) -> Sequence[str]:
    lines = member.log_tail or ()
    start = max((index + 1 for index, line in enumerate(lines) if _READY in line), default=0)
    return lines[start:]


def _find_last(lines: Sequence[str], pattern: re.Pattern[str]) -> str | None:
    return next((line for line in reversed(lines) if pattern.search(line)), None)
