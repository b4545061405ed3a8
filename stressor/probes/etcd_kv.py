"""Keys by etcd's JSON gateway: what is sent, and what the answers say. It leaves out what is zero
and writes 64 bits as text, so only an answer with a revision in its header is one of etcd."""

import base64
import json
from collections.abc import Mapping

from stressor.core.write_capacity import KEY_BYTES, VALUE_BYTES, DbSize

PUT = "/v3/kv/put"
DELETE = "/v3/kv/deleterange"


def put(prefix: str, name: bytes) -> bytes:
    """One write as `check perf` makes it: `name` filled up with zeros, and a value of zeros."""
    key = prefix.encode() + name.ljust(KEY_BYTES, b"\0")
    return json.dumps({"key": _coded(key), "value": _coded(bytes(VALUE_BYTES))}).encode()


def below(prefix: str) -> Mapping[str, str]:
    """The range of all keys in a folder. Raises ValueError for what is none, and for the root."""
    if not prefix.endswith("/") or not prefix.strip("/"):
        raise ValueError(f"not a folder of keys: {prefix!r}")
    # "0" is the byte after "/".
    return {"key": _coded(prefix.encode()), "range_end": _coded(f"{prefix[:-1]}0".encode())}


def written(body: bytes) -> bool:
    """Whether the answer is etcd's yes."""
    return bool(_answer(body))


def refused(body: bytes) -> bool:
    """Whether the answer is etcd's no, with the code of gRPC."""
    return bool(_whole(_object(body).get("code")))


def key_count(body: bytes) -> int | None:
    """How many keys a read has found; None when the answer is none."""
    data = _answer(body)
    count = _whole(data.get("count", 0)) if data else None
    return None if count == 0 and data.get("kvs") else count


def size(member: str, body: bytes) -> DbSize | None:
    """The db in a member's status; None when the answer is none."""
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
