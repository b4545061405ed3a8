"""Extract exit reasons and rejected clients from the tail of an etcd member's log."""

import re
from collections import Counter
from collections.abc import Sequence

from stressor.safety.etcd.model.facts import MemberFacts

REMOVED = re.compile(
    r"permanently removed from the cluster|data-dir used by this member must be removed"
    r"|this (?:node|member) has been removed from the cluster",
    re.IGNORECASE,
)
WRONG_CLUSTER = re.compile(
    r"has already been bootstrapped|member count is unequal|error validating peerURLs", re.IGNORECASE
)
STARTED_WITHOUT_WAL = re.compile(rf"{WRONG_CLUSTER.pattern}|cannot fetch cluster info", re.IGNORECASE)
"""etcd asks its peers about the cluster only if it finds no WAL."""
DAMAGED_DATA = re.compile(
    r"crc mismatch|wal: (?:file not found|max entry size limit exceeded|snapshot not found)"
    r"|failed to (?:find database snapshot file|recover v3 backend from snapshot)"
    r"|freepages: failed to get all reachable pages|invalid freelist page|page \d+ already freed"
    r"|invalid database|found data inconsistency with peers",
    re.IGNORECASE,
)
BAD_RAFT_LOG = re.compile(r"tocommit.*out of range", re.IGNORECASE)
BAD_CONFIGURATION = re.compile(
    r"flag provided but not defined|failed to verify flags|error verifying flags"
    r"|conflicting environment variable",
    re.IGNORECASE,
)
VERSION_TOO_OLD = re.compile(
    r'version \\?"3\.\d+\.\d+\\?" is not supported|is lower than determined cluster version', re.IGNORECASE
)
DISK_FULL = re.compile(r"no space left on device|disk quota exceeded", re.IGNORECASE)
MIN_FREE_BYTES = 128 * 2**20
"""etcd preallocates two WAL segments of 64 MB each."""

BUS_ERROR = re.compile(r"\[signal SIGBUS\b")
"""etcd maps its db into memory, so a truncated file or an unreadable block ends it with this signal."""

_FATAL = re.compile(r"\b(?:fatal|panic)\b| C \| ", re.IGNORECASE)
_STACK_FRAME = re.compile(
    r"\s*(?:goroutine \d+ .*\]:"  # goroutine 1 [running]:
    r"|\S+\.(?:go|s):\d+(?: \+0x.*| fp=0x.*)?"  # /usr/local/go/src/runtime/panic.go:1117 +0x72
    r"|[\w./%*()\[\]-]+\([0-9a-fx{}?_,. ]*\)"  # panic({0x1210000?, 0x5?})
    r"|created by \S+(?: in goroutine \d+)?)"
)
_SIGNAL = "[signal SIG"
_PANIC = "panic: "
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
    return _find_last(_drop_stack_frames(_get_lines_since_ready(member)), pattern)


def count_lines(member: MemberFacts, pattern: re.Pattern[str]) -> int:
    """Count the lines that match and were logged after the member last became ready."""
    return sum(1 for line in _get_lines_since_ready(member) if pattern.search(line))


def is_disk_full(member: MemberFacts) -> bool:
    """Return whether etcd logged a full disk, and no space is known to have been freed since."""
    if not find_line(member, DISK_FULL):
        return False
    storage = member.storage
    if storage is None or storage.free_bytes is None:
        return True
    return storage.free_bytes < MIN_FREE_BYTES or storage.free_inodes == 0


def has_crashed(member: MemberFacts) -> bool:
    """Return whether the member logged a fatal error or a stack trace after it last became ready."""
    return any(_FATAL.search(line) or _STACK_FRAME.fullmatch(line) for line in _get_lines_since_ready(member))


def find_exit_reason(member: MemberFacts) -> str | None:
    """Return the line that best explains why the member is not running; else its last line."""
    lines = _get_lines_since_ready(member)
    etcd_lines = [line for line in _drop_stack_frames(lines) if not _SYSTEMD.search(line)]
    for pattern in (REMOVED, WRONG_CLUSTER, DAMAGED_DATA, VERSION_TOO_OLD, BAD_CONFIGURATION, DISK_FULL):
        if line := _find_last(etcd_lines, pattern):
            return line
    if reason := _find_crash_reason(etcd_lines):
        return reason
    if has_crashed(member):
        return "a stack trace, whose first line is before the part of the log that was read"
    for pattern in (_SHUTDOWN, _ERROR):
        if line := _find_last(etcd_lines, pattern):
            return line
    return _find_last(lines, _ERROR) or next(reversed(member.log_tail or ()), None)


def _find_crash_reason(lines: Sequence[str]) -> str | None:
    """Return the message of the last crash, with its signal if Go reported one."""
    fatal_indexes = [index for index, line in enumerate(lines) if _FATAL.search(line)]
    if not fatal_indexes:
        return None
    index = fatal_indexes[-1]
    # A deferred function that panics too is listed, indented, below the panic that caused it.
    while index > 0 and lines[index].startswith(f"\t{_PANIC}") and _PANIC in lines[index - 1]:
        index -= 1
    following = lines[index + 1] if index + 1 < len(lines) else ""
    return f"{lines[index]} {following}" if following.startswith(_SIGNAL) else lines[index]


def _drop_stack_frames(lines: Sequence[str]) -> list[str]:
    """Frames have words such as `panic` and `error` in their file and function names."""
    return [line for line in lines if not _STACK_FRAME.fullmatch(line)]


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
