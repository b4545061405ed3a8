"""The gateway streams a snapshot as one JSON object per line. The last chunk is the SHA-256 of all earlier ones. The
file is all chunks concatenated, as `etcdctl snapshot save` writes it and `etcdutl snapshot restore` expects it."""

import base64
import json
from dataclasses import dataclass

PATH = "/v3/maintenance/snapshot"
SUM_BYTES = 32
PAGE_BYTES = 512
"""A db's size is a multiple of this, so the file size shows whether a checksum follows (etcdutl, hasChecksum)."""
_ODD = (ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError)


@dataclass(frozen=True, slots=True)
class Piece:
    """One chunk of a snapshot. `remaining_bytes` excludes the checksum."""

    data: bytes
    remaining_bytes: int


def piece(line: bytes) -> Piece | str:
    """Parse one line of the snapshot stream. Return an error message if it is not a chunk."""
    try:
        said = json.loads(line)
        if "error" in said:
            return str(said["error"].get("message") or said["error"])
        result = said["result"]
        data = base64.b64decode(result.get("blob", ""), validate=True)
        # The gateway omits zeros and encodes 64-bit integers as strings.
        return Piece(data, int(result.get("remaining_bytes", result.get("remainingBytes", 0))))
    except _ODD as error:
        return f"invalid snapshot chunk: {type(error).__name__} in {line[:60]!r}"


def could_be(size_bytes: int) -> bool:
    """Return whether a file of this size can be a db followed by its checksum."""
    return size_bytes > PAGE_BYTES and size_bytes % PAGE_BYTES == SUM_BYTES
