"""Parsing of snapshot chunks from etcd's gateway."""

import base64
import json

import pytest

from stressor.safety.etcd.probes.api import SnapshotChunk, is_valid_snapshot_size, parse_snapshot_chunk


def build_line(**result: object) -> bytes:
    return json.dumps({"result": result}).encode()


def test_chunk_has_data_and_remaining_bytes() -> None:
    blob = base64.b64encode(b"abc").decode()
    assert parse_snapshot_chunk(build_line(remaining_bytes="4096", blob=blob)) == SnapshotChunk(b"abc", 4096)
    assert parse_snapshot_chunk(build_line(remainingBytes="7", blob=blob)) == SnapshotChunk(b"abc", 7)
    assert parse_snapshot_chunk(build_line(blob=blob)) == SnapshotChunk(b"abc", 0)


def test_error_line_returns_etcds_message() -> None:
    response = json.dumps({"error": {"grpc_code": 7, "message": "permission denied"}}).encode()
    assert parse_snapshot_chunk(response) == "permission denied"


@pytest.mark.parametrize("text", [b"{", b"[]", b'"x"', b"{}", build_line(blob="a"), b'{"result": null}'])
def test_invalid_chunk_returns_an_error(text: bytes) -> None:
    assert str(parse_snapshot_chunk(text)).startswith("invalid snapshot chunk")


@pytest.mark.parametrize(("size", "could"), [(20512, True), (20480, False), (32, False), (0, False), (20513, False)])
def test_valid_size_includes_the_checksum(size: int, could: bool) -> None:
    assert is_valid_snapshot_size(size) is could
