"""The JSON gateway omits zeros and writes 64-bit numbers as strings. Only a response with a revision in its header is
from etcd."""

import base64
import json
from collections.abc import Mapping

from stressor.core.write_capacity import KEY_BYTES, VALUE_BYTES, DbSize

PUT = "/v3/kv/put"
DELETE = "/v3/kv/deleterange"


def put(prefix: str, name: bytes) -> bytes:
    """Build one write as `check perf` does: `name` padded with zeros, and a value of zeros."""
    key = prefix.encode() + name.ljust(KEY_BYTES, b"\0")
    return json.dumps({"key": _coded(key), "value": _coded(bytes(VALUE_BYTES))}).encode()


def below(prefix: str) -> Mapping[str, str]:
    """Return the key range under a prefix. Raise ValueError unless it ends in `/` and is not the root."""
    if not prefix.endswith("/") or not prefix.strip("/"):
        raise ValueError(f"invalid key prefix: {prefix!r}")
    # "0" is the byte after "/".
    return {"key": _coded(prefix.encode()), "range_end": _coded(f"{prefix[:-1]}0".encode())}


def written(body: bytes) -> bool:
    """Whether etcd acknowledged the write."""
    return bool(_answer(body))


def refused(body: bytes) -> bool:
    """Whether the response is a gRPC error from etcd."""
    return bool(_whole(_object(body).get("code")))


def key_count(body: bytes) -> int | None:
    """Return the count in a range response, or None if it is invalid."""
    data = _answer(body)
    count = _whole(data.get("count", 0)) if data else None
    return None if count == 0 and data.get("kvs") else count


def size(member: str, body: bytes) -> DbSize | None:
    """Return the database size in a status response, or None if it is invalid."""
    data = _answer(body)
    size_bytes = _whole(data.get("dbSize"))
    return DbSize(member, size_bytes, _whole(data.get("dbSizeInUse"))) if size_bytes else None


def _coded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _answer(body: bytes) -> Mapping[str, object]:
    data = _object(body)
    header = data.get("header")
    return data if isinstance(header, dict) and _whole(header.get("revision")) else {}


def _object(body: bytes) -> Mapping[str, object]:
    try:
        data = json.loads(body)
    except (ValueError, RecursionError):
        return {}
    return data if isinstance(data, dict) else {}


def _whole(value: object) -> int | None:
    text = str(value)
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 20 else None
