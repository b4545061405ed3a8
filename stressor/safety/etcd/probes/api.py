"""Parse the responses of etcd's JSON gateway, health endpoints and /metrics.

Alarms are read from the member status (etcd 3.4 and later). An alarm list request goes through the raft log and would
block without a quorum.
"""

import base64
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from stressor.base.common.lenient_json import parse_json_object
from stressor.engine.signals import etcd
from stressor.safety.etcd.model.facts import MemberData
from stressor.safety.etcd.model.member_ids import parse_hex_member_id
from stressor.safety.etcd.model.readings import (
    Alarm,
    KeyValueHash,
    ListedMember,
    MemberCounters,
    MemberStatus,
    PeerLink,
)
from stressor.safety.etcd.probes.database import parse_namespace_uid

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
    data = parse_json_object(body)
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
        str(data.get("storageVersion") or ""),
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
    rows = parse_json_object(body).get("members")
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
    data = {"hash_revision": requested_revision, **parse_json_object(body)}
    numbers = _parse_integers(data, "hash_revision", "hash", "compact_revision")
    return KeyValueHash(*numbers) if "hash" in data and numbers is not None and numbers[0] else None


def build_namespace_request(prefix: str) -> dict[str, object]:
    """Return the range request for the namespace kube-system. It is serializable, and so needs no quorum."""
    return {"key": _encode_key(f"{prefix}/namespaces/kube-system"), "serializable": True}


def build_first_key_request(start: str, end: str) -> dict[str, object]:
    """Return the range request for the name of the first key from `start`, and before `end`."""
    bounds = {"key": _encode_key(start), "range_end": _encode_key(end)}
    return {**bounds, "limit": 1, "keys_only": True, "serializable": True}


def _encode_key(key: str) -> str:
    return base64.b64encode(key.encode()).decode()


def parse_first_key(body: bytes) -> str | None:
    """Return the first key of a range response, or an empty string. Return None if it is an error, or malformed."""
    response = parse_json_object(body)
    if "header" not in response:
        return None
    try:
        return base64.b64decode(response["kvs"][0]["key"]).decode() if response.get("kvs") else ""
    except KeyError, TypeError, ValueError:
        return None


def parse_member_data(body: bytes) -> MemberData | None:
    """Parse the response to `build_namespace_request`. Return None if it is an error, or malformed."""
    response = parse_json_object(body)
    try:
        revision = int(response["header"]["revision"])
        values = [base64.b64decode(entry.get("value", "")) for entry in response.get("kvs", ())]
    except AttributeError, KeyError, OverflowError, TypeError, ValueError:
        return None
    if values:
        return MemberData(revision=revision, cluster_uid=parse_namespace_uid(values[0]))
    # etcd starts at revision 1, before any key is written.
    return MemberData(revision=0 if revision == 1 else revision, lacks_namespace=True)


def parse_error_message(body: bytes) -> str:
    """Return the reason in an error response, as one short line."""
    data = parse_json_object(body)
    reason = data.get("message") or data.get("reason") or body.decode("utf-8", "replace")
    return " ".join(str(reason).split())[:120]


def _parse_integers(data: Mapping[str, Any], *names: str) -> tuple[int, ...] | None:
    """Return None if a value is malformed. The gateway omits zeros and encodes 64-bit integers as strings."""
    try:
        return tuple(int(data.get(name, 0)) for name in names)
    except OverflowError, TypeError, ValueError:
        return None


_SCALAR_METRICS = (
    "etcd_server_proposals_applied_total",
    "etcd_server_is_learner",
    "etcd_server_slow_apply_total",
    "etcd_server_heartbeat_send_failures_total",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_server_quota_backend_bytes",
)
_ACTIVE_PEERS = "etcd_network_active_peers"
_SEND_FAILURES = "etcd_network_peer_sent_failures_total"
_PEER_LABEL = re.compile(r'\b(?:Remote|To)="([^"]*)"')


def parse_counters(text: bytes, *, at_s: float) -> MemberCounters | None:
    """Parse one /metrics scrape. `at_s` is on the collector's clock.

    Return None if it is not etcd's, or lacks the process start time that is needed to detect a restart.
    """
    scrape = etcd.parse_etcd_metrics(text)
    if scrape.process_start_s is None or (scrape.has_leader is None and not scrape.fsync_count):
        return None
    values = {name: int(value) for name, _, value in etcd.iter_metric_lines(text, _SCALAR_METRICS)}
    applied, learner, slow, failures, size, used, quota = (values.get(name) for name in _SCALAR_METRICS)
    return MemberCounters(
        at_s,
        scrape.fsync_count,
        scrape.fsync_sum_s,
        scrape.fsync_buckets,
        applied,
        scrape.has_leader,
        scrape.is_leader,
        None if learner is None else learner != 0,
        scrape.process_start_s,
        slow,
        failures,
        size,
        used,
        quota,
        _parse_peer_links(text),
    )


def _parse_peer_links(text: bytes) -> tuple[PeerLink, ...]:
    active: dict[str, bool] = {}
    failures: dict[str, int] = {}
    for name, labels, value in etcd.iter_metric_lines(text, (_ACTIVE_PEERS, _SEND_FAILURES)):
        label = _PEER_LABEL.search(labels)
        peer_id = None if label is None else parse_hex_member_id(label[1])
        if peer_id is not None and name == _ACTIVE_PEERS:
            active[peer_id] = value > 0
        elif peer_id is not None and name == _SEND_FAILURES:
            failures[peer_id] = int(value)
    peer_ids = sorted(active.keys() | failures.keys())
    return tuple(PeerLink(peer, active.get(peer), failures.get(peer)) for peer in peer_ids)


# The gateway streams a snapshot as one JSON object per line. The last chunk is the SHA-256 of all earlier ones. The
# file is all chunks concatenated, as `etcdctl snapshot save` writes it and `etcdutl snapshot restore` expects it.

SNAPSHOT_PATH = "/v3/maintenance/snapshot"
CHECKSUM_BYTES = 32
PAGE_BYTES = 512
"""A db's size is a multiple of this, so the file size shows whether a checksum follows (etcdutl, hasChecksum)."""
_CHUNK_ERRORS = (ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError)


@dataclass(frozen=True, slots=True)
class SnapshotChunk:
    """One chunk of a snapshot. `remaining_bytes` excludes the checksum."""

    data: bytes
    remaining_bytes: int


def parse_snapshot_chunk(line: bytes) -> SnapshotChunk | str:
    """Parse one line of the snapshot stream. Return an error message if it is not a chunk."""
    try:
        response = json.loads(line)
        if "error" in response:
            return str(response["error"].get("message") or response["error"])
        result = response["result"]
        data = base64.b64decode(result.get("blob", ""), validate=True)
        # The gateway omits zeros and encodes 64-bit integers as strings.
        return SnapshotChunk(data, int(result.get("remaining_bytes", result.get("remainingBytes", 0))))
    except _CHUNK_ERRORS as error:
        return f"invalid snapshot chunk: {type(error).__name__} in {line[:60]!r}"


def is_valid_snapshot_size(size_bytes: int) -> bool:
    """Return whether a file of this size can be a db followed by its checksum."""
    return size_bytes > PAGE_BYTES and size_bytes % PAGE_BYTES == CHECKSUM_BYTES
