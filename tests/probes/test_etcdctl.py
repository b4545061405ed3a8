"""Parsing the JSON output of etcdctl 3.6.16."""

import json
from pathlib import Path

import pytest

from stressor.core.write_capacity import DbSize
from stressor.probes.etcdctl import Endpoint, Seat, key_count, seat, sizes

FIXTURES = Path(__file__).parent / "fixtures" / "etcdctl"


def recorded(name: str) -> str:
    return (FIXTURES / f"{name}.json").read_text()


def status(*addresses: str) -> str:
    """Return the recorded status, with the members at these addresses."""
    rows = json.loads(recorded("status"))
    for number, address in enumerate(addresses):
        rows[number]["Endpoint"] = f"https://{address}:2379"
    return json.dumps(rows[: len(addresses)])


def test_the_db_of_each_member_once() -> None:
    (first, second) = sizes(status("10.0.0.1", "10.0.0.2")) or ()
    assert first == Endpoint("10.0.0.1", DbSize("7889420379162159005", 20480, 16384))
    assert second.address == "10.0.0.2"
    doubled = json.loads(recorded("status")) * 2
    assert len(sizes(json.dumps(doubled)) or ()) == 3


def test_a_member_says_who_it_is_and_whom_it_follows() -> None:
    (_, second, _) = json.loads(recorded("status"))
    assert seat(json.dumps([second])) == Seat(12426150358283876695, 7889420379162159005)
    del second["Status"]["leader"]
    assert seat(json.dumps([second])) == Seat(12426150358283876695, 0), "etcd omits zero values"
    second["Status"]["isLearner"] = True
    assert seat(json.dumps([second])) == Seat(12426150358283876695, 0, "it is a non-voting learner")
    assert seat(recorded("status")) is None, "the status of several members is ambiguous"


def test_warnings_before_the_answer_are_no_answer() -> None:
    assert sizes('{"level":"warn","msg":"x"}\n' + recorded("status")) == sizes(recorded("status"))


def test_keys_are_counted_beyond_the_limit_of_what_is_shown() -> None:
    assert key_count(recorded("get_none")) == 0
    assert key_count(recorded("get_some")) == 3


@pytest.mark.parametrize("text", ["", "Error: context deadline exceeded", "[]", "{}", '{"count":0}'])
def test_i4_what_is_no_answer_counts_nothing(text: str) -> None:
    assert key_count(text) is None
    assert not sizes(text)
    assert seat(text) is None
