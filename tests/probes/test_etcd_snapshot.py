"""Parsing of snapshot chunks from etcd's gateway."""

import base64
import json

import pytest

from stressor.probes.etcd_snapshot import Piece, could_be, piece


def line(**result: object) -> bytes:
    return json.dumps({"result": result}).encode()


def test_a_piece_and_what_comes_after_it() -> None:
    blob = base64.b64encode(b"abc").decode()
    assert piece(line(remaining_bytes="4096", blob=blob)) == Piece(b"abc", 4096)
    assert piece(line(remainingBytes="7", blob=blob)) == Piece(b"abc", 7)
    assert piece(line(blob=blob)) == Piece(b"abc", 0)


def test_etcds_own_reason() -> None:
    said = json.dumps({"error": {"grpc_code": 7, "message": "permission denied"}}).encode()
    assert piece(said) == "permission denied"


@pytest.mark.parametrize("text", [b"{", b"[]", b'"x"', b"{}", line(blob="a"), b'{"result": null}'])
def test_what_is_no_piece_is_said_to_be_none(text: bytes) -> None:
    assert str(piece(text)).startswith("invalid snapshot chunk")


@pytest.mark.parametrize(("size", "could"), [(20512, True), (20480, False), (32, False), (0, False), (20513, False)])
def test_the_size_tells_whether_a_sum_is_there(size: int, could: bool) -> None:
    assert could_be(size) is could
