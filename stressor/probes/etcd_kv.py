"""The JSON gateway omits zeros and writes 64-bit numbers as strings. Only a response with a revision in its header is
from etcd."""

import base64
import json
from collections.abc import Mapping

from stressor.core.write_capacity import KEY_BYTES, VALUE_BYTES, DbSize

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
    """Whether etcd acknowledged the write."""
    return bool(_parse_etcd_response(body))


def is_etcd_error(body: bytes) -> bool:
    """Whether the response is a gRPC error from etcd."""
    return bool(_parse_uint(_load_json_object(body).get("code")))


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
    data = _load_json_object(body)
    header = data.get("header")
    return data if isinstance(header, dict) and _parse_uint(header.get("revision")) else {}


def _load_json_object(body: bytes) -> Mapping[str, object]:
    try:
        data = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return data if isinstance(data, dict) else {}


def _parse_uint(value: object) -> int | None:
    text = str(value)
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 20 else None
