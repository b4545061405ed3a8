"""A host query gives a value only for a complete answer."""

import threading
from dataclasses import replace

import pytest

from stressor.access.ssh.base import Completed, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.connect import connect
from stressor.access.ssh.local import LocalRemote
from stressor.access.ssh.query import QueryFailure, get_value, parse_outcome, query_host, require_value, run_on_hosts
from stressor.base.common.framing import build_script_query
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host, Transport

QUERY = build_script_query("count", 'echo "count=$1"', "0", parse=lambda facts: int(facts.get_last("count")))
ANSWER = b"stressor-facts count\ncount=0\nend count\n"


def test_script_gets_its_arguments_and_zero_is_a_value():
    reading = query_host(LocalRemote, Host("n1", (), transport=Transport.LOCAL), QUERY, 20.0)
    assert (reading, get_value(reading), require_value(reading)) == (0, 0, 0)


@pytest.mark.parametrize(
    ("outcome", "reason"),
    [
        (Unreachable("n1", UnreachableReason.LOST, "reset"), "lost: reset"),
        (TimedOut("n1", 8.0, ANSWER), "timed out after 8 s"),
        (Completed(0, b"\xff", b"", 0.1), "the host's answer is incomplete"),
    ],
)
def test_i11_failed_query_has_a_reason_and_no_value(outcome, reason):
    reading = parse_outcome(QUERY, outcome)
    assert reading == QueryFailure(outcome, reason)
    assert get_value(reading) is None
    with pytest.raises(RemoteError, match=reason):
        require_value(reading)


def test_i4_answer_cut_at_any_byte_has_no_value():
    for length in range(len(ANSWER) - 1):
        assert isinstance(parse_outcome(QUERY, Completed(0, ANSWER[:length], b"", 0.1)), QueryFailure)


def test_exit_code_counts_only_if_the_query_requires_success():
    outcome = Completed(3, ANSWER, b"", 0.1)
    assert parse_outcome(QUERY, outcome) == 0
    assert parse_outcome(replace(QUERY, requires_success=True), outcome) == QueryFailure(outcome, "exit code 3")


def test_host_without_a_route_gives_a_failure():
    assert query_host(connect, Host("n1", ()), QUERY, 1.0).reason == "it has no route"


def test_hosts_run_concurrently_and_keep_their_order():
    hosts, barrier = [Host(name, ()) for name in ("b", "c", "a")], threading.Barrier(3)
    assert list(run_on_hosts(lambda _host: barrier.wait(20.0), hosts, 3)) == ["b", "c", "a"]
    assert run_on_hosts(str, [], 0) == {}
