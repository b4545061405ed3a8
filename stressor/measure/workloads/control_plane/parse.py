"""Parse the JSON responses of etcdctl and of etcd's gateway, and build gateway requests."""

import base64
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from stressor.base.common.lenient_json import parse_json_object
from stressor.measure.workloads.control_plane.spec import KEY_BYTES, VALUE_BYTES, DbSize


@dataclass(frozen=True, slots=True)
class MemberEndpoint:
    """A member's client address and database size."""

    address: str
    size: DbSize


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
        except ValueError, RecursionError:
            continue
    return None


# The JSON gateway omits zeros and writes 64-bit numbers as strings. Only a response with a revision in its header is
# from etcd.

PUT_PATH = "/v3/kv/put"
DELETE_RANGE_PATH = "/v3/kv/deleterange"


def build_put_body(prefix: str, name: bytes) -> bytes:
    """Build one write as `check perf` does: `name` padded with zeros, and a value of zeros."""
    key = prefix.encode() + name.ljust(KEY_BYTES, b"\0")
    return json.dumps({"key": _encode_base64(key), "value": _encode_base64(bytes(VALUE_BYTES))}).encode()


def build_prefix_range(prefix: str) -> Mapping[str, str]:
    """Return the key range under a prefix. Raise ValueError unless it ends in `/` and is not the root."""
    if not prefix.endswith("/") or not prefix.strip("/"):
        raise ValueError(f"invalid key prefix: {prefix!r}")
    # "0" is the byte after "/".
    return {"key": _encode_base64(prefix.encode()), "range_end": _encode_base64(f"{prefix[:-1]}0".encode())}


def is_write_acknowledged(body: bytes) -> bool:
    """Return whether etcd acknowledged the write."""
    return bool(_parse_etcd_response(body))


def is_etcd_error(body: bytes) -> bool:
    """Return whether the response is a gRPC error from etcd."""
    return bool(_parse_uint(parse_json_object(body).get("code")))


def parse_gateway_key_count(body: bytes) -> int | None:
    """Return the count in a range response, or None if it is invalid."""
    data = _parse_etcd_response(body)
    count = _parse_uint(data.get("count", 0)) if data else None
    return None if count == 0 and data.get("kvs") else count


def parse_gateway_db_size(member: str, body: bytes) -> DbSize | None:
    """Return the database size in a status response, or None if it is invalid."""
    data = _parse_etcd_response(body)
    size_bytes = _parse_uint(data.get("dbSize"))
    return DbSize(member, size_bytes, _parse_uint(data.get("dbSizeInUse"))) if size_bytes else None


def _encode_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _parse_etcd_response(body: bytes) -> Mapping[str, object]:
    data = parse_json_object(body)
    header = data.get("header")
    return data if isinstance(header, dict) and _parse_uint(header.get("revision")) else {}


def _parse_uint(value: object) -> int | None:
    text = str(value)
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 20 else None
