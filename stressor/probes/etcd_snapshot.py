"""A snapshot as etcd's JSON gateway sends it: one object a line, each with a piece of the db.

The last piece is the SHA-256 of all before it. The file of a snapshot is all pieces in a row, that
one included: so `etcdctl snapshot save` writes it, and `etcdutl snapshot restore` wants it.
"""

import base64
import json
from dataclasses import dataclass

PATH = "/v3/maintenance/snapshot"
SUM_BYTES = 32
PAGE_BYTES = 512
"""Whoever reads a snapshot tells from the size whether a sum is there: a db is a multiple of this
(etcdutl/snapshot, hasChecksum)."""
_ODD = (ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError)


@dataclass(frozen=True, slots=True)
class Piece:
    """`remaining_bytes` come after it, without the sum."""

    data: bytes
    remaining_bytes: int


def piece(line: bytes) -> Piece | str:
    """A line of the answer; a text where it is none: etcd's own reason, or what is odd."""
    try:
        said = json.loads(line)
        if "error" in said:
            return str(said["error"].get("message") or said["error"])
        result = said["result"]
        data = base64.b64decode(result.get("blob", ""), validate=True)
        # The gateway leaves out what is zero, and writes 64 bits as text.
        return Piece(data, int(result.get("remaining_bytes", result.get("remainingBytes", 0))))
    except _ODD as error:
        return f"not a piece of a snapshot: {type(error).__name__} in {line[:60]!r}"


def could_be(size_bytes: int) -> bool:
    """Whether a file of this size can be a db with its sum behind it."""
    return size_bytes > PAGE_BYTES and size_bytes % PAGE_BYTES == SUM_BYTES
