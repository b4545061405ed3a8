"""Parsing the JSON output of etcdctl 3.6.16."""

import json

import pytest

from stressor.measure.workloads.control_plane.parse import (
    MemberEndpoint,
    parse_endpoint_sizes,
    parse_key_count,
)
from stressor.measure.workloads.control_plane.spec import DbSize
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "etcdctl"


def read_fixture(name: str) -> str:
    return (FIXTURES / f"{name}.json").read_text()


def build_status_output(*addresses: str) -> str:
    """Return the recorded status, with the members at these addresses."""
    rows = json.loads(read_fixture("status"))
    for number, address in enumerate(addresses):
        rows[number]["Endpoint"] = f"https://{address}:2379"
    return json.dumps(rows[: len(addresses)])


def test_db_size_is_listed_once_per_member() -> None:
    (first, second) = parse_endpoint_sizes(build_status_output("10.0.0.1", "10.0.0.2")) or ()
    assert first == MemberEndpoint("10.0.0.1", DbSize("7889420379162159005", 20480, 16384))
    assert second.address == "10.0.0.2"
    doubled = json.loads(read_fixture("status")) * 2
    assert len(parse_endpoint_sizes(json.dumps(doubled)) or ()) == 3


def test_warnings_before_json_are_ignored() -> None:
    assert parse_endpoint_sizes('{"level":"warn","msg":"x"}\n' + read_fixture("status")) == parse_endpoint_sizes(
        read_fixture("status")
    )


def test_key_count_ignores_limit() -> None:
    assert parse_key_count(read_fixture("get_none")) == 0
    assert parse_key_count(read_fixture("get_some")) == 3


@pytest.mark.parametrize("text", ["", "Error: context deadline exceeded", "[]", "{}", '{"count":0}'])
def test_i4_invalid_output_is_unknown(text: str) -> None:
    assert parse_key_count(text) is None
    assert not parse_endpoint_sizes(text)
