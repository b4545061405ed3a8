"""Parse the responses of etcd's JSON gateway, health endpoints and /metrics.

Alarms are read from the member status (etcd 3.4 and later). An alarm list request goes through the raft log and would
block without a quorum.
"""

import json
import re
from collections.abc import Mapping
from typing import Any

from stressor.core.member import Alarm, KeyValueHash, ListedMember, MemberStatus

STATUS_PATH = "/v3/maintenance/status"
MEMBER_LIST_PATH = "/v3/cluster/member/list"
HASH_PATH = "/v3/maintenance/hashkv"
RANGE_PATH = "/v3/kv/range"
PROBE_KEY = "AA=="
"""The key used for test reads: one zero byte, in base64. It does not exist, but the read takes the same path."""
_ALARM = re.compile(r"(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)")
"""Protobuf text: the number of spaces varies since etcd 3.7, and an id of 0 is left out."""


def parse_status(body: bytes) -> MemberStatus | None:
    """Return None if the body is not a valid status response."""
    data = _parse_json_object(body)
    header = data.get("header")
    if not isinstance(header, dict) or "version" not in data:
        return None
    errors = data.get("errors") or []
    raft = _parse_integers(data, "raftTerm", "raftIndex", "raftAppliedIndex")
    revision = _parse_integers(header, "revision")
    if not isinstance(errors, list) or raft is None or revision is None:
        return None
    term, index, applied = raft
    return MemberStatus(
        str(header.get("cluster_id", "")),
        str(header.get("member_id", "")),
        None if data.get("leader") in (None, "0", 0) else str(data["leader"]),
        term,
        index,
        applied,
        str(data["version"]),
        data.get("isLearner") is True,
        tuple(str(error).strip() for error in errors),
        revision[0],
    )


def parse_alarms(member_status: MemberStatus) -> tuple[tuple[str, Alarm], ...] | None:
    """Return (member id, alarm) pairs, or None if this etcd version does not report alarms in its status."""
    release = re.match(r"(\d+)\.(\d+)", member_status.version)
    if release is None or (int(release[1]), int(release[2])) < (3, 4):
        return None
    matches = (match for error in member_status.errors for match in _ALARM.findall(error))
    return tuple((member_id or "0", Alarm(name)) for member_id, name in matches if name in tuple(Alarm))


def parse_member_list(body: bytes) -> tuple[ListedMember, ...] | None:
    """Return None if the body is not a valid member list."""
    rows = _parse_json_object(body).get("members")
    if not isinstance(rows, list) or not all(isinstance(row, dict) for row in rows):
        return None
    urls = (row.get(key) or [] for row in rows for key in ("peerURLs", "clientURLs"))
    if not all(isinstance(values, list) and all(isinstance(u, str) for u in values) for values in urls):
        return None
    return tuple(
        ListedMember(
            str(row.get("ID", "")),
            str(row.get("name", "")),
            tuple(row.get("peerURLs") or ()),
            tuple(row.get("clientURLs") or ()),
            row.get("isLearner") is True,
        )
        for row in rows
    )


def parse_hash(body: bytes, requested_revision: int = 0) -> KeyValueHash | None:
    """Return the hash, or None if its revision is unknown.

    Before 3.6 etcd does not name the revision in its response. It is then the requested one.
    """
    data = {"hash_revision": requested_revision, **_parse_json_object(body)}
    numbers = _parse_integers(data, "hash_revision", "hash", "compact_revision")
    return KeyValueHash(*numbers) if "hash" in data and numbers is not None and numbers[0] else None


def parse_error_message(body: bytes) -> str:
    """Return the reason in an error response, as one short line."""
    data = _parse_json_object(body)
    reason = data.get("message") or data.get("reason") or body.decode("utf-8", "replace")
    return " ".join(str(reason).split())[:120]


def _parse_json_object(body: bytes) -> Mapping[str, Any]:
    try:
        data = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return data if isinstance(data, dict) else {}


def _parse_integers(data: Mapping[str, Any], *names: str) -> tuple[int, ...] | None:
    """Return None if a value is malformed. The gateway omits zeros and encodes 64-bit integers as strings."""
    try:
        return tuple(int(data.get(name, 0)) for name in names)
    except (OverflowError, TypeError, ValueError):
        return None
