"""Parse the responses of etcd's JSON gateway, health endpoints and /metrics.

Alarms are read from the member status (etcd 3.4 and later). An alarm list request goes through the raft log and would
block without a quorum.
"""

import json
import re
from collections.abc import Mapping
from typing import Any

from stressor.core.member import Alarm, Hash, ListedMember, Status

STATUS = "/v3/maintenance/status"
MEMBERS = "/v3/cluster/member/list"
HASH = "/v3/maintenance/hashkv"
RANGE = "/v3/kv/range"
KEY = "AA=="
"""The key used for test reads: one zero byte, in base64. It does not exist, but the read takes the same path."""
_ALARM = re.compile(r"(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)")
"""Protobuf text: the number of spaces varies since etcd 3.7, and an id of 0 is left out."""


def status(body: bytes) -> Status | None:
    """Return None if the body is not a valid status response."""
    data = _object(body)
    header = data.get("header")
    if not isinstance(header, dict) or "version" not in data:
        return None
    errors = data.get("errors") or []
    raft = _wholes(data, "raftTerm", "raftIndex", "raftAppliedIndex")
    revision = _wholes(header, "revision")
    if not isinstance(errors, list) or raft is None or revision is None:
        return None
    term, index, applied = raft
    return Status(
        str(header.get("cluster_id", "")),
        str(header.get("member_id", "")),
        None if data.get("leader") in (None, "0", 0) else str(data["leader"]),
        term,
        index,
        applied,
        str(data["version"]),
        data.get("isLearner") is True,
        tuple(str(one).strip() for one in errors),
        revision[0],
    )


def alarms(one: Status) -> tuple[tuple[str, Alarm], ...] | None:
    """Return (member id, alarm) pairs, or None if this etcd version does not report alarms in its status."""
    release = re.match(r"(\d+)\.(\d+)", one.version)
    if release is None or (int(release[1]), int(release[2])) < (3, 4):
        return None
    found = (match for error in one.errors for match in _ALARM.findall(error))
    return tuple((who or "0", Alarm(what)) for who, what in found if what in tuple(Alarm))


def members(body: bytes) -> tuple[ListedMember, ...] | None:
    """Return None if the body is not a valid member list."""
    rows = _object(body).get("members")
    if not isinstance(rows, list) or not all(isinstance(row, dict) for row in rows):
        return None
    urls = (row.get(key) or [] for row in rows for key in ("peerURLs", "clientURLs"))
    if not all(isinstance(some, list) and all(isinstance(u, str) for u in some) for some in urls):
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


def hash_of(body: bytes, requested_revision: int = 0) -> Hash | None:
    """Return the hash, or None if its revision is unknown.

    Before 3.6 etcd does not name the revision in its response. It is then the requested one.
    """
    data = {"hash_revision": requested_revision, **_object(body)}
    numbers = _wholes(data, "hash_revision", "hash", "compact_revision")
    return Hash(*numbers) if "hash" in data and numbers is not None and numbers[0] else None


def message(body: bytes) -> str:
    """Return the reason in an error response, as one short line."""
    data = _object(body)
    said = data.get("message") or data.get("reason") or body.decode("utf-8", "replace")
    return " ".join(str(said).split())[:120]


def _object(body: bytes) -> Mapping[str, Any]:
    try:
        data = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return data if isinstance(data, dict) else {}


def _wholes(data: Mapping[str, Any], *names: str) -> tuple[int, ...] | None:
    """Return None if a value is malformed. The gateway omits zeros and encodes 64-bit integers as strings."""
    try:
        return tuple(int(data.get(name, 0)) for name in names)
    except (OverflowError, TypeError, ValueError):
        return None
