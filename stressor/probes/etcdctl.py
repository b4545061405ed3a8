"""Parse the JSON responses of etcdctl and of etcd's gateway, and build gateway requests."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from stressor.core.write_capacity import DbSize


@dataclass(frozen=True, slots=True)
class MemberEndpoint:
    """A member's client address and database size."""

    address: str
    size: DbSize


@dataclass(frozen=True, slots=True)
class MemberLeaderStatus:
    """A member's id and its leader's id (0: none). `leadership_blocker` says why it should not lead, if anything."""

    member: int
    leader: int
    leadership_blocker: str = ""


def parse_member_status(text: str) -> MemberLeaderStatus | None:
    """Parse `endpoint status` for exactly one member. Return None for any other output."""
    rows = _load_last_json_line(text)
    if not isinstance(rows, list) or len(rows) != 1 or not isinstance(rows[0], dict):
        return None
    status = rows[0].get("Status")
    header = status.get("header") if isinstance(status, dict) else None
    if not isinstance(status, dict) or not isinstance(header, dict):
        return None
    member = _get_int_or_zero(header.get("member_id"))
    return (
        MemberLeaderStatus(member, _get_int_or_zero(status.get("leader")), _find_leadership_blocker(status))
        if member
        else None
    )


def _find_leadership_blocker(status: Mapping[str, object]) -> str:
    """etcd omits both fields when they are empty. Its errors include alarms."""
    if status.get("isLearner", False) is not False:
        return "it is a non-voting learner"
    errors = status.get("errors") or []
    messages = errors if isinstance(errors, list) else (errors,)
    return "; ".join(str(message).strip() for message in messages)


def parse_endpoint_sizes(text: str) -> tuple[MemberEndpoint, ...] | None:
    """Parse `endpoint status --cluster`, one entry per member id. Return None for invalid output."""
    rows = _load_last_json_line(text)
    if not isinstance(rows, list):
        return None
    by_member = {endpoint.size.member: endpoint for endpoint in _iter_endpoints(rows)}
    return tuple(by_member.values())


def parse_key_count(text: str) -> int | None:
    """Return the count of `get --prefix`, which ignores `--limit` and is omitted if zero. None: invalid output."""
    data = _load_last_json_line(text)
    if not isinstance(data, dict) or not isinstance(data.get("header"), dict):
        return None
    count = data.get("count", 0)
    return count if isinstance(count, int) and not data.get("kvs") else max(1, _get_int_or_zero(count))


def _iter_endpoints(rows: list[Any]) -> Iterator[MemberEndpoint]:
    for row in rows:
        status = row.get("Status") if isinstance(row, dict) else None
        if not isinstance(status, dict) or not isinstance(status.get("header"), Mapping):
            continue
        size, member = _get_int_or_zero(status.get("dbSize")), status["header"].get("member_id")
        if size and member is not None:
            used = _get_int_or_zero(status.get("dbSizeInUse")) or None
            address = _parse_hostname(str(row.get("Endpoint", "")))
            yield MemberEndpoint(address, DbSize(str(member), size, used))


def _parse_hostname(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def _get_int_or_zero(value: object) -> int:
    return value if isinstance(value, int) else 0


def _load_last_json_line(text: str) -> object:
    """Return the last line that is JSON, because warnings may precede it."""
    for line in reversed(text.splitlines()):
        try:
            return json.loads(line)
        except (ValueError, RecursionError):
            continue
    return None
