import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from stressor.common.framing import parse_facts, parse_int
from stressor.core.member import Certificate, FilesystemSpace, MemberIdentity

LOG_SPAN_S = 900.0
"""Maximum age of a log line: three times the kubelet's longest restart back-off of 5 min."""
_STAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:?\d\d)?")
_LOG_METADATA_KEYS = frozenset({"level", "ts", "logger", "caller", "msg", "stacktrace"})
_JSON_FIELD = re.compile(r'"([\w-]+)":"((?:[^"\\]|\\.)*)"')
_CRI = re.compile(r"^\S+ std(?:out|err) [FP] ")


@dataclass(frozen=True, slots=True)
class DataDirInfo:
    """The data directory. `db` is the device and inode of the file that etcd locks; `replacing` is set during a
    replacement."""

    storage: FilesystemSpace
    db: tuple[int, int] | None = None
    replacing: MemberIdentity | None = None
    has_db: bool | None = None


def parse_files(text: str, paths: Sequence[str]) -> dict[str, str]:
    """Return file contents by path. Unreadable files are omitted."""
    facts = parse_facts("papers", text)
    if facts is None:
        return {}
    texts = {path: "\n".join(facts.get_all(str(n))) for n, path in enumerate(paths, 1)}
    return {path: content for path, content in texts.items() if content}


def extract_config_text(text: str) -> str:
    """Return the first file with its YAML indentation, which `parse_facts` would strip."""
    has_started, lines = False, []
    for line in text.splitlines():
        has_started = has_started or line == "stressor-facts papers"
        if has_started and line.startswith("1="):
            lines.append(line[2:])
    return "\n".join(lines)


def parse_certificates(path: str, pem: str) -> tuple[Certificate, ...]:
    """Return the certificates in a PEM text; empty if it is invalid."""
    # Imported late to keep --help fast.
    from cryptography import x509

    try:
        # Certificate fields are parsed lazily, so reading them can also raise.
        return tuple(
            Certificate(
                path,
                certificate.not_valid_before_utc.timestamp(),
                certificate.not_valid_after_utc.timestamp(),
                certificate.subject.rfc4514_string(),
            )
            for certificate in x509.load_pem_x509_certificates(pem.encode())
        )
    except (ValueError, x509.InvalidVersion):
        return ()


def parse_data_dir_info(text: str) -> DataDirInfo | None:
    """Parse the output of place.sh. Return None if it is incomplete or has no data on the directory."""
    facts = parse_facts("place", text)
    if facts is None:
        return None
    is_db_unknown = facts.get_last("db_unknown") is not None
    if facts.get_last("missing") is not None and not is_db_unknown:
        return DataDirInfo(FilesystemSpace(), has_db=False)
    if facts.get_last("folder") is None:
        return None
    device, free_kib = _parse_df_row(facts.get_all("k"))
    _, free_inodes = _parse_df_row(facts.get_all("i"))
    device_number, inode = map(parse_int, (facts.get_last("db") or "").partition(":")[::2])
    if device_number is not None and not 0 <= device_number < 2**63:
        device_number = None  # Not a valid dev_t: major(3) would raise.
    return DataDirInfo(
        FilesystemSpace(None if free_kib is None else free_kib * 1024, free_inodes, device),
        None if device_number is None or inode is None else (device_number, inode),
        _parse_replacement_marker(facts.get_last("replacing")),
        True if inode is not None else None if is_db_unknown or free_kib is None else False,
    )


def _parse_replacement_marker(marker: str | None) -> MemberIdentity | None:
    fields = (marker or "").split()
    return MemberIdentity(fields[0], fields[1], tuple(fields[2].split(","))) if len(fields) == 3 else None


def _parse_df_row(lines: Sequence[str]) -> tuple[str, int | None]:
    """Return the device and the free units from the last line of `df -P`.

    The first and last columns may contain spaces, so the number is located by the percent sign. btrfs reports no inode
    count.
    """
    columns = lines[-1].split() if len(lines) > 1 else []
    for index, column in enumerate(columns):
        if index and column.endswith("%") and (free := parse_int(columns[index - 1])) is not None:
            return columns[0], free if free >= 0 else None
    return (columns[0] if columns else ""), None


@dataclass(frozen=True, slots=True)
class LogTail:
    """The tail of etcd's log, and the container's restart count if the file name has it."""

    lines: tuple[str, ...]
    restarts: int | None = None


def parse_log_tail(text: str, *, since_unix_s: float | None, now_unix_s: float | None) -> LogTail | None:
    """Parse the output of log.sh. Return None if no log was found.

    Lines older than LOG_SPAN_S or from before `since_unix_s`, the start of the current process, are dropped. Lines
    without a timestamp are kept. Both times are on the host's clock.
    """
    facts = parse_facts("log", text)
    source = None if facts is None else facts.get_last("source")
    if facts is None or source is None:
        return None
    oldest = max(0.0 if now_unix_s is None else now_unix_s - LOG_SPAN_S, since_unix_s or 0.0)
    tail = facts.get_all("log")
    # Why an earlier process exited matters only while none is running.
    earlier = facts.get_all("earlier") if since_unix_s is None else ()
    logged = (*(line for line in earlier if line not in tail), *tail)
    lines = (_format_log_line(_CRI.sub("", line)) for line in _filter_recent_lines(logged, oldest))
    count = re.fullmatch(r".*/etcd/(\d+)\.log", source)
    return LogTail(tuple(lines), parse_int(count[1]) if count else None)


def _format_log_line(line: str) -> str:
    """Format a JSON log line as time, message and fields."""
    try:
        data = json.loads(line)
    except (ValueError, RecursionError):
        # A fatal line ends in a stack trace and is cut off. The fields before that are complete.
        is_fatal = line.startswith(('{"level":"fatal"', '{"level":"panic"'))
        data = dict(_JSON_FIELD.findall(line)) if is_fatal else None
    if not isinstance(data, dict) or "msg" not in data:
        return line
    details = (f"{k}={v}" for k, v in data.items() if k not in _LOG_METADATA_KEYS)
    level = f"{data['level']}: " if data.get("level") in ("fatal", "panic") else ""
    return " ".join((str(data.get("ts", ""))[11:19], f"{level}{data['msg']}", *details)).strip()


def _filter_recent_lines(lines: Iterable[str], oldest_unix_s: float) -> Iterable[str]:
    for line in lines:
        stamp = _STAMP.search(line[:120])
        at_s = None if stamp is None else _parse_timestamp(stamp[0])
        if at_s is None or at_s >= oldest_unix_s:
            yield line


def _parse_timestamp(stamp: str) -> float | None:
    """Parse a timestamp, assuming UTC if it has no zone. Return None if it is invalid."""
    try:
        moment = datetime.fromisoformat(stamp)
    except ValueError:
        return None
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
