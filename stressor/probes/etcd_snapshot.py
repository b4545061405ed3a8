"""The gateway streams a snapshot as one JSON object per line. The last chunk is the SHA-256 of all earlier ones. The
file is all chunks concatenated, as `etcdctl snapshot save` writes it and `etcdutl snapshot restore` expects it."""

import base64
import json
from dataclasses import dataclass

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
